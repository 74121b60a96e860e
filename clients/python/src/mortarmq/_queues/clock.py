"""The time by which a run and its steps time out."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .._clock import timeout_clock
from .._host import unpatched

# The first part of each wait counts, so that an endless loop of requests still times out.
_COUNTED_SECONDS = 0.1
# A proxy that always refuses one request looks like an outage, and must not hold a slot for ever.
_STANDSTILL_SECONDS_MAX = 600
_POLL_SECONDS = 0.05


class RunClock:
    """It stands still while the run waits for the broker. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = unpatched("_thread", "allocate_lock")()
        self._waits: dict[object, float] = {}  # when each began, the oldest first
        # The seconds of earlier standstills, and the bounds of the present one. They are replaced
        # together, so that a signal handler can read them without the lock.
        self._state = (0.0, math.inf, math.inf)

    def now(self) -> float:
        time = timeout_clock()
        return time - self._stood_until(time)

    def _stood_until(self, time: float) -> float:
        earlier, begin, end = self._state
        return earlier + max(min(time, end) - begin, 0)

    @property
    def is_standing(self) -> bool:
        _, begin, end = self._state
        return begin <= timeout_clock() < end

    def seconds_until(self, deadline: float) -> float:
        """Return how long to sleep before asking again. It is not positive once that has passed."""
        left = deadline - self.now()
        return max(left, _POLL_SECONDS) if left > 0 and self.is_standing else left

    @contextmanager
    def waiting(self, on_resume: Callable[[], None]) -> Iterator[None]:
        """Surround a wait for the broker. `on_resume` follows one that has stopped the clock."""
        wait = object()
        with self._lock:
            self._waits[wait] = timeout_clock()
            self._update()
        try:
            yield
        finally:
            was_standing = self.is_standing
            with self._lock:
                del self._waits[wait]
                self._update()
            if was_standing:
                on_resume()

    def _update(self) -> None:
        time, oldest = timeout_clock(), next(iter(self._waits.values()), math.inf)
        begin = max(time, oldest + _COUNTED_SECONDS)
        self._state = (self._stood_until(time), begin, oldest + _STANDSTILL_SECONDS_MAX)
