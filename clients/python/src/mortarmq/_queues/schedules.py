"""Sets the schedules of queues and tasks."""

from __future__ import annotations

from typing import Literal, TypedDict

from .._durations import Duration, duration
from .._info import ScheduleInfo
from .._transport.http import segment
from .._values import JSON, check_options
from .answers import read_schedule
from .connection import Connection


class ScheduleTimes(TypedDict, total=False):
    """When a schedule publishes its jobs. It needs either `cron` or `every`."""

    cron: str | None
    """A cron line, such as "0 2 * * *"."""
    tz: str | None
    """The time zone of `cron`, such as "Europe/Berlin". The default is UTC."""
    every: Duration | None
    """A fixed interval. The first job is published after one interval."""
    missed: Literal["once", "skip"] | None
    """Whether times that are over a minute late, as after an outage, lead to one job or none."""
    overlap: Literal["skip", "allow"] | None
    """Whether a time is skipped while the schedule's last job has not started."""


async def set_schedule(
    connection: Connection, queue: str, name: str, job: JSON, times: ScheduleTimes
) -> ScheduleInfo:
    check_options(times, ScheduleTimes.__optional_keys__)
    every = times.get("every")
    body = {**job, **times, "every": None if every is None else duration(every)}
    path = "/schedules" + segment(name)
    return read_schedule(await connection.call(queue, "PUT", path, body=body, create=True))
