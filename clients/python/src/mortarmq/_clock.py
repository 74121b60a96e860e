"""The clocks that a run reads. During `App.simulate` they are virtual."""

from __future__ import annotations

import asyncio
import time
from contextvars import ContextVar
from typing import Protocol


class VirtualTime(Protocol):
    """The time of one simulated run."""

    #: That of its handler, if that is a coroutine.
    @property
    def loop(self) -> asyncio.AbstractEventLoop | None: ...
    def now(self) -> float: ...
    def sleep(self, seconds: float) -> None: ...


virtual_time: ContextVar[VirtualTime | None] = ContextVar("mortarmq_time", default=None)


def timeout_clock() -> float:
    """Return the time by which steps and jobs time out."""
    virtual = virtual_time.get()
    return virtual.now() if virtual else time.monotonic()


def monotonic() -> float:
    """Return the time by which branches wait for each other. Threads need the real one."""
    virtual = virtual_time.get()
    return virtual.now() if virtual and virtual.loop else time.monotonic()
