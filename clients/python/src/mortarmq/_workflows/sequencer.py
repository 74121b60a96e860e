"""Replays calls in their recorded order, so that a race keeps its winner (the rule keep_races).

1. An ended call returns once all calls that began before its end are requested.
2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
3. At a stall, the run skips the missing calls that are not required. If that does not help, it
   relaxes rule 1 for one group, or else probes, or else diverges.
4. A wait may let a timer beat a step that had won. So if an ended call has waited in vain, or was
   overtaken, the handler runs again without that wait before any call proceeds.
"""

from __future__ import annotations

import asyncio
import bisect
import math
from collections.abc import Callable
from dataclasses import dataclass, field

from .._clock import monotonic
from .._job import JobCancelled, RunAgain
from .._queues.facts import facts_of
from .._values import JSON
from .engine import Engine
from .failures import Failures
from .patches import Patches
from .place import Call, Place
from .run import Run
from .timeline import Span, Timeline
from .turns import Tier

# After one wait in vain, the waits that cannot hold the job are this much shorter.
_IMPATIENCE = 20
# A missing call gets the time that it took at first, up to so many times the patience.
_ELAPSED_PATIENCE_MAX = 10
# A shorter time is not recorded, because even the shortest wait covers it.
_ELAPSED_SECONDS_MIN = 1 / _IMPATIENCE
# The patience doubles with each hold, and a job that waits keeps its slot.
_PATIENCE_SECONDS_MAX = 64
_TIMEOUT_SHARE_KEPT = 0.9
# A pool that has shrunk may have a thousand saved calls, and only so many of them pause.
_PAUSES_MAX = 40
# Threads may stall at other calls each time.
_RERUNS_MAX = 4
_OVERLAP_CURE = (
    "To remove a call that overlapped another, use job.patched(...), or let the job go on with "
    "`mortarmq jobs proceed`. If the code is unchanged, it races a step against code outside "
    "steps: use job.options(timeout=...).step(...) or job.first(...) instead."
)


@dataclass
class Hints:
    """What the runs of one delivery pass on."""

    #: For each ended call that has waited in vain, the calls that did not come.
    stalled: dict[Call, set[Call]] = field(default_factory=dict)
    #: The orders of the ended calls that a timer has overtaken while they waited.
    overtaken: set[float] = field(default_factory=set)
    #: The calls that a probe has failed. If it succeeds, they replace no saved call.
    probed: set[Call] = field(default_factory=set)
    reruns: int = 0


class Sequencer(Engine):
    """The engine for calls that have recorded when they began."""

    def __init__(self, run: Run, patches: Patches, failures: Failures) -> None:
        job = run.job
        super().__init__(run, patches, Place(job.saved))
        self._failures = failures
        self._timeline = Timeline(job.saved, self.place, job.notes)
        # The calls that are neither requested nor skipped.
        self._missing = self._timeline.by_call.copy()
        self._passed = 0  # no span before this index is missing
        self._skipped: list[Span] = []
        self._waiting: dict[object, Call] = {}
        self._made: dict[Call, tuple[JSON, list[str]]] = {}  # with the failures raised before each
        self._clock = 0  # the highest order that has returned
        # The clock at the first call without a record, which may be a later call under a new name.
        self._first_new_at = math.inf
        self._relaxed_until = 0.0  # ended calls up to this order do not wait for missing ones
        self._pauses = 0
        self._began = self._moved_at = self._returned_at = monotonic()
        self._cure = ""
        # Skipped steps of the current branches. Behind a semaphore, their new name may come late.
        self._suspects: dict[Call, Span] = {}
        self._requested_orders: set[float] = set()
        self._must_rerun = False
        self.hints = Hints()

    async def request(self, call: Call) -> None:
        run, branch = self._run, self._run.branch()
        run.turns.leave(branch)
        self._stamp(call, branch)
        if not self.is_free:
            await self._replay(call, branch)
        if order := self.place.ended.get(call):
            self._advance(order)

    def take_next(self, name: str, kind: str, then: str = "") -> bool:
        """Let a saved call return immediately if it is next, overlaps none, and is not the last.

        `then` is a second call of that name, which must follow it directly.
        """
        spans, missing, overlaps = self._timeline.spans, self._missing, self._timeline.overlaps
        if len(missing) <= 2 or self._verdict or self._suspects or not self._is_enforced:
            return False
        index = self._passed
        first, last = spans[index], spans[index + 1 if then else index]
        if first.call != (name, kind) or last.call != (name, then or kind):
            return False
        if overlaps and (first.call in overlaps or last.call in overlaps):
            return False
        if last.order >= self.place.first_order:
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
        await super().hand_over(branch)
        if order := self._run.orders.pop(branch, 0):
            self._advance(order)

    def _advance(self, order: int) -> None:
        self._clock = max(self._clock, order)
        self._moved_at = self._returned_at = monotonic()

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
            facts["late"] = True  # no other call has caused it, so a timer may have
        self._made[call] = facts, raised

    def facts_of(self, call: Call) -> JSON:
        facts, raised = self._made[call]
        # A failure gets its order only when it is caught.
        catches = (self._failures.catch_orders.get(name, 0) for name in raised)
        return facts | {"after": max([facts["after"], *catches])}

    async def _replay(self, call: Call, branch: object) -> None:
        run, place = self._run, self.place
        if self._verdict and branch == run.branches.root:
            # It has swallowed the probe's failure, so its calls prove nothing.
            raise JobCancelled("the run has diverged")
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
            self._set_free()
            run.turns.leave(branch)

    def _note_request(self, call: Call, is_root: bool) -> None:
        self._moved_at = monotonic()
        self._unreached.discard(call)
        self._suspects.pop(call, None)
        if is_root:  # the branches have joined
            self._suspects.clear()
        if span := self._strike(call):
            self._note_overtaken(span)
            self._requested_orders.add(span.order)
        # The wait for a child leaves no trace until it ends, and does nothing.
        elif not self.place.has_recorded(call) and call.kind != "result":
            self._first_new_at = min(self._first_new_at, self._clock)

    def _note_overtaken(self, span: Span) -> None:
        """A call that once followed a return may now follow a timer, while that return waits."""
        has_become_late = "late" in self._made[span.call][0] and "late" not in span.facts
        is_cause_waiting = span.after > self._clock and span.after in self._requested_orders
        if has_become_late and is_cause_waiting and span.after not in self.hints.overtaken:
            self.hints.overtaken.add(span.after)
            self._must_rerun = True

    def _rerun_if_due(self) -> None:
        if self._must_rerun and self.is_held_back and self.hints.reruns < _RERUNS_MAX:
            self.hints.reruns += 1
            raise self._run.stop(RunAgain("the replay begins again"))

    async def _wait_for_turn(self, call: Call, branch: object) -> None:
        run = self._run
        may_go: Callable[[object], bool] = self._may_proceed
        if order := self.place.ended.get(call):
            run.turns.enter(branch, Tier.ORDERED, 0 if order in self.hints.overtaken else order)
            may_go = self._may_return
        else:
            run.turns.enter(branch, Tier.FAILED if self.place.has_failed(call) else Tier.NEW)
        self._waiting[branch] = call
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

    def _may_return(self, branch: object) -> bool:
        call = self._waiting[branch]
        order = self.place.ended[call]
        missing = self._missing_before(order)
        # A failure waits even in a relaxed group, because a task group cancels the other branches.
        is_relaxed = order <= self._relaxed_until and not self.place.has_failed(call)
        is_exempt = order in self.hints.overtaken or (is_relaxed and self._pauses >= _PAUSES_MAX)
        if not missing or self.is_free or is_exempt:
            return True
        if not self._has_waited(call, missing):
            return False
        self._pauses += is_relaxed
        return is_relaxed or self._on_stall(call, missing)

    def _has_waited(self, call: Call, missing: list[Span]) -> bool:
        """Report whether an ended call has waited long enough, in this run or an earlier one."""
        absent = self.hints.stalled.setdefault(call, set())
        if all(span.call in absent for span in missing):
            return True
        # The timer of a race may have begun with this call, however late that is in the replay.
        began = facts_of(self.place.step_of(call)).get("elapsed_ms", 0) / 1000
        timer = _latest_of(self._timers_among(missing)) - began
        if not self._has_stalled(missing, self.place.has_failed(call), timer):
            return False
        absent.update(span.call for span in missing)
        self._must_rerun |= self._run.branches.are_many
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
        if self.place.has_failed(call) and self._first_new_at == math.inf:
            # The failure may cancel them while they wait for its semaphore.
            self._skip([span for span in missing if span.call not in self.place.calls])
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

    def _may_proceed(self, branch: object) -> bool:
        missing = self._missing_before()
        if self.is_free or not (missing or self._is_blocked()):
            return True
        is_cleared = self.hints.probed.issuperset(list(self._waiting.values()))
        if not self._has_stalled(missing, is_last_chance=not is_cleared):
            return False
        if not self._is_blocked():
            self._skip(missing)
        elif not is_cleared:
            self._on_blocked(self._waiting[branch])
            return False
        return True

    def _has_stalled(self, missing: list[Span], is_last_chance: bool, timer: float = 0) -> bool:
        run = self._run
        if len(run.calls) > len(self._waiting) + len(run.resting):
            return False  # a branch is reading the results of children
        has_branches = run.branches.are_many or any("parallel" in span.facts for span in missing)
        if not (has_branches or run.job.saved.holds):
            return True  # only the branch that waits here has ever made those calls
        patience = min(run.job.offer_patience, _PATIENCE_SECONDS_MAX)
        if (self._relaxed_until or self._skipped or self.hints.probed) and not is_last_chance:
            patience /= _IMPATIENCE
        longest = self._longest_elapsed()
        due = self._began + min(_latest_of(missing), longest)
        due = max(due, self._moved_at + min(timer, longest))
        # This wait has a limit of its own, so it must not use up the task's timeout.
        if (timeout := run.job.timeout) and timeout.left() < _TIMEOUT_SHARE_KEPT * timeout.seconds:
            run.job.renew_timeout()
        return monotonic() >= max(self._moved_at, due) + patience

    def _longest_elapsed(self) -> float:
        return _ELAPSED_PATIENCE_MAX * self._run.job.offer_patience

    def _on_blocked(self, call: Call) -> None:
        """Only calls that would record something wait. They may hold a semaphore."""
        self._rerun_if_due()
        if self.hints.probed or list(self._waiting) == [self._run.branches.root]:
            self.diverge(*self._explain(call))
        else:
            self._probe(call)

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
            if not self._is_blocked():
                run.stop(RunAgain("the replay begins again"))
            elif not run.is_awaited() or self._has_stalled([], is_last_chance=True):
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
        self.is_replaying, self.is_free, self._run.job.withheld = False, True, None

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
        return [s for s in spans if "late" in s.facts and s.call in self._timeline.overlaps]


def _latest_of(spans: list[Span]) -> float:
    """Return the most seconds that a run took to make one of these calls."""
    return float(max((span.facts.get("elapsed_ms", 0) for span in spans), default=0)) / 1000
