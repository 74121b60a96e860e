"""Lets the branches of a run go on one at a time, the lowest rank first."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import heapq
import itertools
import math
import threading
from contextvars import Context
from typing import NamedTuple

from .._host import unpatched

_real_lock = unpatched("_thread", "allocate_lock")


class Tier(enum.IntEnum):
    """Why a branch is in line. A lower one goes first."""

    RETURNING = 0  # it has the turn, until its call has returned
    UNRECORDED = 1  # it sets a status, which takes time only outside a replay
    ORDERED = 2  # its call has ended before the place
    UNORDERED = 3  # the same, but the broker has given it no order
    DELAYED = 4  # its call has ended before the place, and is to lose a race
    LATE = 5  # its call has ended, and is the place or came after it
    NEW = 6  # its call is new, or is still open
    FAILED = 7  # it has a failure to tell, which comes when all others have gone on
    LIVE = 8  # it has, or expects, an answer of the broker


class Rank(NamedTuple):
    tier: Tier
    order: float
    time: str
    arrival: int


class _Bell:
    """Wakes one task, thread or greenlet, from any other."""

    def __init__(self, is_awaited: bool) -> None:
        self._loop = asyncio.get_running_loop() if is_awaited else None
        self._event = asyncio.Event() if is_awaited else threading.Event()

    def ring(self) -> None:
        if self._loop in (None, asyncio._get_running_loop()):
            self._event.set()
        elif self._loop:
            with contextlib.suppress(RuntimeError):  # that loop has ended
                self._loop.call_soon_threadsafe(self._event.set)

    async def wait(self, seconds: float) -> None:
        if isinstance(self._event, threading.Event):
            self._event.wait(seconds)
        else:
            # In the job's context it would look like a timer of the handler.
            loop = asyncio.get_running_loop()
            timer = loop.call_later(seconds, self._event.set, context=Context())
            try:
                await self._event.wait()
            finally:
                timer.cancel()
        self._event.clear()


class Turns:
    """The line of branches."""

    def __init__(self) -> None:
        self._ranks: dict[object, Rank] = {}
        self._heap: list[tuple[Rank, object]] = []  # also has ranks that are given up
        self._bells: dict[object, _Bell] = {}
        self._arrivals = itertools.count()
        # Nothing waits while it is held, so a real lock suits tasks and greenlets too.
        self._lock = _real_lock()

    def enter(self, branch: object, tier: Tier, order: float = math.inf, time: str = "") -> None:
        """Put a branch in line, or move it."""
        with self._lock:
            rank = self._ranks[branch] = Rank(tier, order, time, next(self._arrivals))
            heapq.heappush(self._heap, (rank, branch))
        if self._bells:
            self._wake_first()

    def promote(self, branch: object, old: Tier, new: Tier) -> None:
        """Move another branch, unless its thread has gone on meanwhile."""
        with self._lock:
            rank = self._ranks.get(branch)
            if rank and rank.tier is old:
                rank = self._ranks[branch] = rank._replace(tier=new)
                heapq.heappush(self._heap, (rank, branch))
        self._wake_first()

    def leave(self, branch: object) -> None:
        if self._ranks.pop(branch, None) and self._bells:
            self._bells.pop(branch, None)
            self._wake_first()

    def tier_of(self, branch: object) -> Tier | None:
        rank = self._ranks.get(branch)
        return rank.tier if rank else None

    def first(self) -> object:
        """Return None if the line is empty."""
        with self._lock:
            while self._heap:
                rank, branch = self._heap[0]
                if self._ranks.get(branch) is rank:
                    return branch
                heapq.heappop(self._heap)
        return None

    def first_of(self, tier: Tier) -> object:
        ranks = {branch: rank for branch, rank in self._ranks.copy().items() if rank.tier is tier}
        return min(ranks, key=ranks.__getitem__, default=None)

    async def sleep(self, branch: object, is_awaited: bool, seconds: float) -> None:
        """Wait until the branch may be the first. The caller checks that, and repeats the call."""
        if bell := self._bells.get(branch):
            await bell.wait(seconds)
        else:  # a change since the caller's check has found no bell
            self._bells[branch] = _Bell(is_awaited)

    def wake_all(self) -> None:
        for bell in list(self._bells.values()):
            bell.ring()

    def _wake_first(self) -> None:
        if bell := self._bells.get(self.first()):
            bell.ring()
