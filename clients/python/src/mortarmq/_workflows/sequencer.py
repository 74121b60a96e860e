"""Replays calls in their recorded order, so that a race keeps its winner (the rule keep_races).

1. An ended call returns once all calls that began before its end are requested.
2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
3. Every saved call is required, unless it is retired. At a stall among concurrent branches, the run
   relaxes rule 1 for one group, or probes. At any other stall it diverges.
4. While a call waits, a timer may fire that it had beaten. So after a wait in vain, or if a call
   was overtaken, the handler runs again without that wait before any call proceeds.

docs/design/deploys.md explains these terms.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Callable
from dataclasses import dataclass, field

from .._clock import monotonic
from .._job import JobCancelled, RetryLater, RunAgain
from .._queues.saved import Saved
from .._values import JSON
from .engine import Engine
from .failures import Failures
from .patches import Patches
from .place import Call, Place
from .retired import find_pattern
from .run import Run
from .stamps import Stamps
from .timeline import Span, Timeline, list_names, seconds_to_reach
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
RACE_CURE = (
    "If it races a step against code outside steps, use job.options(timeout=...).step(...) or "
    "job.first(...) instead."
)
_MISSING_CURE = (
    "To recover this job: if these calls are items of a loop, make the code visit the saved items "
    "first and in the printed order, and do not retire them, which can overpay. If a deploy has "
    "changed its calls, roll it back, or list a call that was really removed in retired_calls. Or "
    "cancel the job. `mortarmq jobs proceed` ignores the "
    "missing calls, so it can repeat an effect or overpay. To prevent this in other jobs: sort the "
    "items of a loop, or choose them in a step behind job.patched(...)."
)
_REORDER_RISK = (
    "a new call runs before the saved calls of other branches, so the job can overpay if they "
    "share a running total"
)
_REORDER_CURE = "compute the amounts in one step before the branches begin"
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
    #: At a stall, a call was ahead of its turn, so the branches are in another order.
    are_reordered: bool = False
    reruns: int = 0

    # The rest is only for legacy/guesses.py.
    #: The missing calls that a new one may have replaced. A rerun may get to that one later.
    replaceable: set[Call] = field(default_factory=set)
    #: A loop visits its items in another order, so its calls need no stall to overtake others.
    has_other_order: bool = False
    #: The calls that were missing at the first guess.
    passed_over: list[Span] = field(default_factory=list)


class Sequencer(Engine):
    """The engine for calls that have recorded when they began."""

    _usual_cure = f"{Engine._usual_cure} {RACE_CURE}"  # noqa: SLF001
    _relaxed_until = 0.0  # ended calls up to this order return even if others stay missing
    _has_waited_in_vain = False
    _has_admitted = False  # a call has proceeded although others are missing
    _follows_join: Callable[[object], bool] | None = None
    _given_back: RetryLater | None = None
    _warning = ""  # it is logged only if this run proceeds

    def __init__(self, run: Run, patches: Patches, failures: Failures) -> None:
        job = run.job
        super().__init__(run, patches, Place(job.saved) if job.saved.steps else _NO_PLACE)
        self._stamps = Stamps(failures, max(self.place.ended.values(), default=0))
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
        self._overtaken: dict[Call, set[Call]] = {}  # for the hints of the next run
        if job.retired_calls:
            self._drop_retired()

    def _drop_retired(self) -> None:
        timeline, patterns = self._timeline, self._run.job.retired_calls
        timeline.skip([span for span in timeline.spans if find_pattern(patterns, span.call.name)])
        if not timeline.missing:
            self._stop_replaying(is_over=not self._expects_more())

    async def request(self, call: Call) -> None:
        run, branch = self._run, self._run.branch()
        run.turns.leave(branch)
        is_parallel = branch != run.branches.root or len(run.calls) > 1
        self._stamps.stamp(call, run.orders.pop(branch, 0), is_parallel)
        if not self._is_over:
            if self._verdict and self._ignores_probe(branch):
                raise JobCancelled("the run has diverged")
            self._line_up(call, branch)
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
        if len(timeline.missing) <= 2 or self._unreturned or self.hints.postponed:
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

    def _line_up(self, call: Call, branch: object) -> None:
        if self._has_admitted:
            self._admitted.pop(branch, None)  # it may have raised
            self.is_replaying, self.is_free = bool(self._timeline.missing), False
        self._moved_at = monotonic()
        self._unreached.discard(call)
        # A thread must be in line before it stops being missing, or a later call could pass it.
        self._waiting[branch] = call
        self._unreturned.add(call)
        if self.place.ended.get(call):
            self._run.turns.enter(branch, Tier.ORDERED, self._order_of(call))
        else:
            self._run.turns.enter(branch, Tier.FAILED if self.place.has_failed(call) else Tier.NEW)
        if span := self._timeline.strike(call):
            self._find_overtaken(span)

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
        return self._is_over or not missing or self._may_overtake(call, missing)

    def _may_overtake(self, call: Call, missing: list[Span]) -> bool:
        return self._has_waited(call, missing) and self._on_stall(call, missing)

    def _may_proceed(self, branch: object) -> bool:
        hints, missing, waiting = self.hints, self._timeline.missing_before(), self._waiting.copy()
        if self._is_over or not (missing or self._is_blocked()):
            return self._run.turns.first() == branch
        are_cleared = all(c in hints.probed or each in self._cleared for each, c in waiting.items())
        if are_cleared and self._is_blocked():
            return self._has_waited(waiting[branch], missing)
        if not self._has_stalled(missing, self._patience()):
            return False
        if self._is_blocked():
            return self._on_blocked(branch)
        self._skip(missing)
        return True

    def _return(self, call: Call, branch: object) -> None:
        turns = self._run.turns
        turns.enter(branch, Tier.RETURNING)
        self._last_returned[branch] = call
        self._note_rivals(call, self.place.ended[call])
        # The code after the last ended call is new, so the replay ends before that call returns.
        if not (self._timeline.missing or self._verdict or turns.first_of(Tier.ORDERED)):
            self._stop_replaying(is_over=not self._expects_more())

    def _expects_more(self) -> bool:
        """Report whether the run may still diverge, although no call is missing."""
        return bool(self._patches.owed)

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
            if "complete_replay" in run.job.rules:
                run.job.strictness.warn("reordered branches", _REORDER_RISK, _REORDER_CURE)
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
                # After `proceed`, a call that has only moved must not hold the job again.
                if call not in self._stamps.made or job.saved.proceed:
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
            seconds += self._time_for(rivals, call)  # their timer may only just have begun
        elif not self.place.has_failed(call):  # a failure may cancel the missing calls
            # In a pool that has shrunk, a thousand calls may stall. They take 7.5 s together.
            seconds /= len(hints.stalled) + 1
        if not self._has_stalled(awaited, seconds):
            return False
        hints.stalled.setdefault(call, set()).update(span.call for span in awaited)
        hints.stalled_seconds += seconds
        hints.are_reordered = self._are_reordered()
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
        first = self._waiting.get(run.turns.first())
        due = self._stamps.began + self._time_for(missing, first)
        if monotonic() < max(due, self._moved_at) + seconds:
            return False
        # This thread may have been preempted since it listed them.
        return self._unreturned.isdisjoint(span.call for span in missing)

    def _patience(self) -> float:
        return min(self._run.job.offer_patience, _PATIENCE_SECONDS_MAX)

    def _are_reordered(self) -> bool:
        spans = map(self._timeline.by_call.get, list(self._waiting.values()))
        is_ahead = (span is None or span.after > self._stamps.clock for span in spans)
        return self.hints.are_reordered or any(is_ahead)

    def _time_for(self, missing: list[Span], waiting: Call | None) -> float:
        limit = _ELAPSED_PATIENCE_MAX * self._run.job.offer_patience
        return min(self._time_needed(missing, waiting), limit)

    def _time_needed(self, missing: list[Span], waiting: Call | None) -> float:
        """A missing call may follow a timer, which can have begun at the start of its run.

        But among reordered branches it may need the waiting call's semaphore. The steps before that
        call then say nothing about a timer, however slow they were.
        """
        origin: JSON = {}
        if waiting and self._are_reordered():
            if span := self._timeline.by_call.get(waiting):
                origin = span.facts
            elif waiting in self.hints.probed:
                origin = self._timeline.end_of(self._stamps.clock)
        return seconds_to_reach(missing, origin)

    # What to do if they do not come.

    def _on_stall(self, call: Call, missing: list[Span]) -> bool:
        """Report whether an ended call returns although earlier calls are missing."""
        if not self._is_enforced:  # an operator lets the job proceed
            self._skip(missing)
            return True
        if self._breaks_sequence(call, missing):
            self.diverge(*self._explain(call))
            return False
        return self.place.ended[call] <= self._relaxed_until or self._relax(call, missing)

    def _skip(self, missing: list[Span]) -> None:
        self._timeline.skip(missing)

    def _breaks_sequence(self, call: Call, missing: list[Span]) -> bool:
        """Report whether the handler itself had made this call after one of the missing ones."""

        def was_alone(span: Span) -> bool:
            # In branches, a crash can lose the note that has the facts of a child's result.
            is_known = "after" in span.facts or not self._run.branches.are_many
            return is_known and "parallel" not in span.facts

        own = self._timeline.by_call.get(call)
        if not (own and was_alone(own)):
            return False
        # After a loop in another order under edition 0.8, even calls in sequence overlap.
        return any(was_alone(span) and span.order < own.order for span in missing)

    def _relax(self, call: Call, missing: list[Span]) -> bool:
        """Its branches may take a semaphore in another order, or their pool may have shrunk."""
        rivals = self._timeline.rivals_among(missing)
        if self._time_for(rivals, call) < self._time_needed(rivals, call):
            # Both outcomes of a race may make the same calls, so nothing would show another winner.
            self.diverge(*self._explain(call))  # the next offer waits twice as long
            return False
        self._relaxed_until = self._timeline.end_of_group(self.place.ended[call])
        return True

    def _on_blocked(self, branch: object) -> bool:
        """Only calls that would record something wait. Report whether they are admitted."""
        run, hints, required = self._run, self.hints, self._required()
        self._rerun_if_disturbed()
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
        self._follows_join = self._run.branches.watch_join()
        self._verdict, self._cure = self._explain(call)
        self._moved_at = monotonic()
        self._run.turns.wake_all()
        self._run.limit_handler(self._run.job.offer_patience)

    def _ignores_probe(self, branch: object) -> bool:
        """Report whether the handler has swallowed the probe's failure, so a call proves nothing.

        A loop does that if each of its items has a task group, or a `gather` that returns errors.
        """
        is_next_round = self._follows_join is not None and self._follows_join(branch)
        return is_next_round or branch == self._run.branches.root

    async def on_handler_end(self) -> None:
        """Conclude a probe. A `gather` that has raised leaves its other branches running."""
        run = self._run
        while self._verdict and not (run.end or run.job.cancelled):
            if self._has_passed_probe():
                self._rerun()
            elif self._has_stalled(self._required(), self._patience()):
                break
            else:
                await run.pause()
        self.finish()

    def _has_passed_probe(self) -> bool:
        return not self._is_blocked()

    # Which missing calls hold the job.

    def _required(self) -> list[Span]:
        return self._timeline.missing_before() if self._is_enforced else []

    def _is_blocked(self) -> bool:
        return self._is_enforced and bool(self._patches.owed or self._required())

    def _explain(self, call: Call) -> tuple[str, str]:
        """Return why a call cannot go on, and the cure if that is not the usual one."""
        place = self.place
        call = next((c for c in list(self._waiting.values()) if not place.has_recorded(c)), call)
        if missing := self._required():
            return self._describe_missing(call, missing)
        if self._patches.owed:
            return self._describe_owed_patch(call), ""
        return place.describe_miss(call), ""

    def _describe_missing(self, call: Call, missing: list[Span]) -> tuple[str, str]:
        timeline, order = self._timeline, ""
        if ended := self.place.ended.get(call):
            missing = timeline.missing_before(ended) or missing
        if self.place.has_recorded(call):
            pending = self._unreturned.union(timeline.missing)
            rest = [span for span in timeline.spans if span.call in pending]
            order = f"; the saved order from there is {list_names(rest)}"
        problem = f"wants {call}, but has not made the saved calls {list_names(missing)}{order}"
        may_race = any(span.call in timeline.overlaps or "late" in span.facts for span in missing)
        return problem, f"{_MISSING_CURE} {RACE_CURE}" if may_race else _MISSING_CURE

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
        if rivals := self._rivals_of(call, order):
            self._warning = (
                f'"{call.name or call.kind}" could not wait for "{rivals[0].call.name}", '
                "so a native race between them could get another winner"
            )

    def _rivals_of(self, call: Call, order: float) -> list[Span]:
        missing = self._timeline.missing_before(order)
        if self.hints.reruns >= _RERUNS_MAX:  # no rerun undoes the wait for any of them
            return missing
        return self._timeline.rivals_among(missing)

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
            self._given_back = self._given_back or RetryLater(0, why, count_attempt=False)
            return run.stop(self._given_back)
        return self.diverge(*self._explain(list(self._stamps.made)[-1]))  # a rerun would end here

    def _has_saved(self) -> bool:
        return self._stamps.clock > self._stamps.resumed

    def finish(self) -> None:
        """A job is given back for free only after progress, or it could come back without end."""
        run = self._run
        if run.end and run.end is self._given_back and not run.working:
            self._given_back = None
            if not (self._has_saved() or run.last_order > self._stamps.resumed):
                run.end = None
                self.diverge(*self._explain(list(self._stamps.made)[-1]))
        super().finish()
