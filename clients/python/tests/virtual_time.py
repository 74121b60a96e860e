"""Lets the workflows of `App.testing` run without real waiting, and without the I/O thread.

A coroutine gets a clock that jumps to the next timer, and requests of random length.
So its seed decides all that it does. Threads keep the real clock.
"""

import asyncio
import random
import selectors
import threading
import time
from collections.abc import Coroutine
from datetime import datetime, timezone
from types import SimpleNamespace
from typing import Any

import pytest

from mortarmq._loop import run_now
from mortarmq._registry import Registry
from mortarmq._testing import steps
from mortarmq._workflows import replay, run, search, waits, workflow

REQUEST_SECONDS_MAX = 0.002


class Clock(selectors.SelectSelector):
    """As a loop's selector it is told how long the loop would sleep."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.is_virtual = True
        self.draw = random.Random()

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "the run would wait for ever"
        self.now += timeout
        return []

    def monotonic(self) -> float:
        return self.now if self.is_virtual else time.monotonic()

    def finish(self, call: Coroutine[Any, Any, Any]) -> Any:
        """Like `asyncio.run`, on one loop for all runs."""
        try:
            return self.loop.run_until_complete(call)
        finally:
            if left := asyncio.all_tasks(self.loop):
                for task in left:
                    task.cancel()
                self.loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))

    def install(self, patch: pytest.MonkeyPatch) -> None:
        clock, broker_lock = self, threading.Lock()
        self.loop = asyncio.SelectorEventLoop(self)
        self.loop.time = self.monotonic

        async def travel(run: run.Run) -> None:
            if run.is_awaited():
                await asyncio.sleep(clock.draw.uniform(0, REQUEST_SECONDS_MAX))
            else:
                time.sleep(0)  # noqa: ASYNC251

        async def io(run: run.Run, call: Coroutine[Any, Any, Any]) -> Any:
            try:
                await travel(run)
                with broker_lock:
                    answer = run_now(call)
            finally:
                call.close()
            await travel(run)
            return answer

        async def save(run: run.Run, item: bytes) -> Any:
            return await io(run, run.job.backend._save(run.job.queue, item))  # noqa: SLF001

        async def pause(run: run.Run) -> None:
            await asyncio.sleep(0.01) if run.is_awaited() else time.sleep(0.0002)  # noqa: ASYNC251

        def now() -> str:
            moment = datetime.fromtimestamp(clock.monotonic(), timezone.utc)
            return moment.isoformat(timespec="microseconds")

        for name, method in ("io", io), ("save", save), ("pause", pause):
            patch.setattr(run.Run, name, method)
        for module in replay, run, search, waits, workflow:
            patch.setattr(module, "time", SimpleNamespace(monotonic=self.monotonic, time=time.time))
        patch.setattr(steps, "_now", now)
        patch.setattr(Registry, "finish", lambda _, call: clock.finish(call))
