"""Gives saved calls their recorded durations where a native race may depend on them.

A replay returns saved calls immediately, but timers and slow code keep their speed. If that changes
a winner, some call is *mistimed*: it follows another return than it once did, or follows it later.
"""

from __future__ import annotations

import asyncio
import math
from typing import NamedTuple

from .._queues.held import HeldJob
from .place import Call
from .timeline import Span

#: Timers are not exact, so a smaller difference means nothing.
MARGIN_SECONDS = 0.05
# How far back the timer of a mistimed call may have begun, and the limit of all those windows.
_WINDOW_SECONDS = 10
_PACED_SECONDS_MAX = 30
# Code that awaits nothing slow reaches its next call within so many turns of the event loop.
_PROMPT_TURNS = 24


def is_late(span: Span) -> bool:
    """Report whether no return has caused a call, so that a timer may have."""
    return span.delay >= MARGIN_SECONDS or "late" in span.facts


def _times_of_returns(late: Span, spans: list[Span]) -> dict[float, float]:
    """A step's own duration lacks the time of its save, but later calls know when it returned."""
    of_run = (span for span in spans if span.resumed == late.resumed and span.is_timed)
    times = {span.after: span.elapsed - span.delay for span in of_run}
    return times | {order: millis / 1000 for order, millis in late.facts.get("returns_ms", ())}


class Timing(NamedTuple):
    """When a replay makes a call."""

    clock: float
    #: The seconds since the last return, or 0 within the margin.
    delay: float
    #: The handler has awaited nothing since that return.
    is_prompt: bool
    #: The run has kept its recorded order and timing so far.
    is_undisturbed: bool


class Pace:
    """One serves all runs of a delivery. Its durations only grow, so the reruns come to an end."""

    def __init__(self, job: HeldJob) -> None:
        self._job = job
        #: By order, the seconds that a call takes from its request.
        self.durations: dict[float, float] = {}
        self._first_delays: dict[Call, float] = {}
        self._seconds_left: float = _PACED_SECONDS_MAX

    def check(self, span: Span, spans: list[Span], timing: Timing) -> bool:
        """Judge a call that the handler makes now. Report whether the handler must run again."""
        clock, delay, is_prompt, is_undisturbed = timing
        # It once followed a timer, and now directly follows a call that this timer had beaten.
        is_beaten = is_prompt and is_late(span) and clock > span.after
        is_slower = delay > span.delay + MARGIN_SECONDS
        if not (is_beaten or is_slower or (delay and clock != span.after)):
            return False
        durations = self._durations_before(span, spans, clock)
        if sum(durations.values()) < MARGIN_SECONDS:
            return False
        if not self._growth(durations):
            if is_undisturbed and delay >= self._first_delays.get(span.call, math.inf):
                self._give_up(span)  # the durations have not helped, so the code itself varies
            return False
        is_futile = self._seconds_left <= 0 or "unsteady" in self._job.notes
        if is_futile and not is_beaten:
            self._give_up(span)
            return False
        if is_slower and clock == span.after:
            self._first_delays[span.call] = delay
        return self._add(durations)

    def restore(self, span: Span, spans: list[Span]) -> bool:
        """Pace the calls before one that has not come. Report whether that changes anything."""
        return self._seconds_left > 0 and self._add(self._durations_before(span, spans, span.after))

    def times_of(self, ended: Span, later: Span, spans: list[Span]) -> tuple[float, float]:
        """Return how long a call must take, and how long after its return a later one came."""
        order = ended.order
        took = self._durations_before(later, spans, later.after).get(order, 0)
        returned_at = _times_of_returns(later, spans).get(order, later.elapsed - later.delay)
        # It still has to outlast the timers that may have beaten it.
        rivals = (s for s in spans if s.after < order and s.resumed == ended.resumed and is_late(s))
        ends = (s.elapsed - ended.elapsed + MARGIN_SECONDS for s in rivals if s is not ended)
        return max(took, self.durations.get(order, 0), *ends), later.elapsed - returned_at

    def _growth(self, durations: dict[float, float]) -> float:
        return sum(max(new - self.durations.get(order, 0), 0) for order, new in durations.items())

    def _add(self, durations: dict[float, float]) -> bool:
        growth = self._growth(durations)
        self._seconds_left -= min(growth, _WINDOW_SECONDS)
        for order, seconds in durations.items():
            self.durations[order] = max(seconds, self.durations.get(order, 0))
        return growth > 0

    def _durations_before(self, late: Span, spans: list[Span], clock: float) -> dict[float, float]:
        """Return, by order, how long the calls took that ran before `late` in the same run."""
        resumed, now = late.resumed, late.elapsed
        returned_at = _times_of_returns(late, spans)
        # The code after these has only ever seen them return immediately.
        replayed = {span.after for span in spans if span.resumed >= span.after}
        durations: dict[float, float] = {}
        for span in spans:
            order, is_of_run = span.order, span.resumed == resumed and span.is_timed
            if span is late or span.after > late.after or span.resumed > resumed:
                continue
            if not resumed < order <= max(late.after, clock):
                continue
            # A retried step has the facts of its first attempt.
            took = self._job.saved.steps[span.call.name].get("duration_ms", 0) / 1000
            began = span.elapsed if is_of_run else returned_at.get(order, now) - took
            if order <= late.after:
                ended = returned_at.get(order, began + took)
                durations[order] = max(ended - max(began, now - _WINDOW_SECONDS), 0)
            elif is_of_run or order not in replayed:  # it was in flight
                if not is_of_run:  # it may have waited for the replay, long before it ran
                    began = min(began, now - late.delay)
                durations[order] = max(now + MARGIN_SECONDS - began, 0)
        return durations

    def _give_up(self, span: Span) -> None:
        self._job.notes.add("unsteady", True)  # so that later wakes do not try again
        self.warn(span.call)

    def warn(self, call: Call) -> None:
        problem = (
            f"the code before {call.name!r} takes another time, "
            "so a native race could change its winner"
        )
        cure = "move slow code into a step, and use a step's timeout in place of a race"
        self._job.strictness.warn("the timing of a replay", problem, cure)


class TurnCounter:
    """Tells a handler that has awaited something from one that a busy event loop has delayed."""

    turns_left = 0
    has_run_out = False

    def start(self) -> None:
        if loop := asyncio._get_running_loop():
            if not self.turns_left:
                loop.call_soon(self._count, loop)
            self.turns_left = _PROMPT_TURNS

    def _count(self, loop: asyncio.AbstractEventLoop) -> None:
        self.turns_left -= 1
        self.has_run_out = not self.turns_left
        if self.turns_left:
            loop.call_soon(self._count, loop)
