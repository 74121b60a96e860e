"""Gives a suspect, a job that may kill the process, the process to itself.

A crash costs every job that the process holds an attempt, whichever queue it is
from. So one suspect at a time has the turn, and the other workers pause for it.
All of this runs on the I/O loop.
"""

from __future__ import annotations

import asyncio
import time
from typing import Protocol

from .._host import PerProcess

# The longest wait for the handlers of the other workers, and their longest pause.
_DRAIN_SECONDS = 15
_PAUSE_SECONDS = 30
_POLL_SECONDS = 0.02


class Member(Protocol):
    """A worker, as the other ones of its process see it."""

    def changed(self) -> None:
        """Look at the turn again."""

    def is_quiet(self, since: float) -> bool:
        """Report whether it has nothing but handlers that began before this time."""


class Turn:
    """The right to run a suspect in this process."""

    def __init__(self) -> None:
        self.members: set[Member] = set()
        self.owner: Member | None = None
        self._suspect: object = None
        self._paused_at: float | None = None
        self._rest_until = 0.0
        self._timers: list[asyncio.TimerHandle] = []

    def pauses(self, member: Member) -> bool:
        return self._paused_at is not None and member is not self.owner

    async def take(self, owner: Member, suspect: object, seconds: float) -> None:
        """Return when the suspect may start. It then has the turn for at most `seconds`."""
        assert not self.owner
        self.owner, self._suspect = owner, suspect
        self._tell()
        loop = asyncio.get_running_loop()
        while self._suspect is suspect:
            now, others = time.monotonic(), self.members - {owner}
            if self._paused_at is None and (now >= self._rest_until or not others):
                self._paused_at = now
                self._timers.append(loop.call_later(_PAUSE_SECONDS, self._resume))
                self._tell()
            if self._paused_at is not None:
                since = now - _DRAIN_SECONDS
                if self._paused_at <= since or all(other.is_quiet(since) for other in others):
                    self._timers.append(loop.call_later(seconds, self.end, suspect))
                    return
            await asyncio.sleep(_POLL_SECONDS)

    def end(self, suspect: object) -> None:
        """End the turn, if this job has it."""
        if self._suspect is suspect:
            self.owner = self._suspect = None
            while self._timers:
                self._timers.pop().cancel()
            self._resume()

    def _resume(self) -> None:
        if self._paused_at is not None:
            # So a queue full of suspects takes at most half of the others' time.
            now = time.monotonic()
            self._rest_until = now + (now - self._paused_at)
            self._paused_at = None
        self._tell()

    def _tell(self) -> None:
        for member in self.members:
            member.changed()


turns = PerProcess(Turn)
