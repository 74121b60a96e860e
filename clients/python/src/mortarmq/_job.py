"""A job as its handler sees it, and the exceptions by which a handler ends it."""

from __future__ import annotations

import threading
from contextvars import ContextVar
from datetime import datetime, timedelta, timezone
from functools import cached_property
from typing import Literal, TypeAlias

from ._values import (
    JSON,
    Priority,
    Value,
    duration,
    read_bytes,
    read_headers,
    read_text,
    read_time,
    to_json,
)

CancelReason: TypeAlias = Literal["cancelled", "lease lost", "shutdown", "timeout"]

_PROGRESS_BYTES_MAX = 1024

#: The job whose handler is running.
running_job: ContextVar[Job | None] = ContextVar("mortarmq_job", default=None)


class Reject(Exception):
    """Raise it in a handler to make the job a dead letter at once."""


class RetryLater(Exception):
    """Raise it in a handler to run the job again after `delay`, up to 24 hours.

    `delay` is seconds or a timedelta. This counts as a failed attempt, unless
    `count_attempt` is false.
    """

    def __init__(
        self, delay: float | timedelta, reason: str = "", *, count_attempt: bool = True
    ) -> None:
        super().__init__(delay, reason)
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not 0 <= seconds <= 24 * 3600:
            raise ValueError(f"the delay of a retry must be from 0 to 24 hours, not {delay!r}")
        self.delay = duration(seconds)
        self.reason = reason
        self.count_attempt = count_attempt


class Decline(Exception):
    """Raise it in a handler to leave the job to a newer worker, before any of its work is done.

    The job loses no attempt, and comes again after a growing delay. After about
    an hour of declines it fails.
    """


class JobCancelled(BaseException):
    """Ends a synchronous handler, as asyncio.CancelledError ends an asynchronous one."""


class Job(Value):
    """A job that a worker runs. Its value is in `bytes`, `text` and `json()`."""

    def __init__(self, item: JSON) -> None:
        super().__init__(read_bytes(item, "value"))
        self._item = item
        self._woken: threading.Event | None = None
        self._progress: str | None = None  # as JSON; the worker polls it
        self.id: str = item["job"]
        self.queue: str = item.get("topic", "")
        #: The name of its task. It is empty if the job has none.
        self.task: str = item.get("task", "")
        self.key = read_text(item, "key")
        self.headers = read_headers(item)
        self.priority: Priority = item.get("priority", "normal")
        #: Counts the starts of the job from 1, also those that did not fail.
        self.attempt: int = item["attempt"]
        #: The failures that make a dead letter. 0 means attempts without end.
        self.max_attempts: int = item["max_attempts"]
        #: Why the handler should stop, or None.
        self.cancel_reason: CancelReason | None = None

    @cached_property
    def published(self) -> datetime:
        return read_time(self._item["time"])

    @property
    def failures(self) -> int:
        """The attempts that have failed. With a broker of 0.4.0, all earlier starts count."""
        return int(self._item.get("failures", self.attempt - 1))

    @property
    def is_last_attempt(self) -> bool:
        """Whether a failure now makes the job a dead letter."""
        return 0 < self.max_attempts <= self.failures + 1

    @property
    def traceparent(self) -> str | None:
        return self.headers.get("traceparent")

    @property
    def cancelled(self) -> bool:
        """Whether the handler should stop. It stops by raising: a return means done."""
        return self.cancel_reason is not None

    def raise_if_cancelled(self) -> None:
        if self.cancel_reason:
            raise JobCancelled(self.cancel_reason)

    def sleep(self, seconds: float) -> None:
        """Like time.sleep, but raise JobCancelled as soon as the handler should stop."""
        # The event is made late, because most handlers never need it.
        woken = self._woken = self._woken or threading.Event()
        self.raise_if_cancelled()
        woken.wait(seconds)
        self.raise_if_cancelled()

    def progress(self, value: object) -> None:
        """Show up to 1 KiB of JSON in the job's lookup. It never blocks, so call it at will."""
        text = to_json(value)
        if (size := len(text.encode())) > _PROGRESS_BYTES_MAX:
            raise ValueError(f"progress may have {_PROGRESS_BYTES_MAX} bytes of JSON, not {size}")
        self._progress = text

    @property
    def _label(self) -> str:
        """Its name in a log."""
        task = self.task if self.task.isprintable() else repr(self.task)
        return f"{self.id} of task {task}" if task else self.id

    def _wake(self) -> None:
        if self._woken:
            self._woken.set()

    def __hash__(self) -> int:
        # Jobs may have equal values, and a handler may change `bytes`.
        return object.__hash__(self)

    def __repr__(self) -> str:
        return f"<Job {self.id}, attempt {self.attempt}>"


def current_job() -> Job:
    """Return the job that this thread or asyncio task runs.

    Elsewhere, as in a task that is called in place, it returns a stand-in with
    an empty `id`, which has one attempt and is never cancelled.
    """
    if job := running_job.get():
        return job
    now = datetime.now(timezone.utc).isoformat()
    return Job({"job": "", "attempt": 1, "max_attempts": 1, "time": now})
