"""The time that a run has left, which its steps share unless the task says otherwise."""

from __future__ import annotations

from .._strict import Strictness
from .clock import RunClock

# A step that began within this share of the timeout has had nearly all of it.
_EARLY_SHARE = 0.1


class Timeout:
    """The timeout of one run. Its handler writes it, and the I/O loop reads it."""

    def __init__(self, seconds: float, clock: RunClock) -> None:
        self._clock = clock
        self.seconds = seconds
        self.is_per_step = False
        #: When the task's `soft_timeout` began, which nothing renews.
        self.soft_began: float | None = None
        self._began = self._clock.now()
        self._running: dict[str, float] = {}  # when each step began
        self._longest = 0.0  # of the steps that have ended

    def left(self) -> float:
        return self._clock.seconds_until(self._began + self.seconds)

    def renew(self) -> None:
        self._began = self._clock.now()

    def begin_step(self, name: str, strictness: Strictness) -> None:
        self._running[name] = now = self._clock.now()
        if self.is_per_step:
            self._began = now
        elif 0 < (left := self.left()) < self._longest:
            self.warn(strictness, name, left)

    def end_step(self, name: str) -> None:
        now = self._clock.now()
        self._longest = max(self._longest, now - self._running.pop(name, now))
        if self.is_per_step:
            self._began = now

    def find_late_step(self) -> tuple[str, float] | None:
        """Return a running step that has not had the whole timeout, and the seconds that it had."""
        for name, began in self._running.copy().items():
            if began - self._began > _EARLY_SHARE * self.seconds:
                return name, max(self._began + self.seconds - began, 0)
        return None

    def warn_of_soft_timeout(self, strictness: Strictness, name: str, began: float) -> None:
        """Call it when `soft_timeout` has cut a step that began at that time."""
        if not self.is_per_step or self.soft_began is None:
            return
        now = self._clock.now()
        whole = now - self.soft_began
        if began - self.soft_began > _EARLY_SHARE * whole:
            problem = (
                "unlike timeout, it does not restart at each step, "
                f"so it has cut step {name!r} after only {now - began:.2f}s of {whole:.2f}s"
            )
            cure = "make it long enough for all steps of a run, or use job.options(timeout=...)"
            strictness.warn("soft_timeout", problem, cure)

    def warn(self, strictness: Strictness, name: str, left: float) -> None:
        problem = f"all steps of a run share it, so step {name!r} got only {left:.2f}s"
        cure = "set timeout_per_step=True, or a longer timeout"
        strictness.warn("timeout", f"{problem} of {self.seconds:g}s", cure)
