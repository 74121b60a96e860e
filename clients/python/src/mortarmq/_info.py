"""What the broker says about jobs, queues and schedules. `raw` has the whole answer."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, TypeAlias

from ._values import JSON, Priority, Value, read_bytes, read_headers, read_text, read_time

State: TypeAlias = Literal[
    "delayed", "ready", "blocked", "running", "retrying", "done", "dead", "cancelled", "forgotten"
]


@dataclass(frozen=True)
class JobInfo:
    """A job at one moment. A field is None if it does not apply, or is no longer stored."""

    id: str
    state: State
    attempts: int
    priority: Priority
    key: str
    name: str | None
    headers: dict[str, str]
    value: Value | None
    result: Value | None
    error: str | None
    worker: str | None
    successor: str | None
    published: datetime | None
    due: datetime | None
    ended: datetime | None
    raw: JSON = field(repr=False)

    @property
    def has_ended(self) -> bool:
        return self.state in ("done", "dead", "cancelled", "forgotten")

    @classmethod
    def _read(cls, raw: JSON) -> JobInfo:
        def value(name: str) -> Value | None:
            return Value(read_bytes(raw, name)) if name in raw else None

        def time(name: str) -> datetime | None:
            return read_time(raw[name]) if name in raw else None

        return cls(
            id=raw["job"],
            state=raw["state"],
            attempts=raw["attempts"],
            priority=raw.get("priority", "normal"),
            key=read_text(raw, "key"),
            name=raw.get("name"),
            headers=read_headers(raw),
            value=value("value"),
            result=value("result"),
            error=raw.get("error"),
            worker=raw.get("worker"),
            successor=raw.get("successor"),
            published=time("published"),
            due=time("due"),
            ended=time("ended"),
            raw=raw,
        )


@dataclass(frozen=True)
class QueueInfo:
    """The exact counts of a queue, and its settings. `retrying` is a part of `delayed`."""

    ready: int
    in_flight: int
    delayed: int
    retrying: int
    blocked: int
    dead_letters: int
    paused: bool
    #: Numbers, and text such as "10/s" for a rate.
    settings: dict[str, int | str] = field(repr=False)
    raw: JSON = field(repr=False)

    @classmethod
    def _read(cls, raw: JSON) -> QueueInfo:
        names = ("ready", "in_flight", "delayed", "retrying", "blocked", "dead_letters", "paused")
        settings = {s["name"]: s.get("text", s["value"]) for s in raw.get("settings", ())}
        return cls(**{name: raw[name] for name in names}, settings=settings, raw=raw)


@dataclass(frozen=True)
class ScheduleInfo:
    """A schedule. `next` has its next five times, and `last_job` is an id."""

    name: str
    cron: str | None
    tz: str | None
    every: str | None
    paused: bool
    next: list[datetime]
    last_job: str | None
    counts: dict[str, int]
    raw: JSON = field(repr=False)

    @classmethod
    def _read(cls, raw: JSON) -> ScheduleInfo:
        return cls(
            name=raw["name"],
            cron=raw.get("cron"),
            tz=raw.get("tz"),
            every=raw.get("every"),
            paused=raw["paused"],
            next=[read_time(text) for text in raw["next"] or ()],
            last_job=raw.get("last_job", {}).get("job"),
            counts=raw["counts"],
            raw=raw,
        )
