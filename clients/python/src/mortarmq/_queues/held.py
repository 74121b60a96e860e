"""A job as the worker that holds it sees it. Its handler gets a `Job`, which wraps this."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Literal, TypeAlias

from .._job import JobCancelled
from .._strict import Strictness
from .._values import JSON
from .backend import Backend

CancelReason: TypeAlias = Literal["cancelled", "lease lost", "shutdown", "timeout"]


class HeldJob:
    """One delivery of a job."""

    # These are set only when needed, so that other jobs pay nothing.
    #: It is None in a supervisor, and for a task that is called in place.
    backend: Backend | None = None
    #: That of its task, once the handler has begun.
    strictness = Strictness()
    #: A wait is sent, so the broker may have voided the receipt.
    may_suspend = False
    tell_supervisor: Callable[[HeldJob, bool], None] | None = None
    #: The asyncio task of a test that calls a plain handler.
    outer_task: object = None
    #: Its function has ended, and only the outcome is left to work out.
    has_run = False
    #: As JSON. The worker polls it.
    progress: str | None = None
    cancel_reason: CancelReason | None = None
    _woken: threading.Event | None = None

    def __init__(self, item: JSON) -> None:
        self.item = item
        self.id: str = item["job"]
        self.queue: str = item.get("topic", "")
        self.task: str = item.get("task", "")
        self.max_attempts: int = item["max_attempts"]

    @property
    def label(self) -> str:
        """Its name in a log."""
        task = self.task if self.task.isprintable() else repr(self.task)
        return f"{self.id} of task {task}" if task else self.id

    @property
    def workflow_id(self) -> str:
        return str(self.item.get("workflow", self.id))

    @property
    def failures(self) -> int:
        return int(self.item.get("failures", self.item["attempt"] - 1))

    @property
    def is_last_attempt(self) -> bool:
        return 0 < self.max_attempts <= self.failures + 1

    @property
    def cancelled(self) -> bool:
        return self.cancel_reason is not None

    def raise_if_cancelled(self) -> None:
        if self.cancel_reason:
            raise JobCancelled(self.cancel_reason)

    def sleep(self, seconds: float) -> None:
        # The event is made late, because most handlers never need it.
        woken = self._woken = self._woken or threading.Event()
        self.raise_if_cancelled()
        woken.wait(seconds)
        self.raise_if_cancelled()

    def wake(self) -> None:
        if self._woken:
            self._woken.set()

    def set_may_suspend(self, may: bool) -> None:
        self.may_suspend = may
        if self.tell_supervisor:
            self.tell_supervisor(self, may)
