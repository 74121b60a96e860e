"""What the broker says about jobs, queues and schedules. `raw` has the whole answer."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypeAlias

from ._errors import NEEDS_RELEASE, InvalidError
from ._values import JSON, Priority, Value, read_bytes, read_headers, read_text, read_time

State: TypeAlias = Literal[
    "delayed", "ready", "blocked", "running", "retrying", "done", "dead", "cancelled", "forgotten"
]
#: `State` must not grow, because programs match on all of its members.
StateOrSuspended: TypeAlias = State | Literal["suspended"]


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
    def task(self) -> str | None:
        return self.raw.get("task")

    @property
    def progress(self) -> Any:
        """What its running handler last gave to `progress`, or None."""
        return self.raw.get("progress")

    @property
    def reason(self) -> str | None:
        """Why it has ended other than done, such as "rejected". 0.4.0 does not say."""
        return self.raw.get("reason")

    @property
    def replaced_by(self) -> str | None:
        """The id of the job that has replaced it under its name."""
        return self.raw.get("replaced_by")

    @property
    def dying(self) -> bool:
        """Whether it is out of attempts, and `blocked` until its dead letter is written."""
        return bool(self.raw.get("dying"))

    @property
    def warning(self) -> str | None:
        """What the broker has to say about a retry, in the answer to one."""
        return self.raw.get("warning")

    @property
    def suspended(self) -> bool:
        """Whether it is a workflow that waits. Its state is then `delayed`."""
        return bool(self.raw.get("suspended"))

    @property
    def waits_for(self) -> str | None:
        """The name of the step at which it is suspended."""
        name: str | None = self.raw.get("waits_for", {}).get("name")
        return name

    @property
    def parent(self) -> str | None:
        """The id of the job whose child it is."""
        id: str | None = self.raw.get("parent", {}).get("job")
        return id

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

    @property
    def suspended(self) -> int:
        """The workflows that wait. They are a part of `delayed`."""
        return int(self.raw.get("suspended", 0))

    @classmethod
    def _read(cls, raw: JSON) -> QueueInfo:
        if "paused" not in raw:
            raise InvalidError(f"the broker is too old: {NEEDS_RELEASE}")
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
