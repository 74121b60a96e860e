"""Replays calls in their recorded order, so that a race keeps its winner (the rule keep_races).

1. An ended call returns once all calls that began before its end are requested.
2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
3. At a stall, the run skips the missing calls that are not required. If that does not help, it
   relaxes rule 1 for one group, or admits another item of a loop, or probes, or else diverges.
4. Other timing may give a race another winner. So if an ended call has waited in vain, or a call
   was mistimed or overtaken, the handler runs again with better hints before any call proceeds.
"""

from __future__ import annotations

import asyncio
import bisect
import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from .._clock import monotonic
from .._host import lazy
from .._job import JobCancelled, RetryLater, RunAgain
from .._queues.saved import Saved
from .._values import JSON
from .engine import Engine
from .failures import Failures
from .loops import Loops
from .pace import MARGIN_SECONDS, Pace, Timing, TurnCounter, is_late
from .patches import Patches
from .place import Call, Place
from .run import Run
from .timeline import Span, Timeline
from .turns import Tier

# After one wait in vain, the waits that cannot hold the job are this much shorter.
_IMPATIENCE = 20
# A missing call gets the time that it took at first, up to so many times the patience.
_ELAPSED_PATIENCE_MAX = 10
# A shorter time is not recorded.
_ELAPSED_SECONDS_MIN = 0.005
# No timer fires sooner. On a virtual clock, turns of the event loop take no time at all.
_TIMER_SECONDS_MIN = 0.0001
_RETURNS_MAX = 16
# The patience doubles with each hold, and a job that waits keeps its slot.
_PATIENCE_SECONDS_MAX = 64
_TIMEOUT_SHARE_KEPT = 0.9
# A pool that has shrunk may have a thousand saved calls, so after these its pauses get shorter.
_FULL_PAUSES = 40
# So many calls wait patiently for prompt calls too: a timer can fire just as another call returns.
_PATIENT_STALLS = 4
# After waiting so long in vain, a delivery warns and leaves its races to `Pace`.
_STALLED_SECONDS_MAX = 60
# Threads may stall at other calls each time.
_RERUNS_MAX = 16
_OVERLAP_CURE = (
    "To remove a call that overlapped another, use job.patched(...), or let the job go on with "
    "`mortarmq jobs proceed`. If the code is unchanged, it races a step against code outside "
    "steps: use job.options(timeout=...).step(...) or job.first(...) instead."
)
_NO_PLACE = Place(Saved())


@dataclass
class Hints:
    """What the runs of one delivery pass on."""

    pace: Pace
    #: For each ended call that has waited in vain, the calls that did not come.
    stalled: dict[Call, set[Call]] = field(default_factory=dict)
    stalled_seconds: float = 0
    #: By order, the ended calls that a timer has overtaken, and how many seconds each may wait.
    overtaken: dict[float, float] = field(default_factory=dict)
    #: The calls that a probe has failed. If it succeeds, they replace no saved call.
    probed: set[Call] = field(default_factory=set)
    #: The missing calls that a new one may have replaced. A rerun may get to that one later.
    replaceable: set[Call] = field(default_factory=set)
    #: A loop visits its items in another order, so its calls need no stall to overtake others.
    has_other_order: bool = False
    reruns: int = 0


class Sequencer(Engine):
    """The engine for calls that have recorded when they began."""

    _passed = 0  # no span before this index is missing
    _clock = 0  # the highest order that has returned
    # The clock at the first call without a record, which may be a later call under a new name.
    _first_new_at = math.inf
    _relaxed_until = 0.0  # ended calls up to this order return even if others stay missing
    _pauses = 0
    _returns: tuple[tuple[int, int], ...] = ()  # the latest new ones in branches, with their times
    _awaited_time = 0.0
    _cure = ""
    _has_waited_in_vain = False
    _has_new_pace = False
    _has_admitted = False  # a call has proceeded although others are missing

    def __init__(self, run: Run, patches: Patches, failures: Failures) -> None:
        job = run.job
        super().__init__(run, patches, Place(job.saved) if job.saved.steps else _NO_PLACE)
        self._failures = failures
        self._made: dict[Call, tuple[JSON, list[str]]] = {}  # with the failures raised before each
        self._began = self._moved_at = self._returned_at = monotonic()
        self._resumed = max(self.place.ended.values(), default=0)
        self._turn_counter = TurnCounter()
        self._is_over = self.is_free  # unlike `is_free`, it stays true
        if not self._is_over:
            self._begin_replay()

    def _begin_replay(self) -> None:
        job = self._run.job
        self._timeline = Timeline(job.saved, self.place, job.notes)
        self._missing = self._timeline.by_call.copy()  # neither requested nor skipped
        self._skipped: list[Span] = []
        self._waiting: dict[object, Call] = {}
        # Skipped steps of the current branches. Behind a semaphore, their new name may come late.
        self._suspects: dict[Call, Span] = {}
        self._requested_at: dict[float, float] = {}  # by order
        self._kept: dict[Call, float] = {}  # when each call that had to wait has returned
        self._overtaken: dict[float, float] = {}
        self._admitted: dict[object, Call] = {}  # by branch, until they return
        self._cleared: set[object] = set()  # the branches that are past a call of the probe
        self.hints = Hints(Pace(job))

    async def request(self, call: Call) -> None:
        run, branch = self._run, self._run.branch()
        if run.branches.are_many or self._resumed:  # or else it cannot be in line
            run.turns.leave(branch)
        self._stamp(call, branch)
        if not self._is_over:
            await self._replay(call, branch)
        if order := self.place.ended.get(call):
            self._advance(order)

    def take_next(self, name: str, kind: str, then: str = "") -> bool:
        """Let a saved call return immediately if it is next, overlaps none, and is not the last.

        `then` is a second call of that name, which must follow it directly.
        """
        if self._is_over:
            return False
        spans, missing, overlaps = self._timeline.spans, self._missing, self._timeline.overlaps
        if len(missing) <= 2 or self._verdict or self._suspects or not self._is_enforced:
            return False
        index = self._passed
        first, last = spans[index], spans[index + 1 if then else index]
        if first.call != (name, kind) or last.call != (name, then or kind):
            return False
        if overlaps and (first.call in overlaps or last.call in overlaps):
            return False
        if last.order >= self.place.first_order or self.hints.pace.durations or self._has_admitted:
            return False
        if self._may_race and self._delay():
            return False
        self._passed += 2 if then else 1
        missing.pop(first.call, None)
        self._strike(last.call)
        self._advance(int(last.order))
        return True

    def _strike(self, call: Call) -> Span | None:
        """Take a call off the missing ones."""
        span, spans, index = self._missing.pop(call, None), self._timeline.spans, self._passed
        while index < len(spans) and spans[index].call not in self._missing:
            index += 1
        self._passed = index
        return span

    def _missing_before(self, order: float = math.inf) -> list[Span]:
        """Return the missing calls that began before an order, the earliest first."""
        spans = self._timeline.spans
        end = len(spans) if order == math.inf else bisect.bisect_left(spans, (order,))
        return [span for span in spans[self._passed : end] if span.call in self._missing]

    def needs_order(self, call: Call) -> bool:
        return self.place.ended.get(call) == 0

    async def hand_over(self, branch: object) -> None:
        if self._has_admitted:  # the calls that wait in the replay may wait for this one
            self._run.turns.promote(branch, Tier.LIVE, Tier.UNRECORDED)
            self._admitted.pop(branch, None)
        if self._run.branches.are_many or self._run.job.is_trial:
            await super().hand_over(branch)
        if order := self._run.orders.pop(branch, 0):
            self._advance(order)

    def _advance(self, order: int) -> None:
        self._clock = max(self._clock, order)
        self._moved_at = self._returned_at = monotonic()
        self._turn_counter.has_run_out = False
        if self._run.branches.are_many and order > self._resumed:
            latest = order, int((self._returned_at - self._began) * 1000)
            self._returns = (*self._returns[1 - _RETURNS_MAX :], latest)
        if self._run.branches.are_many or not self._is_over:
            self._turn_counter.start()

    @property
    def _may_race(self) -> bool:
        """Even one branch can race, within `asyncio.timeout`."""
        return self._run.branches.are_many or asyncio._get_running_loop() is not None

    def _delay(self) -> float:
        """Return the seconds since the last return, or 0 if a call would now be prompt."""
        delay = monotonic() - self._returned_at
        return 0 if delay < MARGIN_SECONDS or self._turn_counter.turns_left else delay

    def _stamp(self, call: Call, branch: object) -> None:
        """Note the moment of a call. It may follow a part of its operation that has just ended."""
        run, now, raised = self._run, monotonic(), list(self._failures.unsaved)
        after = max(self._clock, run.orders.pop(branch, 0), self._failures.last_catch)
        facts: JSON = {"after": after}
        if branch != run.branches.root or len(run.calls) > 1:
            facts["parallel"] = True
        if now - self._began >= _ELAPSED_SECONDS_MIN:
            facts["elapsed_ms"] = int((now - self._began) * 1000)
        if now - self._returned_at >= _ELAPSED_SECONDS_MIN:
            facts["delay_ms"] = int((now - self._returned_at) * 1000)
        if self._turn_counter.has_run_out and now - self._returned_at >= _TIMER_SECONDS_MIN:
            facts["late"] = True  # also if some other branch's call has only just returned
        if self._returns and ("late" in facts or now - self._returned_at >= MARGIN_SECONDS):
            facts["returns_ms"] = self._returns  # no other call may have followed them
        if self._resumed:
            facts["resumed"] = self._resumed
        self._made[call] = facts, raised

    def facts_of(self, call: Call) -> JSON:
        facts, raised = self._made[call]
        if not raised:
            return facts
        # A failure gets its order only when it is caught.
        catches = (self._failures.catch_orders.get(name, 0) for name in raised)
        return facts | {"after": max([facts["after"], *catches])}

    async def _replay(self, call: Call, branch: object) -> None:
        run, place = self._run, self.place
        if self._verdict and branch == run.branches.root:
            # It has swallowed the probe's failure, so its calls prove nothing.
            raise JobCancelled("the run has diverged")
        if self._has_admitted:
            self._admitted.pop(branch, None)  # it may have raised
            self.is_replaying, self.is_free = bool(self._missing), False
        self._note_request(call, is_root=branch == run.branches.root)
        await self._wait_for_turn(call, branch)
        if place.ended.get(call):
            run.turns.enter(branch, Tier.RETURNING)
            if place.has_failed(call):  # it may cancel their branches
                self._suspects.clear()
            # The code after the last ended call is new, so the replay ends before that returns.
            if not (self._missing or self._verdict or run.turns.first_of(Tier.ORDERED)):
                self._rerun_if_due()
                self.is_replaying, run.job.withheld = False, None
                if not (self._patches.owed or self._suspects):
                    self._set_free()
        elif self._verdict:
            self.hints.probed.add(call)
            # Any other error would make a task group cancel the branches that are to go on.
            is_side_task = run.is_awaited() and branch != run.branches.root
            raise (asyncio.CancelledError if is_side_task else JobCancelled)("it is a probe")
        else:
            self._rerun_if_due()
            if not self._is_over and self._is_blocked():
                self._admit(call, branch)
            else:
                self._set_free()
            run.turns.leave(branch)

    def _admit(self, call: Call, branch: object) -> None:
        """Let a call and the code after it run. The missing calls stay required."""
        if call in self.hints.probed and self._run.branches.is_one_branch(branch):
            self._cleared.add(branch)
        self._admitted[branch] = call
        self._has_admitted = self.is_free = True
        self.is_replaying, self._run.job.withheld = False, None

    @property
    def owes_calls(self) -> bool:
        return self._has_admitted and not self._is_over

    def _note_request(self, call: Call, is_root: bool) -> None:
        self._moved_at = monotonic()
        self._unreached.discard(call)
        self._suspects.pop(call, None)
        if is_root:  # the branches have joined
            self._suspects.clear()
        if span := self._strike(call):
            if self._may_race and self._is_enforced and span.is_timed and not self._verdict:
                self._check_timing(span)
            self._requested_at[span.order] = self._moved_at
        # The wait for a child leaves no trace until it ends, and does nothing.
        elif not self.place.has_recorded(call) and call.kind != "result":
            self._first_new_at = min(self._first_new_at, self._clock)

    def _check_timing(self, span: Span) -> None:
        hints, delay = self.hints, self._delay()
        # One branch alone follows another return only if calls were removed or reordered.
        clock = self._clock if self._run.branches.are_many else span.after
        if not self._relaxed_until:  # a query before a step may simply be quicker today
            clock = max(clock, span.after)
        is_disturbed = self._has_new_pace or self._has_admitted or hints.stalled or hints.overtaken
        is_undisturbed = self._clock == span.after and not is_disturbed
        is_prompt = not delay and "late" not in self._made[span.call][0]
        timing = Timing(clock, delay, is_prompt, is_undisturbed)
        if hints.pace.check(span, self._timeline.spans, timing):
            self._has_new_pace = True
        # A run that has waited in vain is repeated anyway, and then keeps other calls waiting.
        if not (is_prompt or self._has_waited_in_vain) and (hints.stalled or not is_late(span)):
            self._find_overtaken(span)

    def _find_overtaken(self, span: Span) -> None:
        """A call that once followed a return may follow a timer now, if that return has waited."""
        hints, timeline, now = self.hints, self._timeline, monotonic()
        for kept, returned_at in self._kept.copy().items():
            order = self.place.ended[kept]
            is_cause = order <= span.after if hints.stalled else order == span.after > self._clock
            if is_cause and order in self._requested_at and order not in hints.overtaken:
                took, gap = hints.pace.times_of(timeline.by_call[kept], span, timeline.spans)
                waited = min(returned_at, now) - self._requested_at[order]
                if waited > took + MARGIN_SECONDS and now - returned_at < max(gap, MARGIN_SECONDS):
                    self._overtaken[order] = took

    def _rerun_if_due(self) -> None:
        hints = self.hints
        if self._is_over or not self._is_enforced:
            return
        if self._has_waited_in_vain and hints.reruns < _RERUNS_MAX:
            hints.reruns += 1
        elif not self._has_new_pace:
            if not self._overtaken:
                if self._has_waited_in_vain:
                    hints.pace.warn(next(reversed(hints.stalled)))
                return
            hints.overtaken |= self._overtaken  # to return out of order is the last resort
        raise self._rerun()

    def _rerun(self) -> BaseException:
        run, why = self._run, "the replay begins again"
        if not self._has_admitted:
            return run.stop(RunAgain(why))
        if self._clock > self._resumed or run.working:
            # Only a new delivery fetches what this run has saved.
            return run.stop(RetryLater(0, why, count_attempt=False))
        return self.diverge(*self._explain(next(reversed(self._made))))  # it would end the same way

    async def _wait_for_turn(self, call: Call, branch: object) -> None:
        run = self._run
        self._waiting[branch] = call
        try:
            if order := self.place.ended.get(call):
                await self._wait_to_return(call, order, branch)
            else:
                run.turns.enter(branch, Tier.FAILED if self.place.has_failed(call) else Tier.NEW)
                await self._until_first(branch, self._may_proceed)
            run.raise_if_ended()
            run.job.raise_if_cancelled()
        except (JobCancelled, asyncio.CancelledError):
            # The wait for other branches must not cost the job an attempt.
            if run.job.cancel_reason == "timeout" and self.is_held_back:
                self.diverge(*self._explain(call))
            raise
        finally:
            del self._waiting[branch]

    async def _wait_to_return(self, call: Call, order: int, branch: object) -> None:
        hints, turns, began = self.hints, self._run.turns, monotonic()
        paced = hints.pace.durations.get(order, 0)  # it may have grown since it was overtaken
        deadline = began + max(hints.overtaken.get(order, math.inf), paced)
        self._kept[call] = math.inf
        turns.enter(branch, Tier.ORDERED, order)
        try:
            await self._until_first(branch, self._may_return, deadline)
            if order in hints.overtaken:
                turns.enter(branch, Tier.ORDERED, 0)
                await self._until_first(branch, lambda _: True)
                if self._timers_among(self._awaited_by(call, self._missing_before(order))):
                    hints.pace.warn(call)  # only its recorded duration keeps it behind them
        finally:  # a timer may have cancelled it
            self._kept[call] = monotonic()
            if monotonic() - began < MARGIN_SECONDS:
                del self._kept[call]

    def _seconds_to_look(self) -> float:
        usual, left = super()._seconds_to_look(), self._awaited_time - monotonic()
        return min(left, usual) if left > 0 else usual

    def _has_come(self, time: float) -> bool:
        """The waits of a replay have their own limits, and must not use up the task's timeout."""
        job, self._awaited_time = self._run.job, time
        if job.timeout and job.timeout.left() < _TIMEOUT_SHARE_KEPT * job.timeout.seconds:
            job.renew_timeout()
        return round(time - monotonic(), 4) <= 0

    def _may_return(self, branch: object) -> bool:
        call = self._waiting[branch]
        order = self.place.ended[call]
        if self._is_over:
            return True
        duration = self.hints.pace.durations.get(order)
        if duration and not self._has_come(self._requested_at.get(order, -math.inf) + duration):
            return False
        missing = self._missing_before(order)
        if not missing:
            return True
        if self.hints.has_other_order and not self._not_other_items([call], missing):
            return True
        # A failure waits even in a relaxed group, because a task group cancels the other branches.
        is_relaxed = order <= self._relaxed_until and not self.place.has_failed(call)
        if not self._has_waited(call, missing, is_relaxed):
            return False
        self._pauses += is_relaxed
        return is_relaxed or self._on_stall(call, missing)

    def _awaited_by(self, call: Call, missing: list[Span]) -> list[Span]:
        """A call waits for another one in vain only once in a delivery."""
        absent = self.hints.stalled.get(call, ())
        return [span for span in missing if span.call not in absent]

    def _has_waited(self, call: Call, missing: list[Span], is_relaxed: bool) -> bool:
        """Report whether an ended call has waited long enough, in this run or an earlier one."""
        hints, awaited = self.hints, self._awaited_by(call, missing)
        if not awaited:
            return True
        # Even out of order, it waits for the timers that may have beaten it.
        timers = self._timers_among(awaited)
        is_early = len(hints.stalled) < _PATIENT_STALLS and call in self._timeline.overlaps
        is_patient = hints.stalled_seconds < _STALLED_SECONDS_MAX if timers else is_early
        if is_patient or self.place.has_failed(call):
            patience = self._patience(awaited, is_last_chance=True, timer=_latest_of(timers))
        elif is_relaxed:
            patience = MARGIN_SECONDS * _FULL_PAUSES / max(self._pauses, _FULL_PAUSES)
        else:
            patience = self._patience(awaited, is_last_chance=False)
        if not self._has_stalled(missing, patience):
            return False
        if timers and not (is_patient and patience > _latest_of(timers)):
            hints.pace.warn(timers[0].call)
        hints.stalled.setdefault(call, set()).update(span.call for span in awaited)
        hints.stalled_seconds += patience
        self._has_waited_in_vain |= self._run.branches.are_many
        return True

    def _on_stall(self, call: Call, missing: list[Span]) -> bool:
        """Report whether an ended call returns although earlier calls are missing."""
        if not any(map(self._is_required, missing)):
            parallel = (span for span in missing if "parallel" in span.facts)
            self._suspects |= {s.call: s for s in parallel if s.call in self.place.effects}
            self._skip(missing)
            return True
        if _latest_of(self._timers_among(missing)) > self._longest_elapsed():
            # Both outcomes of a race may make the same calls, so nothing would show another winner.
            self.diverge(*self._explain(call))  # the next offer waits twice as long
            return False
        self._relax(call)
        if self.place.has_failed(call):
            # It may cancel their branches, which wait for its semaphore or are at another item.
            kept = self.hints.replaceable
            if self._first_new_at < math.inf:
                others = self._not_other_items(list(self._waiting.values()), missing)
                kept.update(span.call for span in others)
            self._skip([s for s in missing if not (s.call in kept or s.call in self.place.calls)])
        return True

    def _relax(self, call: Call) -> None:
        """Its branches may take a semaphore in another order, or their pool may have shrunk."""
        self._relaxed_until = self._timeline.end_of_group(self.place.ended[call])

    def _skip(self, spans: list[Span]) -> None:
        for span in spans:
            self._strike(span.call)
        self._skipped += spans

    def _is_required(self, span: Span) -> bool:
        may_be_renamed = span.order > self._first_new_at and span.call in self.place.effects
        return self._is_enforced and (may_be_renamed or self._timeline.is_required(span))

    def _required(self) -> list[Span]:
        suspects = list(self._suspects.values()) if self._first_new_at < math.inf else []
        return [*filter(self._is_required, self._missing_before()), *suspects]

    def _is_blocked(self) -> bool:
        return self._is_enforced and bool(self._patches.owed or self._required())

    @lazy
    def _loops(self) -> Loops:
        return Loops(self._run.job, [span.call for span in self._timeline.spans])

    def _not_other_items(self, calls: Iterable[Call], spans: list[Span]) -> list[Span]:
        """Return the spans that are not just other items of the loops of these calls."""
        made, covered = list(self._made), set[Call]()
        absent = [
            *self._missing.copy(),
            *(s.call for s in self._skipped if s.call not in self._made),
        ]
        # The calls of `take_next` leave no trace, and come in their recorded order.
        known = {*made, *absent}
        requested = [s.call for s in self._timeline.spans if s.call not in known] + made
        for call in calls:
            covered |= self._loops.other_items(call, absent, requested)
        return [span for span in spans if span.call not in covered]

    def _lacks_only_items(self, calls: Iterable[Call]) -> bool:
        required, calls = self._required(), [*calls, *self._admitted.copy().values()]
        return not (self._patches.owed or (required and self._not_other_items(calls, required)))

    def _may_proceed(self, branch: object) -> bool:
        hints, missing, waiting = self.hints, self._missing_before(), list(self._waiting.values())
        if self._is_over or not (missing or self._is_blocked()):
            return True
        is_cleared = all(
            c in hints.probed or b in self._cleared for b, c in self._waiting.copy().items()
        )
        if hints.has_other_order and self._is_blocked() and self._lacks_only_items(waiting):
            return True
        patience = MARGIN_SECONDS if is_cleared else self._patience(missing, is_last_chance=True)
        if not self._has_stalled(missing, patience):
            return False
        if not self._is_blocked():
            self._skip(missing)
            return True
        return is_cleared or self._on_blocked(self._waiting[branch])

    def _patience(self, missing: list[Span], is_last_chance: bool, timer: float = 0) -> float:
        """Return how long to wait for the missing calls after the last move of any branch."""
        patience = min(self._run.job.offer_patience, _PATIENCE_SECONDS_MAX)
        if (self._relaxed_until or self._skipped or self.hints.probed) and not is_last_chance:
            patience /= _IMPATIENCE
        longest = self._longest_elapsed()
        due = self._began + min(_latest_of(missing), longest)
        return patience + max(due - self._moved_at, min(timer, longest), 0)

    def _has_stalled(self, missing: list[Span], patience: float) -> bool:
        run = self._run
        if len(run.calls) > len(self._waiting) + len(run.resting):
            return False  # a branch is reading the results of children, or was admitted
        has_branches = run.branches.are_many or any("parallel" in span.facts for span in missing)
        if not (has_branches or run.job.saved.holds):
            return True  # only the branch that waits here has ever made those calls
        return self._has_come(self._moved_at + patience)

    def _longest_elapsed(self) -> float:
        return _ELAPSED_PATIENCE_MAX * self._run.job.offer_patience

    def _on_blocked(self, call: Call) -> bool:
        """Only calls that would record something wait. Report whether they are admitted."""
        run, hints, required = self._run, self.hints, self._required()
        self._rerun_if_due()
        if self._lacks_only_items(list(self._waiting.values())):
            hints.has_other_order = True
            return True
        if self._has_admitted and run.branches.are_many and self._clock > self._resumed:
            raise self._rerun()  # a probe needs what this run has saved
        # Unchanged code cannot be past a call that the handler has made alone.
        are_parallel = bool(required) and all("parallel" in span.facts for span in required)
        if hints.probed:
            self.diverge(*self._explain(call))
        elif are_parallel and hints.pace.restore(required[0], self._timeline.spans):
            raise self._rerun()  # with their old timing, branches take a semaphore in the old order
        elif are_parallel or list(self._waiting) != [run.branches.root]:
            self._probe(call)  # the waiting calls may hold a semaphore
        else:
            self.diverge(*self._explain(call))
        return False

    def _probe(self, call: Call) -> None:
        """Fail the waiting calls. If the code then requests all required ones, it runs again."""
        run = self._run
        self._verdict, self._cure = self._explain(call)
        self._moved_at = monotonic()
        run.turns.wake_all()
        run.limit_handler(run.job.offer_patience)

    async def on_handler_end(self) -> None:
        """Conclude a probe. A `gather` that has raised leaves its other branches running."""
        run = self._run
        while self._verdict and not (run.end or run.job.cancelled):
            missing = self._required()
            if self._lacks_only_items(list(self.hints.probed)):
                self._rerun()
            elif self._has_stalled(missing, self._patience([], is_last_chance=True)):
                break
            else:
                await run.pause()
        self.finish()

    def finish(self) -> None:
        if self._verdict:
            self.diverge(self._verdict, self._cure)

    def _set_free(self) -> None:
        # The note keeps later runs from waiting for a call, and new calls from overlapping it.
        for span in self._skipped:
            if span.call not in self._made:
                self._run.job.notes.add(f"skipped:{span.call.key}", True)
        self._is_over = self.is_free = True
        self.is_replaying, self._run.job.withheld = False, None

    def _explain(self, call: Call) -> tuple[str, str]:
        """Return why a call cannot go on, and the cure if that is not the usual one."""
        place = self.place
        call = next((c for c in list(self._waiting.values()) if not place.has_recorded(c)), call)
        span = next(iter(self._required()), None)
        if not span and self._patches.owed:
            return self._describe_owed_patch(call), ""
        problem = place.describe_miss(call)
        if span and not self._unreached:
            problem = f"wants {call} and skips {span.call}; its place is {place}"
        if span and (other := self._timeline.overlaps.get(span.call)):
            return f"{problem}; {span.call} overlapped {other}", _OVERLAP_CURE
        return problem, ""

    def _timers_among(self, spans: list[Span]) -> list[Span]:
        """Return the calls that may follow a timer which has won a race."""
        return [s for s in spans if is_late(s) and s.call in self._timeline.overlaps]


def _latest_of(spans: list[Span]) -> float:
    """Return the most seconds that a run took to make one of these calls."""
    return max((span.elapsed for span in spans), default=0)
