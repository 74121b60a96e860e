"""Searches the living and finished jobs of a queue."""

from __future__ import annotations

import logging
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from datetime import datetime
from typing import TypedDict

from .._durations import Duration, duration
from .._errors import NEEDS_FORMAT_7, InvalidError, is_too_old
from .._info import JobInfo, StateFilter
from .._loop import note
from .._values import JSON, check_options
from .answers import read_job


class Selection(TypedDict, total=False):
    """What a search, a cancel and a retry select by, beside state, key and task."""

    text: str | None
    """A part of its arguments, error, key, name or task."""
    error: str | None
    """A part of its error."""
    name: str | None
    """Its name, which tasks call `unique`."""
    worker: str | None
    """The name of a worker that has run it."""
    version: str | None
    """The application's version in a run."""
    parent: str | None
    """The id of the job whose child it is."""
    since: Duration | datetime | None
    """A time, or a duration before now. It is about a job's end, or the publish of a living one."""
    until: Duration | datetime | None
    """Like `since`, for the latest time."""


class SearchOptions(Selection, total=False):
    """What a job must have to be found. None is the same as leaving it out."""

    task: str | None
    """The name of its task."""
    state: StateFilter | None
    """Its state, such as "dead"."""
    key: str | None
    """Its key."""


def sent_state(state: StateFilter | None) -> str | None:
    """An older broker does not know the alias "diverged"."""
    return "held" if state == "diverged" else state


def change_query(selection: Selection) -> JSON:
    query = _query(selection)
    # There `name` would address one job, and not narrow the selection.
    query["with_name"] = query.pop("name", None)
    return query


def _query(options: Selection) -> JSON:
    check_options(options, SearchOptions.__optional_keys__)
    query: JSON = dict(options)
    for name in ("since", "until"):
        if isinstance(time := query.get(name), datetime):
            if time.utcoffset() is None:
                raise ValueError(f"{name} needs a time zone, as in datetime.now(timezone.utc)")
            query[name] = time.isoformat()
        elif time is not None:
            query[name] = duration(time)
    return query


async def search_pages(
    call: Callable[..., Awaitable[JSON]], queue: str, options: SearchOptions, limit: int | None
) -> AsyncGenerator[list[JobInfo], None]:
    """Yield the jobs of each answer, so that an early match does not wait for a long scan."""
    query = _query(options) | {"state": sent_state(options.get("state"))}
    left = sys.maxsize if limit is None else limit
    living: set[str] = set()  # one that ends during the search is found again
    while left > 0:
        try:
            page = await call("GET", "/jobs/search", query)
        except InvalidError as error:
            # An older broker takes "search" for the id of a job.
            if is_too_old(error) or "job id" in error.message:
                raise InvalidError(f"a search {NEEDS_FORMAT_7}", error.code, error.status) from None
            raise
        jobs = [read_job(item) for item in page["items"] if item["job"] not in living][:left]
        living.update(job.id for job in jobs if not job.has_ended)
        left -= len(jobs)
        if any("since" not in covered for covered in page.get("covered") or ()):
            text = 'queue %s keeps no history, so a search misses done jobs: see App(history="7d")'
            note(logging.WARNING, text, queue)
        yield jobs
        if not page.get("next"):
            return
        query["after"] = page["next"]
