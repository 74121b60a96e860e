"""The requests of one run of a workflow, and what ends that run."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from functools import partial
from typing import Any, TypeVar

from .._errors import MortarMQError, UnavailableError, reason_of
from .._job import JobCancelled, Reject, RetryLater, Suspended
from .._loop import block_on, on_io_loop
from .._queues.held import HeldJob
from .._queues.saves import TRY_SECONDS
from .._transport.http import back_off, segment
from .._values import JSON, to_json

T = TypeVar("T")

_NO_ROOM = ("QUOTA_EXCEEDED", "STORAGE_HIGH_WATERMARK", "BACKPRESSURE", "RATE_LIMITED")
# How long a job that has found no room leaves its slot to others, which may free some.
_NO_ROOM_SECONDS = 10

#: The handler's `Job` and the name of the step whose function is running.
running_step: ContextVar[tuple[object, str] | None] = ContextVar("mortarmq_step", default=None)


def step_name(owner: object) -> str:
    """Return the name of the running step, if it belongs to this `Job`."""
    job, name = running_step.get() or (None, "")
    return name if job is owner else ""


class Run:
    """The part of a workflow that its sets of children and their results use too."""

    def __init__(self, job: HeldJob) -> None:
        self.job = job
        self.end: BaseException | None = None

    @property
    def is_suspended(self) -> bool:
        return isinstance(self.end, Suspended)

    def is_awaited(self) -> bool:
        loop = asyncio._get_running_loop()
        return bool(loop) and asyncio.current_task(loop) not in (None, self.job.outer_task)

    async def io(self, call: Coroutine[Any, Any, T]) -> T:
        return await on_io_loop(call) if self.is_awaited() else block_on(call)

    def body(self, fields: JSON, **encoded: bytes) -> bytes:
        """Return a JSON object of the receipt, `fields`, and values that are JSON already."""
        head = to_json({"receipt": self.job.item["receipt"], **fields}).encode()
        rest = (b',"%b":%b' % (name.encode(), value) for name, value in encoded.items())
        return head[:-1] + b"".join(rest) + b"}"

    async def read(self, tail: str, query: JSON) -> JSON:
        return await self.request("GET", f"/jobs{segment(self.job.id)}{tail}", query)

    async def request(self, *args: Any, **options: Any) -> JSON:
        assert self.job.backend
        call = partial(self.job.backend.call, self.job.queue, timeout=TRY_SECONDS)
        return await self.persist(partial(call, *args, **options))

    async def persist(self, send: Callable[[], Awaitable[JSON]]) -> JSON:
        """Repeat a request through an outage, in which leases stand still."""
        began, failures = time.monotonic(), 0
        while True:
            try:
                return await send()
            except MortarMQError as error:
                if end := self._end_for(error, time.monotonic() - began):
                    raise self.stop(end) from None
                if error.code not in _NO_ROOM and not isinstance(error, UnavailableError):
                    raise
            self.job.raise_if_cancelled()
            failures += 1
            await back_off(failures)

    def _end_for(self, error: MortarMQError, waited: float) -> BaseException | None:
        """Return the end of the run that a refusal means, if any."""
        if reason_of(error) == "workflow_limit":
            return Reject(error.message)
        if error.code in _NO_ROOM and waited >= TRY_SECONDS:
            return RetryLater(_NO_ROOM_SECONDS, error.message, count_attempt=False)
        if error.code in ("UNKNOWN_DELIVERY", "STALE_OWNER", "JOB_CANCELLED"):
            self.job.cancel_reason = "cancelled" if error.code == "JOB_CANCELLED" else "lease lost"
            return JobCancelled(self.job.cancel_reason)
        return None

    def stop(self, end: BaseException) -> BaseException:
        """Fix the outcome of the run, and return what to raise. `except Exception` lets it pass."""
        self.end = self.end or end
        return (Suspended if self.is_suspended else JobCancelled)(str(self.end))
