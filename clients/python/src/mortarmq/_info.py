"""What the broker says about jobs, queues and schedules. `raw` has the whole answer."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypeAlias

from ._values import JSON, Priority, Value, read_time

State: TypeAlias = Literal[
    "delayed", "ready", "blocked", "running", "retrying", "done", "dead", "cancelled", "forgotten"
]
#: `State` must not grow, because programs match on all of its members.
StateOrSuspended: TypeAlias = State | Literal["suspended"]
#: "held" and "diverged" both select the workflows that have diverged.
StateFilter: TypeAlias = StateOrSuspended | Literal["held", "diverged"]


@dataclass(frozen=True, kw_only=True)
class BudgetWait:
    """Why a job that is due may not run yet."""

    scope: Literal["key", "queue"]
    """Whose limit it waits for."""
    until: datetime | None
    """The earliest time at which it can run, unless it is paused. Other jobs may go first."""
    paused: bool
    """Whether its key is paused."""


@dataclass(frozen=True, kw_only=True)
class Question:
    """A call of `ask` that waits for its answer."""

    id: str
    """What the handle's `answer` takes. A later question of the same name has another id."""
    name: str
    subject: Any
    """What is to be decided, as plain JSON."""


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
    """The stored bytes. Parse them with `json()`, or call `result()` on the task's handle."""
    error: str | None
    worker: str | None
    successor: str | None
    published: datetime | None
    due: datetime | None
    ended: datetime | None
    raw: JSON = field(repr=False)

    @property
    def task(self) -> str | None:
        """The name of its task."""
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
    def result_dropped(self) -> bool:
        """Whether it is done, but a full disk has cost it a result other than None."""
        return bool(self.raw.get("result_dropped"))

    @property
    def replaced_by(self) -> str | None:
        """The id of the job that has replaced it under its name."""
        return self.raw.get("replaced_by")

    @property
    def current(self) -> str | None:
        """The id of the newest job that retries have made of it."""
        return self.raw.get("current")

    @property
    def dying(self) -> bool:
        """Whether it is out of attempts, and `blocked` until its dead letter is written."""
        return bool(self.raw.get("dying"))

    @property
    def warning(self) -> str | None:
        """What the broker has to say about a cancel or a retry, in the answer to one."""
        return self.raw.get("warning")

    @property
    def suspended(self) -> bool:
        """Whether it is a workflow that waits. Its state is then `delayed`."""
        return bool(self.raw.get("suspended"))

    @property
    def held(self) -> bool:
        """Whether its run has diverged, so that it waits for other code. `error` says why."""
        return "held" in self.raw

    @property
    def budget(self) -> BudgetWait | None:
        """The rate limit or the paused key for which it waits."""
        if not (wait := self.raw.get("budget")):
            return None
        until = read_time(wait["until"]) if "until" in wait else None
        return BudgetWait(scope=wait["scope"], until=until, paused=bool(wait.get("paused")))

    @property
    def reported_cost(self) -> int | None:
        """The sum of what its runs have given to `report_cost`."""
        return self.raw.get("reported_cost")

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
    def children(self) -> dict[str, int] | None:
        """How many of the children that it waits for are `spawned`, `done` and `failed`."""
        return self.raw.get("children")

    @property
    def runs(self) -> list[dict[str, Any]]:
        """From `history`: each run's `outcome`, `worker`, times, `error` and `log`, in order."""
        return list(self.raw.get("runs", ()))

    @property
    def restarts(self) -> int:
        """How often the workflow has begun anew."""
        return int(self.raw.get("restarts", 0))

    @property
    def untaken_signals(self) -> int:
        """How many signals it has left untaken at its end."""
        return int(self.raw.get("untaken_signals", 0))

    @property
    def has_ended(self) -> bool:
        """Whether it is done, dead, cancelled or forgotten."""
        return self.state in ("done", "dead", "cancelled", "forgotten")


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
    settings: dict[str, int | str] = field(repr=False)
    """Numbers, and text such as "10/s" for a rate."""
    raw: JSON = field(repr=False)

    @property
    def suspended(self) -> int:
        """The workflows that wait. They are a part of `delayed`."""
        return int(self.raw.get("suspended", 0))


@dataclass(frozen=True)
class LimitInfo:
    """The limits in force for a key, or for a whole queue."""

    key: str
    own: bool
    """Whether the key has limits of its own."""
    max_rate: str
    """Such as "10/s", or "0" for no limit."""
    max_burst: int
    max_running: int
    balance: int | None
    """The cost that may start now, or a debt if it is negative. It is None without a rate."""
    raw: JSON = field(repr=False)

    @property
    def paused(self) -> bool:
        """Whether this key is paused, or without a key the queue."""
        return bool(self.raw.get("paused"))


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
