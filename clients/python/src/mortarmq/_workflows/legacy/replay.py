"""Brings a run back to its place, and holds the job if it cannot get there.

Each call of the workflow arrives here first. In a checked run, saved calls return in the order in
which they ended. All others wait until the place is reached. See docs/design/legacy-replay.md.
"""

from __future__ import annotations

import asyncio
import random
import sys
from collections.abc import Callable

from ..._clock import monotonic
from ..._job import JobCancelled
from ..._queues.held import HeldJob
from ..._queues.saved import Saved
from ..._values import read_time
from ..branches import BRANCH_SECONDS
from ..engine import Engine
from ..patches import Patches
from ..place import Call
from ..run import Run
from ..turns import Tier
from .branches import InspectedBranches
from .detours import Detours
from .place import TimedPlace
from .timing import Timing, Trace

# A task that is seen to be busy is worth this much more patience than one that may be absent.
_BUSY_PATIENCE = 5
# After one wait in vain, the rest of a replay assumes that the missing calls were removed.
_IMPATIENCE = 20
_START = TimedPlace(Saved())


class Replay(Engine):
    """The engine for calls that have not recorded when they began.

    If a run has got to its place sooner than its steps did at first, it may have won a race that it
    had lost. Then it must also ask for the rivals of those steps.
    """

    place: TimedPlace

    #: A search sets these two. Only its probes have a trace.
    timing = Timing()
    trace: Trace | None = None

    def __init__(self, run: Run, patches: Patches) -> None:
        job, saved = run.job, run.job.saved
        super().__init__(run, patches, TimedPlace(saved) if saved.steps or saved.place else _START)
        self._branches = run.branches = InspectedBranches(job, run.branches.owner)
        may_warn = saved.place and not run.is_checked
        self._detours = Detours(run, self._branches, self.place) if may_warn else None
        #: Reports whether the run has yet to repeat a call of `set_status`.
        self.owes_status: Callable[[], bool] = bool
        self._asked: set[Call] = set()
        self._rivals: set[Call] = set()
        self._waiting: dict[object, Call] = {}
        #: For each call that has waited, the one that had returned last when it came.
        self._came_after: dict[Call, Call | None] = {}
        self._expected = self.place.ordered[::-1]  # the next one is the last
        self._passed: set[Call] = set()  # later calls do not wait for these
        self._last_returned: Call | None = None
        self._moved_at = monotonic()
        self._patience: float = job.offer_patience
        self._gap_patience: float = self._patience

    def needs_order(self, call: Call) -> bool:
        # No run has seen this end yet. Without branches its order is of no use.
        is_unordered = self.place.ended.get(call) == 0 and self.place.is_late(call)
        return is_unordered and self._run.is_checked and self._branches.are_many

    async def request(self, call: Call) -> None:
        run = self._run
        branch = run.branch()
        run.turns.leave(branch)
        self._unreached.discard(call)
        if self._detours:
            self._detours.note(call, branch, is_before_place=bool(self._unreached))
        if not self.is_free:
            self._asked.add(call)
            self._rivals.discard(call)
            # Branches that share a status must repeat its values in their old order. Without the
            # check, the names of steps may depend on the order of the code, so that stays.
            keeps_order = run.job.saved.status and self._branches.are_many and run.is_awaited()
            if self._is_enforced or (run.is_checked and keeps_order):
                await self._wait_for_turn(call, branch)
            elif not (self._unreached and self.place.has_recorded(call)):
                self._set_free()

    async def _wait_for_turn(self, call: Call, branch: object) -> None:
        run, place = self._run, self.place
        order = place.ended.get(call)
        self._line_up(call, branch)
        if self.timing.delayed:
            self._end_delays(call)
        if self.trace and not place.has_recorded(call):
            self.trace.new_calls.append(len(self.trace.racers))
        self._waiting[branch], self._moved_at = call, monotonic()
        self._came_after[call] = self._last_returned
        try:
            await self._until_first(branch, self._may_go)
            run.raise_if_ended()
            run.job.raise_if_cancelled()
            if self.trace and self._verdict and (order is None or place.is_late(call)):
                self.trace.ended.add(call)
                raise JobCancelled("the run has diverged")
        except (JobCancelled, asyncio.CancelledError):
            # The wait for other branches must not cost the job an attempt.
            if run.job.cancel_reason == "timeout" and self.is_held_back:
                if self._rivals:
                    self.diverge(self._describe_race(call))
                elif order is None:
                    self.diverge(self.place.describe_miss(call))
            raise
        finally:
            del self._waiting[branch]
        self._moved_at = monotonic()
        if order is None:
            run.turns.leave(branch)
        else:
            run.turns.enter(branch, Tier.RETURNING)
            self._note_return(call)

    def _line_up(self, call: Call, branch: object) -> None:
        turns, place = self._run.turns, self.place
        order = place.ended.get(call)
        if order is None:
            turns.enter(branch, Tier.FAILED if place.has_failed(call) else Tier.NEW)
        elif place.is_late(call):
            turns.enter(branch, Tier.LATE, order or sys.maxsize, place.time_of(call))
        elif call in self.timing.hurried:
            turns.enter(branch, Tier.RETURNING)
        elif call in self.timing.delayed and self._asked.isdisjoint(self.timing.delayed[call]):
            turns.enter(branch, Tier.DELAYED, order)
            self._passed.add(call)
        else:
            tier = Tier.ORDERED if order else Tier.UNORDERED
            turns.enter(branch, tier, order, place.time_of(call))

    def _end_delays(self, arrived: Call) -> None:
        for branch, call in self._waiting.copy().items():
            if arrived in self.timing.delayed.get(call, ()):
                self._run.turns.promote(branch, Tier.DELAYED, Tier.ORDERED)

    def _note_return(self, call: Call) -> None:
        self._passed.add(call)
        # After a hurried call, the ones that it has overtaken would seem to be long past.
        if call not in self.timing.hurried:
            self._last_returned = call
        if self.trace and (self._waiting or self._branches.any_may_move()):
            self.trace.racers.append(call)

    async def _let_others_move(self, branch: object, is_awaited: bool) -> None:
        """At every other offer a call takes time, as its request did, in which a lock may pass."""
        if is_awaited:
            await super()._let_others_move(branch, is_awaited)
        elif self._branches.are_many and self.is_held_back and self._run.job.saved.holds % 2 == 1:
            await self._run.pause()

    def _may_go(self, branch: object) -> bool:
        """Decide for the first branch in line."""
        tier, call = self._run.turns.tier_of(branch), self._waiting[branch]
        if tier is Tier.RETURNING or self.is_free:
            return True
        if not self.is_replaying:
            return call in self.place.ended or self._has_asked_for_all(call)
        if tier is Tier.ORDERED:
            return self._may_return(call)
        if tier is Tier.UNORDERED:
            return self._have_paused(self._gap_patience)
        if tier is Tier.DELAYED:
            return self._have_stopped()
        return self._has_reached_place(call) and self._may_go(branch)

    def _may_return(self, call: Call) -> bool:
        expected, ended, turns = self._expected, self.place.ended, self._run.turns
        while expected and expected[-1] in self._passed:
            expected.pop()
        if not expected or ended[call] <= ended[expected[-1]]:
            # A failure may cancel the other branches, which had reached their waits before it.
            if self.place.has_failed(call) and not self.place.open_waits <= self._asked:
                return self._have_stopped()
            return self._have_paused(self._pause_before(call))
        if not self._have_stopped():
            return False
        if passed := turns.first_of(Tier.UNORDERED) or turns.first_of(Tier.DELAYED):
            turns.enter(passed, Tier.RETURNING)  # the gap may lie behind it
            return False
        while ended[expected[-1]] < ended[call]:
            expected.pop()
        return True

    def _pause_before(self, call: Call) -> float:
        """Return how long busy branches get before a call returns.

        Slow code decides who wins a semaphore, so no one choice suits all programs. Each
        offer of a held job makes another: none, all they need, what they had, and then
        none and any in turn.
        """
        holds = self._run.job.saved.holds
        if holds < 3:
            choice = holds
        else:
            choice = 0 if holds % 2 else random.Random(f"{holds} {call}").randrange(3)
        if choice < 2:
            return choice * self._gap_patience
        times = [self.place.time_of(each) for each in (self._last_returned, call) if each]
        if len(times) < 2 or not all(times):
            return self._gap_patience
        return min((read_time(times[1]) - read_time(times[0])).total_seconds(), self._gap_patience)

    def _has_reached_place(self, call: Call) -> bool:
        """All calls that wait are the place, or lie behind it. End the replay if that is right."""
        place = self.place
        skipped_waits = place.open_waits - self._asked
        skipped_effects = place.effects - self._asked
        if self._unreached or skipped_waits:
            is_at_rest = self._have_stopped(is_last_chance=True)
        else:
            is_at_rest = (
                self._have_stopped() if skipped_effects else self._have_paused(self._gap_patience)
            )
        if not is_at_rest:
            return False
        waiting = list(self._waiting.values())
        # The wait for a child leaves no trace until it ends, and does nothing.
        new = [each for each in waiting if not place.has_recorded(each) and each.kind != "result"]
        # Nothing was recorded after a failure that is not caught yet, so it may end the others.
        has_failure = self._run.turns.first_of(Tier.FAILED) is not None
        if not self._is_enforced:
            problem = ""
        elif self._unreached and not has_failure:
            problem = self.place.describe_miss(new[0] if new else call)
        elif skipped_waits:
            problem = f"has come back to its place, {place}, but skips {min(skipped_waits)}"
        else:
            problem = self._describe_renaming(new, skipped_effects)
        if problem and not self.timing.lock_holders.issuperset(waiting):
            self._give_up(problem)
            return False
        self._rivals = set()
        if skipped_effects and not (problem or self._unreached or self._has_waited_for_rivals()):
            return False
        self.is_replaying, self._run.job.withheld = False, None
        if not self.is_held_back or not (self._patches.owed or self._rivals):
            self._set_free()
        return True

    def _has_waited_for_rivals(self) -> bool:
        """Give a timer the time that the steps took, or note its calls if that is too long."""
        job = self._run.job
        if not self._is_enforced or job.is_trial:  # a trial runs no winner's step
            return True
        rivals, spared = self.place.find_rivals(self._asked)
        waited = monotonic() - self._moved_at
        self._rivals = rivals if waited < spared else set()
        # Nothing cuts this short: the timeout of `asyncio.wait` looks like rest, and a test with
        # its lower `job.patience` would never end.
        return waited >= min(spared, HeldJob.patience * job.saved.patience_factor)

    def _give_up(self, problem: str) -> None:
        """Hold the job. A probe first finds out whether a thread only waits for a semaphore.

        No schedule decides which thread gets that before its first call. So the calls that wait
        are ended, and the other threads get their saved ones. If those ask for everything, the
        code is right, and the run after the probe need not wait for them.
        """
        run = self._run
        if run.is_awaited() or not self._branches.are_many or not self.trace:
            self.diverge(problem)
        else:
            self._verdict = problem
            run.turns.wake_all()

    def finish(self) -> None:
        """The handler has ended."""
        if self._detours:
            self._detours.warn()
        if self.trace:
            place = self.place
            recorded = frozenset([*place.calls, *place.open_waits, *place.effects])
            self.trace.missed = recorded - self._asked
            self.trace.has_reached_place = self.is_free and not self._verdict
        super().finish()

    def _describe_renaming(self, new: list[Call], skipped: set[Call]) -> str:
        """A branch beside the place may want a finished step under a new name."""
        for call in new:
            last = self._came_after[call]
            for old in sorted(skipped):
                if not (last and self.place.is_before(old, last)):
                    return f"wants {call} and skips {old}; its place is {self.place}"
        return ""

    def _describe_race(self, call: Call) -> str:
        return (
            f"wants {call} and skips {min(self._rivals)}, so a race may have another winner; "
            f"its place is {self.place}"
        )

    def _has_asked_for_all(self, call: Call) -> bool:
        if self._rivals:  # the place may have held a semaphore that they need
            if self._have_stopped(is_last_chance=True):
                self.diverge(self._describe_race(call))
        elif not self._patches.owed:
            self._set_free()
        elif self._have_stopped(is_last_chance=True):
            self.diverge(self._describe_owed_patch(call))
        return self.is_free

    def _set_free(self) -> None:
        self.is_replaying, self.is_free = False, True

    def _has_call_under_way(self) -> bool:
        """A failure that rests is told only after the calls in line, so they cannot wait for it."""
        return len(self._run.calls) > len(self._waiting) + len(self._run.resting)

    def _have_paused(self, seconds: float) -> bool:
        """Report whether no other branch is busy, or they have had so many seconds."""
        run = self._run
        if not seconds or not (self._branches.are_many or run.job.saved.holds):
            return True
        if self._has_call_under_way():
            return False
        waited = monotonic() - self._moved_at
        if not self._is_enforced:
            is_needed = waited < BRANCH_SECONDS and self.owes_status()
            return not (is_needed and self._branches.any_task_is_busy())
        if waited >= seconds >= self._patience:
            self._gap_patience = self._patience / _IMPATIENCE
        return waited >= seconds or not self._branches.any_is_busy()

    def _have_stopped(self, is_last_chance: bool = False) -> bool:
        """Report whether no other branch can come, or none has come for long."""
        run = self._run
        if not self._is_enforced:
            return self._have_paused(BRANCH_SECONDS)
        if self._has_call_under_way():
            return False
        if not self._branches.any_may_move():
            return True
        seconds = self._patience if is_last_chance else self._gap_patience
        if is_last_chance and self._branches.any_task_is_busy():
            seconds = max(seconds, _BUSY_PATIENCE * run.job.patience)
        if monotonic() - self._moved_at < seconds:
            return False
        self._gap_patience = self._patience / _IMPATIENCE
        return True
