"""Gives the branch of a ready wait the time that it would have had with a running worker.

Without it, a branch that runs a step after its wait would lose a race to any later event of the
same backlog. See docs/design/deploys.md.
"""

from __future__ import annotations

import asyncio
import math

from .._clock import monotonic
from .branches import BRANCH_SECONDS
from .run import Run

# An arrival is a time in milliseconds, times 4096, plus a row.
_ARRIVALS_PER_SECOND = 4096 * 1000
# Nobody can see whether a thread is about to make a call, so it gets this long to do so.
_THREAD_SECONDS = 0.05
# Events that came almost together still leave the first branch the time for a quick step.
_MIN_SECONDS = 1.0


class HeadStart:
    """The lead of the last ready wait that has ended, over the ready waits that may race it."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._arrival = 0.0  # the latest arrival among the waits that have ended
        self._branch: object = None
        self._joiner: object = None
        self._is_returning = False
        self._began = self._last_call = -math.inf

    def begin(self, arrival: float, branch: object) -> None:
        """Note that a ready wait of `branch` has its response."""
        self._branch, self._joiner = branch, self._run.branches.joiner_of(branch)
        if arrival > self._arrival:
            # The time counts from the call's return. A failure may be raised only much later.
            self._arrival, self._is_returning = arrival, True
            self._began = monotonic() + BRANCH_SECONDS

    def on_call_end(self, branch: object) -> None:
        self._last_call = monotonic()
        if self._is_returning and branch == self._branch:
            self._is_returning, self._began = False, min(self._began, self._last_call)

    def delays(self, arrival: float, branch: object) -> bool:
        """Report whether a wait of `branch` must not end yet, unless the handler is at rest."""
        if not self._arrival or arrival == math.inf:
            return False
        job, gap = self._run.job, (arrival - self._arrival) / _ARRIVALS_PER_SECOND
        if gap > 0 and job.backend and job.backend.is_fake and not job.is_simulated:
            gap = BRANCH_SECONDS  # a fake's arrivals have an order, but no times
        elif gap > 0:
            gap = max(gap, _MIN_SECONDS)
        is_early = monotonic() < self._began + gap
        return is_early and self._run.branches.joiner_of(branch) != self._joiner

    def is_in_use(self) -> bool:
        """Report whether the branch that leads may be on its way to another workflow call."""
        idle = monotonic() - self._last_call
        if not isinstance(self._branch, asyncio.Task):
            return idle < _THREAD_SECONDS
        is_busy = self._run.branches.is_busy
        return idle < BRANCH_SECONDS and (is_busy(self._branch) or is_busy(self._joiner))
