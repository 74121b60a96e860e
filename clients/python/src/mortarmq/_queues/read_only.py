"""A read-only view of a cluster, for the command `check`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn

from .._info import JobInfo
from .._loop import Reply
from .._transport.events import EventSource
from .._values import JSON
from .backend import Backend
from .sends import STEP_CURE
from .series import Series


def _refuse(what: str) -> NoReturn:
    raise RuntimeError(f"check refuses {what} outside steps: move it {STEP_CURE}")


class ReadOnly(Backend):
    """Forwards requests that only read to the real backend, and raises for all others."""

    is_fake = True  # so that a publish into the outbox also comes here, and is rejected

    def __init__(self, real: Backend) -> None:
        self._real = real
        self.timeout, self.urls = real.timeout, real.urls

    def publish[T](self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        _refuse("a publish")

    def submit[T](
        self,
        queue: str,
        line: JSON,
        reply: Reply[T],
        handle: Callable[[JSON], T],
        series: Series | None = None,
    ) -> None:
        _refuse("a publish")

    async def call(self, queue: str, method: str, *args: Any, **options: Any) -> JSON:
        if method != "GET":
            _refuse("a change of a job or a queue")
        options.pop("create", None)
        return await self._real.call(queue, method, *args, **options)

    async def list_queues(self) -> list[str]:
        return await self._real.list_queues()

    def save(self, queue: str, item: bytes, reply: Reply[JSON]) -> None:
        raise AssertionError("a trial run ends before it saves a step")

    def write(self, queue: str, item: bytes, reply: Reply[JSON]) -> None:
        raise AssertionError("a trial run writes no chunk")

    async def follow(self, queue: str, tail: str, cursor: str) -> EventSource | None:
        return await self._real.follow(queue, tail, cursor)

    def current_url(self) -> str:
        return self._real.current_url()

    async def wait(self, queue: str, id: str, timeout: float | None) -> JobInfo:
        return await self._real.wait(queue, id, timeout)

    async def close(self) -> None:
        await self._real.close()
