"""Replays calls in their recorded order, so that a race keeps its winner (the rule keep_races).

1. An ended call returns once all calls that began before its end are requested.
2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
3. At a stall, the run skips the missing calls that are not required. If that does not help, it
   relaxes rule 1 for one group, or admits another item of a loop, or probes, or else diverges.
4. While a call waits, a timer may fire that it had beaten. So after a wait in vain, or if a call
   was overtaken, the handler runs again without that wait before any call proceeds.

docs/design/deploys.md explains these terms.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from dataclasses import dataclass, field

from .._clock import monotonic
from .._host import lazy
from .._job import JobCancelled, RetryLater, RunAgain
from .._queues.saved import Saved
from .._values import JSON
from .engine import Engine
from .failures import Failures
from .loops import Loops
from .patches import Patches
from .place import Call, Place
from .run import Run
from .stamps import Stamps
from .timeline import Span, Timeline, seconds_to_reach
from .turns import Tier

# The patience doubles with each hold, and a job that waits keeps its slot.
_PATIENCE_SECONDS_MAX = 64
# A missing call also gets the time that it took at first, up to so many times the patience.
_ELAPSED_PATIENCE_MAX = 10
# Once a delivery has waited so long in vain, rivals get no more time than other calls.
_STALLED_SECONDS_MAX = 60
# Threads may stall at other calls in each run.
_RERUNS_MAX = 16
_TIMEOUT_SHARE_KEPT = 0.9
_RACE_CURE = (
    "If it races a step against code outside steps, use job.options(timeout=...).step(...) or "
    "job.first(...) instead."
)
_OVERLAP_CURE = (
    "To remove a call that overlapped another, use job.patched(...), or let the job go on with "
    f"`mortarmq jobs proceed`. Unchanged code can diverge too. {_RACE_CURE}"
)
_NO_PLACE = Place(Saved())


@dataclass
class Hints:
    """What the runs of one delivery pass on."""

    #: For each call that has waited in vain, the calls that did not come.
    stalled: dict[Call, set[Call]] = field(default_factory=dict)
    stalled_seconds: float = 0
    #: For a call that has followed a timer, the calls that it should follow. They do not wait.
    overtaken: dict[Call, set[Call]] = field(default_factory=dict)
    #: That has not helped: slow code had merely ended just after an unrelated return.
    has_false_alarms: bool = False
    #: The ended calls that return as if they had this higher order.
    postponed: dict[Call, float] = field(default_factory=dict)
    #: The calls that a probe has failed. If it succeeds, they replace no saved call.
    probed: set[Call] = field(default_factory=set)
    #: The missing calls that a new one may have replaced. A rerun may get to that one later.
    replaceable: set[Call] = field(default_factory=set)
    #: A loop visits its items in another order, so its calls need no stall to overtake others.
    has_other_order: bool = False
    reruns: int = 0


class Sequencer(Engine):
    """The engine for calls that have recorded when they began."""

    _usual_cure = f"{Engine._usual_cure} {_RACE_CURE}"  # noqa: SLF001
    # The clock at the first call without a record, which may be a later call under a new name.
    _first_new_at = math.inf
    _relaxed_until = 0.0  # ended calls up to this order return even if others stay missing
    _has_waited_in_vain = False
    _has_admitted = False  # a call has proceeded although others are missing
    _warning = ""  # it is logged only if this run proceeds

    def __init__(self, run: Run, patches: Patches, failures: Failures) -> None:
        job = run.job
        super().__init__(run, patches, Place(job.saved) if job.saved.steps else _NO_PLACE)
        self._stamps = Stamps(failures)
        self._is_over = self.is_free  # unlike `is_free`, it stays true
        if self._is_over:
            return
        self.hints = Hints()
        self._timeline = Timeline(job.saved, self.place, job.notes)
        self._moved_at = monotonic()  # the last request or return
        self._waiting: dict[object, Call] = {}  # by branch
        self._unreturned: set[Call] = set()  # those, and the calls that were cancelled in line
        self._last_returned: dict[object, Call] = {}  # by branch
        self._admitted: dict[object, Call] = {}  # by branch, until they return
        self._cleared: set[object] = set()  # the branches that are past a call of the probe
        # Skipped steps of the current branches. Behind a semaphore, their new name may come late.
        self._suspects: dict[Call, Span] = {}
        self._overtaken: dict[Call, set[Call]] = {}  # for the hints of the next run

    async def request(self, call: Call) -> None:
        run, branch = self._run, self._run.branch()
        run.turns.leave(branch)
        is_parallel = branch != run.branches.root or len(run.calls) > 1
        self._stamps.stamp(call, run.orders.pop(branch, 0), is_parallel)
        if not self._is_over:
            self._note_request(call, branch)
            await self._wait_for_turn(call, branch)
            if self.place.ended.get(call):
                self._return(call, branch)
            else:
                self._proceed(call, branch)
        if order := self.place.ended.get(call):
            self._advance(order)
            run.orders[branch] = order  # it may have to read a child's result before it returns

    def take_next(self, name: str, kind: str, then: str = "") -> bool:
        """Let a saved call return immediately if it is next, overlaps none, and is not the last.

        `then` is a second call of that name, which must follow it directly.
        """
        if self._is_over or self._verdict or self._has_admitted or not self._is_enforced:
            return False
        timeline = self._timeline
        if len(timeline.missing) <= 2 or self._suspects or self._unreturned or self.hints.postponed:
            return False
        first, last = timeline.spans[timeline.next], timeline.spans[timeline.next + bool(then)]
        is_next = first.call == (name, kind) and last.call == (name, then or kind)
        has_overlap = first.call in timeline.overlaps or last.call in timeline.overlaps
        if not is_next or has_overlap or last.order >= self.place.first_order:
            return False
        timeline.missing.pop(first.call, None)
        timeline.strike(last.call)
        self._last_returned[self._run.branches.root] = last.call
        self._advance(int(last.order))
        return True

    def needs_order(self, call: Call) -> bool:
        return self.place.ended.get(call) == 0

    def facts_of(self, call: Call) -> JSON:
        return self._stamps.facts_of(call)

    @property
    def owes_calls(self) -> bool:
        return self._has_admitted and not self._is_over

    def hold_others(self) -> None:
        super().hold_others()
        if not self._stamps.is_late():  # this request is no slow code, so it counts as a return
            self._run.orders.setdefault(self._run.branch(), 0)

    async def hand_over(self, branch: object) -> None:
        run = self._run
        if self._has_admitted:  # the calls that wait in the replay may wait for this one
            run.turns.promote(branch, Tier.LIVE, Tier.UNRECORDED)
            self._admitted.pop(branch, None)
        if run.branches.are_many or run.job.is_trial:
            await super().hand_over(branch)
        if branch in run.orders:
            self._advance(run.orders.pop(branch))

    def _advance(self, order: int) -> None:
        self._stamps.advance(order, self._run.branches.are_many)
        if not self._is_over:
            self._moved_at = monotonic()

    # The way of one call through a replay.

    def _note_request(self, call: Call, branch: object) -> None:
        if branch == self._run.branches.root:
            if self._verdict:  # it has swallowed the probe's failure, so its calls prove nothing
                raise JobCancelled("the run has diverged")
            self._suspects.clear()  # the branches have joined
        if self._has_admitted:
            self._admitted.pop(branch, None)  # it may have raised
            self.is_replaying, self.is_free = bool(self._timeline.missing), False
        self._moved_at = monotonic()
        self._unreached.discard(call)
        self._suspects.pop(call, None)
        # A thread must be in line before it stops being missing, or a later call could pass it.
        self._waiting[branch] = call
        self._unreturned.add(call)
        if self.place.ended.get(call):
            self._run.turns.enter(branch, Tier.ORDERED, self._order_of(call))
        else:
            self._run.turns.enter(branch, Tier.FAILED if self.place.has_failed(call) else Tier.NEW)
        if span := self._timeline.strike(call):
            self._find_overtaken(span)
        # The wait for a child leaves no trace until it ends, and does nothing.
        elif not self.place.has_recorded(call) and call.kind != "result":
            self._first_new_at = min(self._first_new_at, self._stamps.clock)

    def _order_of(self, call: Call) -> float:
        """Return the position of an ended call in the line."""
        if any(call in calls for calls in self.hints.overtaken.values()):
            return -1 / self.place.ended[call]  # before all others, and in their own order
        return self.hints.postponed.get(call, self.place.ended[call])

    async def _wait_for_turn(self, call: Call, branch: object) -> None:
        run = self._run
        may_go = self._may_return if self.place.ended.get(call) else self._may_proceed
        try:
            await self._until_first(branch, may_go)
            run.raise_if_ended()
            run.job.raise_if_cancelled()
        except (JobCancelled, asyncio.CancelledError):
            # The wait for other branches must not cost the job an attempt.
            if run.job.cancel_reason == "timeout" and self.is_held_back:
                self.diverge(*self._explain(call))
            raise
        finally:
            del self._waiting[branch]
        self._unreturned.discard(call)

    def _may_return(self, branch: object) -> bool:
        call = self._waiting[branch]
        missing = self._timeline.missing_before(self._order_of(call))
        if self._run.turns.first() != branch:  # a thread has only just made an earlier call
            return False
        if self._is_over or not missing:
            return True
        if self.hints.has_other_order and not self._not_other_items([call], missing):
            return True
        return self._has_waited(call, missing) and self._on_stall(call, missing)

    def _may_proceed(self, branch: object) -> bool:
        hints, missing, waiting = self.hints, self._timeline.missing_before(), self._waiting.copy()
        if self._is_over or not (missing or self._is_blocked()):
            return self._run.turns.first() == branch
        if self._is_blocked():
            if hints.has_other_order and self._lacks_only_items(list(waiting.values())):
                return True
            if all(call in hints.probed or each in self._cleared for each, call in waiting.items()):
                return self._has_waited(waiting[branch], missing)
        if not self._has_stalled(missing, self._patience()):
            return False
        if self._is_blocked():
            return self._on_blocked(branch)
        self._timeline.skip(missing)
        return True

    def _return(self, call: Call, branch: object) -> None:
        turns = self._run.turns
        turns.enter(branch, Tier.RETURNING)
        self._last_returned[branch] = call
        self._note_rivals(call, self.place.ended[call])
        if self.place.has_failed(call):  # it may cancel their branches
            self._suspects.clear()
        # The code after the last ended call is new, so the replay ends before that call returns.
        if not (self._timeline.missing or self._verdict or turns.first_of(Tier.ORDERED)):
            self._stop_replaying(is_over=not (self._patches.owed or self._suspects))

    def _proceed(self, call: Call, branch: object) -> None:
        run = self._run
        if self._verdict:
            self.hints.probed.add(call)
            # Any other error would make a task group cancel the branches that are to go on.
            is_side_task = run.is_awaited() and branch != run.branches.root
            raise (asyncio.CancelledError if is_side_task else JobCancelled)("it is a probe")
        self._note_rivals(call, math.inf)
        self._stop_replaying(is_over=not self._is_blocked())
        if not self._is_over:  # the call is admitted, and the missing ones stay required
            if call in self.hints.probed and run.branches.is_one_branch(branch):
                self._cleared.add(branch)
            self._admitted[branch] = call
            self._has_admitted = self.is_free = True
        run.turns.leave(branch)

    def _stop_replaying(self, is_over: bool) -> None:
        job = self._run.job
        self._rerun_if_disturbed()
        self.is_replaying, job.withheld = False, None
        if self._warning:
            cure = "move slow code into a step, and use a step's timeout in place of a race"
            job.strictness.warn("the order of a replay", self._warning, cure)
        if is_over:
            # The note keeps later runs from waiting for a call, and new calls from overlapping it.
            for call in self._timeline.skipped:
                if call not in self._stamps.made:
                    job.notes.add(f"skipped:{call.key}", True)
            self._is_over = self.is_free = True

    # How long to wait for missing calls.

    def _has_waited(self, call: Call, missing: list[Span]) -> bool:
        """Report whether a call has waited in vain for all of these, now or in an earlier run."""
        hints = self.hints
        awaited = [span for span in missing if span.call not in hints.stalled.get(call, ())]
        if not awaited:
            return True
        seconds, rivals = self._patience(), self._timeline.rivals_among(awaited)
        if rivals and hints.stalled_seconds < _STALLED_SECONDS_MAX:
            seconds += self._time_for(rivals)  # their timer may only just have begun
        elif not self.place.has_failed(call):  # a failure may cancel the missing calls
            # In a pool that has shrunk, a thousand calls may stall. They take 7.5 s together.
            seconds /= len(hints.stalled) + 1
        if not self._has_stalled(awaited, seconds):
            return False
        hints.stalled.setdefault(call, set()).update(span.call for span in awaited)
        hints.stalled_seconds += seconds
        if self._run.branches.are_many and self.place.ended.get(call):
            self._has_waited_in_vain = True
        return True

    def _has_stalled(self, missing: list[Span], seconds: float) -> bool:
        """Report whether the missing calls are due, and no branch has moved for so long since."""
        run, job = self._run, self._run.job
        if len(run.calls) > len(self._waiting) + len(run.resting):
            return False  # a branch is reading the results of children, or was admitted
        has_branches = run.branches.are_many or any("parallel" in span.facts for span in missing)
        if not (has_branches or job.saved.holds):
            return True  # only the branch that waits here has ever made those calls
        # The waits of a replay have their own limits, and must not use up the task's timeout.
        if job.timeout and job.timeout.left() < _TIMEOUT_SHARE_KEPT * job.timeout.seconds:
            job.renew_timeout()
        due = self._stamps.began + self._time_for(missing)
        if monotonic() < max(due, self._moved_at) + seconds:
            return False
        # This thread may have been preempted since it listed them.
        return self._unreturned.isdisjoint(span.call for span in missing)

    def _patience(self) -> float:
        return min(self._run.job.offer_patience, _PATIENCE_SECONDS_MAX)

    def _time_for(self, spans: list[Span]) -> float:
        return min(seconds_to_reach(spans), _ELAPSED_PATIENCE_MAX * self._run.job.offer_patience)

    # What to do if they do not come.

    def _on_stall(self, call: Call, missing: list[Span]) -> bool:
        """Report whether an ended call returns although earlier calls are missing."""
        place, timeline = self.place, self._timeline
        if place.ended[call] <= self._relaxed_until and not place.has_failed(call):
            return True
        if not any(map(self._is_required, missing)):
            parallel = (span for span in missing if "parallel" in span.facts)
            self._suspects |= {span.call: span for span in parallel if span.call in place.effects}
            timeline.skip(missing)
            return True
        rivals = timeline.rivals_among(missing)
        if self._time_for(rivals) < seconds_to_reach(rivals):
            # Both outcomes of a race may make the same calls, so nothing would show another winner.
            self.diverge(*self._explain(call))  # the next offer waits twice as long
            return False
        self._relax(call, missing)
        return True

    def _relax(self, call: Call, missing: list[Span]) -> None:
        """Its branches may take a semaphore in another order, or their pool may have shrunk."""
        self._relaxed_until = self._timeline.end_of_group(self.place.ended[call])
        if self.place.has_failed(call):
            # It may cancel the branches of the missing calls, which then never come.
            if self._first_new_at < math.inf:
                others = self._not_other_items(list(self._waiting.values()), missing)
                self.hints.replaceable.update(span.call for span in others)
            kept = self.hints.replaceable.union(self.place.calls)
            self._note_rivals(call, self.place.ended[call])
            self._timeline.skip([span for span in missing if span.call not in kept])

    def _on_blocked(self, branch: object) -> bool:
        """Only calls that would record something wait. Report whether they are admitted."""
        run, hints, required = self._run, self.hints, self._required()
        self._rerun_if_disturbed()
        if self._lacks_only_items(list(self._waiting.values())):
            hints.has_other_order = True
            return True
        if self._has_admitted and run.branches.are_many and self._has_saved():
            raise self._rerun()  # a probe needs what this run has saved
        # Unchanged code cannot be past a call that the handler has made alone.
        are_parallel = bool(required) and all("parallel" in span.facts for span in required)
        if are_parallel and not hints.probed and self._postpone(required[0]):
            raise self._rerun()
        if not hints.probed and (are_parallel or list(self._waiting) != [run.branches.root]):
            self._probe(self._waiting[branch])  # the waiting calls may hold a semaphore
        else:
            self.diverge(*self._explain(self._waiting[branch]))
        return False

    def _postpone(self, missing: Span) -> bool:
        """Let the next run make a missing call before the waiting branches take its semaphore.

        A probe cannot free a branch from the owner of its task group, whose failure cancels it.
        """
        if self.hints.postponed or self._has_admitted or not self._run.is_awaited():
            return False
        for call in map(self._last_returned.get, list(self._waiting)):
            if call and self.place.ended[call] <= missing.after:
                self.hints.postponed[call] = missing.after + 0.5
        return bool(self.hints.postponed)

    def _probe(self, call: Call) -> None:
        """Fail the waiting calls. If the code then requests all required ones, it runs again."""
        self._verdict, self._cure = self._explain(call)
        self._moved_at = monotonic()
        self._run.turns.wake_all()
        self._run.limit_handler(self._run.job.offer_patience)

    async def on_handler_end(self) -> None:
        """Conclude a probe. A `gather` that has raised leaves its other branches running."""
        run = self._run
        while self._verdict and not (run.end or run.job.cancelled):
            if self._lacks_only_items(list(self.hints.probed)):
                self._rerun()
            elif self._has_stalled(self._required(), self._patience()):
                break
            else:
                await run.pause()
        self.finish()

    # Which missing calls hold the job.

    def _is_required(self, span: Span) -> bool:
        may_be_renamed = span.order > self._first_new_at and span.call in self.place.effects
        return self._is_enforced and (may_be_renamed or self._timeline.is_required(span))

    def _required(self) -> list[Span]:
        suspects = list(self._suspects.values()) if self._first_new_at < math.inf else []
        return [*filter(self._is_required, self._timeline.missing_before()), *suspects]

    def _is_blocked(self) -> bool:
        return self._is_enforced and bool(self._patches.owed or self._required())

    @lazy
    def _loops(self) -> Loops:
        return Loops(self._run.job, self._timeline)

    def _not_other_items(self, calls: list[Call], spans: list[Span]) -> list[Span]:
        return spans and self._loops.unexplained(spans, calls, list(self._stamps.made))

    def _lacks_only_items(self, calls: list[Call]) -> bool:
        calls = [*calls, *self._admitted.copy().values()]
        return not (self._patches.owed or self._not_other_items(calls, self._required()))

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

    # Races against native timers.

    def _find_overtaken(self, span: Span) -> None:
        """If a prompt call now comes late, a timer may have beaten the calls that led to it."""
        known = self.hints.overtaken.get(span.call, set())
        is_as_recorded = self._stamps.follows(span.after) if known else not self._stamps.is_late()
        if is_as_recorded or self._has_waited_in_vain:
            return

        def is_pending(call: Call) -> bool:
            return call in self._unreturned or call in self._timeline.missing

        causes = set(itertools.takewhile(is_pending, self._timeline.causes_of(span)))
        if known:  # that was not enough, so it may follow a `gather` of several calls
            earlier = (each.call for each in self._timeline.spans if each.order <= span.after)
            causes = set(filter(is_pending, earlier))
        if (causes & self._unreturned) - known and not self.hints.has_false_alarms:
            self._overtaken[span.call] = causes | known
        elif known:
            self._overtaken[span.call] = set()
            self.hints.has_false_alarms = True

    def _note_rivals(self, call: Call, order: float) -> None:
        """Prepare the warning if a call goes on although one of its rivals is missing."""
        if self._warning or not self._is_enforced:
            return
        rivals = self._timeline.missing_before(order)
        if self.hints.reruns < _RERUNS_MAX:  # or else no rerun undoes the wait for the others
            rivals = self._timeline.rivals_among(rivals)
        if rivals := self._not_other_items([call], rivals):
            self._warning = (
                f'"{call.name or call.kind}" could not wait for "{rivals[0].call.name}", '
                "so a native race between them could get another winner"
            )

    def _rerun_if_disturbed(self) -> None:
        hints, is_disturbed = self.hints, self._has_waited_in_vain or self._overtaken
        if is_disturbed and self._is_enforced and not self._is_over and hints.reruns < _RERUNS_MAX:
            if not self._has_waited_in_vain:  # to return out of order is the last resort
                hints.overtaken |= self._overtaken
            hints.reruns += 1
            raise self._rerun()

    def _rerun(self) -> BaseException:
        run, why = self._run, "the replay begins again"
        if not self._has_admitted:
            return run.stop(RunAgain(why))
        if self._has_saved() or run.working:  # only a new delivery fetches what it has saved
            return run.stop(RetryLater(0, why, count_attempt=False))
        return self.diverge(*self._explain(list(self._stamps.made)[-1]))  # a rerun would end here

    def _has_saved(self) -> bool:
        return self._stamps.clock > max(self.place.ended.values(), default=0)
