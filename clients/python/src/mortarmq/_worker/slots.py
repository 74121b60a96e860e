"""Shares the slots of one worker among its queues. It runs on the I/O loop.

A queue that had jobs last time reserves all free slots, and receives without
waiting. Such queues take turns. An empty queue reserves nothing, and waits for
one job. So only that job can arrive while all slots are taken, unless the
worker works ahead.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from typing import Any, TypeAlias

from .._loop import io_loop, spawn
from .._queues.held import HeldJob
from .._values import JSON
from .ahead import Ahead
from .leases import Leases
from .outcomes import Outcome
from .runner import Runner

#: What a worker does before its first receive. A stop cancels it.
Prepare: TypeAlias = Callable[[], Coroutine[Any, Any, None]]

# A queue whose receive hangs, as at a quota, holds up the others only for this long.
_RESERVE_SECONDS = 2


class Slots:
    """One runner, and the leases of each queue that feeds it."""

    def __init__(
        self,
        calls: Mapping[str, Callable[..., Awaitable[JSON]]],
        make_runner: Callable[[Slots], Runner],
        concurrency: int,
        query: dict[str, str | None],
        work_ahead: bool,
    ) -> None:
        self.concurrency = concurrency
        self.shared = len(calls) > 1
        self.stopping = False
        self.logs_stop = True
        self.ahead = Ahead(concurrency, self.free) if work_ahead else None
        self.runner = make_runner(self)
        # In the order of their turns.
        self._queues = {name: Leases(name, call, self, query) for name, call in calls.items()}
        self._reserved: dict[str, int] = {}
        self._loop = io_loop()
        self._telling = False
        self._preparing: asyncio.Task[None] | None = None
        self._failure: BaseException | None = None

    async def run(self, grace: float, prepare: Prepare | None) -> None:
        """Work until `stop` or `fail`."""
        try:
            self.runner.open()
            if prepare and not self.stopping:
                self._preparing = spawn(prepare())
                with contextlib.suppress(asyncio.CancelledError):
                    await self._preparing
            await asyncio.gather(*(leases.run(grace) for leases in self._queues.values()))
        finally:
            await self.runner.close()
        if self._failure:
            raise self._failure

    def stop(self, now: bool) -> None:
        self.stopping = True
        if self._preparing:
            self._preparing.cancel()
        for leases in self._queues.values():
            leases.stop(now)

    def fail(self, error: BaseException) -> None:
        self._failure = self._failure or error
        self.stop(now=False)

    def free(self) -> int:
        free = self.runner.free()
        for name, leases in self._queues.items():
            free -= leases.unstarted() + self._reserved.get(name, 0)
        return free

    @contextlib.contextmanager
    def claim(self, queue: str, free: int, wait: float) -> Iterator[int]:
        """Surround a receive, and yield how many jobs it may ask for."""
        if not self.shared:
            yield free
        elif wait:
            yield 1
        else:
            self._queues[queue] = self._queues.pop(queue)
            self._reserved[queue] = free
            timer = self._loop.call_later(_RESERVE_SECONDS, self._unreserve, queue)
            try:
                yield free
            finally:
                timer.cancel()
                self._unreserve(queue)

    def _unreserve(self, queue: str) -> None:
        self._reserved[queue] = 0
        self.changed()

    def on_outcome(self, job: HeldJob, outcome: Outcome) -> None:
        self._queues[job.queue].on_outcome(job, outcome)
        if self.ahead:
            self.ahead.on_outcome(job, outcome)
        self.changed()

    def changed(self) -> None:
        """Let the queues look at the slots again, once for a whole batch of changes."""
        if not self._telling:
            self._telling = True
            self._loop.call_soon(self._tell)

    def _tell(self) -> None:
        self._telling = False
        if self.ahead:
            self.ahead.start_held()
        for leases in self._queues.values():
            leases.changed()
