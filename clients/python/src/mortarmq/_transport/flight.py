"""A request on the direct connection, whose answer the caller's own event loop reads."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from .direct import Direct
from .exchange import Broken, Response


class Try(NamedTuple):
    """The first try of a request, which its caller has made."""

    address: int  # the index of the URL
    token: str | None
    outcome: Response | Broken


def can_watch_sockets(loop: asyncio.AbstractEventLoop) -> bool:
    return isinstance(loop, asyncio.SelectorEventLoop) or type(loop).__module__ == "uvloop"


class Flight:
    """The application may block or stop its loop, so the I/O loop looks for the answer too.

    1. Exactly one call of `look` returns the outcome.
    2. The socket is neither closed nor reused while the caller's loop watches it. That loop
       would mistake the next socket with the same number for this one.
    """

    def __init__(
        self,
        direct: Direct,
        address: int,
        token: str | None,
        deadline: float,
        release: Callable[[Direct], None],
    ) -> None:
        self._direct = direct
        self._address = address
        self._token = token
        self._deadline = deadline
        self._release = release
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.has_ended = False

    def watch(self, loop: asyncio.AbstractEventLoop, on_readable: Callable[[], None]) -> None:
        loop.add_reader(self._direct.fileno(), on_readable)
        self._loop = loop

    def unwatch(self, _: object = None) -> None:
        """It is for the loop that watches."""
        if not self._loop:
            return
        self._loop.remove_reader(self._direct.fileno())
        with self._lock:
            self._loop = None
            if self.has_ended:
                self._release(self._direct)

    def is_open(self) -> bool:
        """Report whether it waits for its answer, and no thread is reading that."""
        return not self.has_ended and not self._lock.locked()

    def look(self) -> Try | None:
        """Return the outcome if it has come since the last look. It never waits."""
        if not self._lock.acquire(blocking=False):
            return None
        try:
            if self.has_ended or not (outcome := self._read()):
                return None
            self.has_ended = True
            if not self._loop:
                self._release(self._direct)
            return Try(self._address, self._token, outcome)
        finally:
            self._lock.release()

    def _read(self) -> Response | Broken | None:
        try:
            if answer := self._direct.advance():
                return answer
        except Broken as error:
            return error
        return Broken("no answer in time") if time.monotonic() >= self._deadline else None
