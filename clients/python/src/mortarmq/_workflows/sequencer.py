"""The replay engine. It replays calls in their recorded order, so that a race keeps its winner.

1. An ended call returns once the handler has made all calls that began before its end.
2. A new or open call proceeds once the handler has made all saved calls and asked for all saved
   patches, and the ended calls have returned.
3. Every saved call is required, unless it is retired. If the replay stalls among concurrent
   branches, it relaxes rule 1 for one group of overlapping calls, or it *probes*: it fails the
   blocked calls, to see whether the missing ones then come. At any other stall the run diverges.
4. While a call is blocked, a timer may fire that the call had originally beaten. So if a wait for a
   missing call times out, or a timer overtakes a call, the handler runs again without that wait
   before any call proceeds.
5. An *untimed* call, which a worker up to release 0.11.0 has saved without the fact `after`, is
   required like any other. If it has an order, it counts as having begun just before its end, but
   may return at a stall. If it has none and is not the place, it waits for no missing call. Only
   the calls that ended earlier and are due return before it, so that it cannot win a race it lost.

docs/design/deploys.md explains these terms.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from .._clock import monotonic
from .._job import Diverged, JobCancelled, Renamed, RetryLater, RunAgain, Suspended
from .._queues.facts import is_untimed
from .._queues.saved import Saved
from .._queues.sends import STEP_CURE
from .._values import JSON
from .failures import Failures
from .patches import Patches
from .place import Call, Place
from .retired import find_pattern
from .run import Run
from .stamps import Stamps
from .timeline import Span, Timeline, list_names, seconds_to_reach
from .turns import Tier

# The limit of the *patience*, the timeout for a missing call. It doubles each time that the job
# diverges, and a job that waits occupies its worker slot.
_PATIENCE_SECONDS_MAX = 64
# A replay also waits as long as a missing call originally took to be made, up to this multiple of
# the base timeout (the patience).
_ELAPSED_PATIENCE_MAX = 10
# Once the timed-out waits of one delivery add up to this, missing calls that may follow a timer
# (rivals) no longer get extra time.
_STALLED_SECONDS_MAX = 60
# Limits how often one delivery restarts its replay, since threads may stall at different calls in
# each run.
_RERUNS_MAX = 16
_TIMEOUT_SHARE_KEPT = 0.9
_WITHHELD_LINES_MAX = 1000
_LOOK_SECONDS = 0.005
# How often a branch polls while it is not first in the queue of waiting branches. The first one
# wakes the next, so the others rarely need to poll.
_SLEEP_SECONDS = 2
# The number of event loop iterations that a value needs to pass through nested task groups and
# reach the next call.
_SETTLING_TURNS = 8
_RETIRED_CURE = "Use the code with job.patched(...) until no job is on the old path."
_USUAL_CURE = (
    "Roll the deploy back, put the change behind job.patched(...), or let the job go on under "
    "this code with `mortarmq jobs proceed`. If the code is unchanged, it is not "
    "deterministic: put each query, clock, random number and loop over a set into a step."
)
_CAUGHT_CURE = (
    "If the handler has caught an exception of this step under release 0.11.0 or earlier, that "
    "failure was not saved, and `mortarmq jobs proceed` would run the step again. Instead, deploy "
    "code that takes the error path without calling the step, for this workflow id and this step "
    'only: see "Stored jobs that are held" on the page "Earlier releases".'
)
_RACE_CURE = (
    "If it races a step against code outside steps, use job.options(timeout=...).step(...) or "
    "job.first(...) instead."
)
_MISSING_CURE = (
    "To recover this job: if these calls are items of a loop, make the code visit the saved items "
    "first and in the printed order, and do not retire them, which can overpay. If a deploy has "
    "changed its calls, roll it back, or list a call that was really removed in retired_calls. Or "
    "cancel the job. `mortarmq jobs proceed` ignores the "
    "missing calls, so it can repeat an effect or overpay. To prevent this in other jobs: sort the "
    "items of a loop, or choose them in a step behind job.patched(...). Put a query that decides a "
    "branch into such a step too."
)
_SENDS_CURE = (
    f"Move the send {STEP_CURE}. Or give it an id, with which this job sends it once more. A send "
    "with a new token or time in each run needs one of the two. If a list has changed, "
    "`mortarmq jobs proceed` sends the items that are in doubt, which can repeat them."
)
_NO_PLACE = Place(Saved())


def misfit_cure(error: Exception) -> str:
    if isinstance(error, Renamed):
        return "Keep the old field until these jobs have ended, or accept its name as an alias."
    return (
        "Use code that accepts what is saved: for example, give a new field a default. "
        "A __post_init__ runs at each wake, so move its checks and lookups into a step."
    )


@dataclass
class Hints:
    """The findings that a replay passes to the next run of the handler in the same delivery."""

    #: Maps each call whose wait has timed out to the missing calls that it waited for.
    stalled: dict[Call, set[Call]] = field(default_factory=dict)
    stalled_seconds: float = 0
    #: Maps a call that was triggered by a timer to the calls that originally led to it. In the next
    #: run, those return immediately, so that the timer cannot overtake them.
    overtaken: dict[Call, set[Call]] = field(default_factory=dict)
    #: Whether returning the overtaken calls early did not help, so that no timer was involved: slow
    #: code had merely ended just after an unrelated call returned.
    has_false_alarms: bool = False
    #: The ended calls that must return later than recorded, each with the higher order to use.
    postponed: dict[Call, float] = field(default_factory=dict)
    #: The blocked calls that a probe has failed on purpose. If the missing calls then come, these
    #: are known not to be renamed versions of saved calls.
    probed: set[Call] = field(default_factory=set)
    #: Whether a call had come earlier than recorded when the replay stalled, which shows that the
    #: branches run in a different order.
    are_reordered: bool = False
    reruns: int = 0


class Sequencer:
    """Decides when each call of a workflow may continue.

    1. A run is *replaying* until it has made all calls of its place, where the last run stopped.
    2. It is *free* to do new things once it has also asked for each patch that is saved as true.
       The code may ask for a saved patch after the place, because a patch is saved before the next
       step begins.
    """

    #: The reason and the advice with which the run diverges if the current probe fails. Both
    #: are empty outside a probe. A probe fails the blocked calls on purpose, to see whether the
    #: handler then makes the saved calls that are missing.
    _verdict = _cure = ""
    # Saved calls that ended up to this sequence number may return although the handler has not made
    # all earlier calls.
    _relaxed_until = 0.0
    _has_waited_in_vain = False
    _has_admitted = False  # whether a new or open call has run although saved ones are missing
    _follows_join: Callable[[object], bool] | None = None
    _given_back: RetryLater | None = None
    _warning = ""  # logged only if this run continues past its replay

    def __init__(self, run: Run, patches: Patches, failures: Failures) -> None:
        job = run.job
        self._run = run
        self._patches = patches
        self.place = Place(job.saved) if job.saved.steps else _NO_PLACE
        self._is_enforced = not job.saved.proceed
        self.is_replaying = bool(self.place.calls)
        self.is_free = not (self.is_replaying or (self._is_enforced and patches.owed))
        #: The calls at which the last run stopped, and which this run has not made yet.
        self._unreached = set(self.place.calls)
        if self._is_enforced and self.is_replaying:
            job.withheld = deque(maxlen=_WITHHELD_LINES_MAX)
        self._stamps = Stamps(failures, max(self.place.ended.values(), default=0))
        self._is_over = self.is_free  # the replay has ended; unlike `is_free`, this is permanent
        if self._is_over:
            return
        self.hints = Hints()
        self._timeline = Timeline(job.saved, self.place, job.notes)
        self._moved_at = monotonic()  # when a call was last made or last returned
        self._waiting: dict[object, Call] = {}  # the blocked call of each branch
        self._unreturned: set[Call] = set()  # calls that are blocked, or were cancelled meanwhile
        self._last_returned: dict[object, Call] = {}  # the last saved call of each branch
        self._admitted: dict[object, Call] = {}  # by branch, calls that run despite missing ones
        # The branches that have run a call which an earlier probe had failed on purpose.
        self._cleared: set[object] = set()
        self._overtaken: dict[Call, set[Call]] = {}  # becomes `Hints.overtaken` for the next run
        if job.retired_calls:
            self._drop_retired()

    def _drop_retired(self) -> None:
        timeline, patterns = self._timeline, self._run.job.retired_calls
        timeline.skip([span for span in timeline.spans if find_pattern(patterns, span.call.name)])
        if not timeline.missing:
            self._stop_replaying(is_over=not self._patches.owed)

    @property
    def is_held_back(self) -> bool:
        """Whether the run may still diverge, and so must save nothing."""
        return self._is_enforced and not self.is_free

    @property
    def has_missed_place(self) -> bool:
        return bool(self._unreached)

    def check_retired_patches(self) -> None:
        """Diverge if the job needs the old code path of a patch that has been retired.

        This is checked before any step, because the old and new paths may have the same steps.
        """
        if self._is_enforced and (names := self._patches.retired_early):
            raise self.diverge(
                f"needs the old path of the patch {min(names)!r}, which was retired too early",
                _RETIRED_CURE,
            )

    async def request(self, call: Call) -> None:
        """Wait until the replay lets `call` continue.

        If `call` has a saved outcome, the calls of other branches then stay blocked until it has
        returned to the handler.
        """
        run, branch = self._run, self._run.branch()
        run.turns.leave(branch)
        is_parallel = branch != run.branches.root or len(run.calls) > 1
        self._stamps.stamp(call, run.orders.pop(branch, 0), is_parallel)
        if not self._is_over:
            if self._verdict and self._ignores_probe(branch):
                # The handler has swallowed the probe's failure and continued. This call must not
                # count as a missing call that the probe has unblocked.
                raise JobCancelled("the run has diverged")
            if self.place.is_passed(call):
                await self._return_passed(call, branch)
                return
            self._line_up(call, branch)
            await self._wait_for_turn(call, branch)
            if self.place.ended.get(call):
                self._return(call, branch)
            else:
                self._proceed(call, branch)
        if order := self.place.ended.get(call):
            self._advance(order)
            run.orders[branch] = order  # the call may still have to fetch a child's result

    def take_next(self, name: str, kind: str, then: str = "") -> bool:
        """Try the fast path: mark a saved call as made and returned, and report success.

        The call must be the next one in the recorded order, overlap no other call, and not be among
        the last. `then` is the kind of a second call with the same name, which must follow
        directly.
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
        """Report whether `call` is an ended wait that needs its sequence number from the broker.

        A late number would sort a wait that the handler has passed behind the calls that follow it.
        """
        return self.place.ended.get(call) == 0 and not self.place.is_passed(call)

    def facts_of(self, call: Call) -> JSON:
        """Return the timing metadata (facts) to store with a call that this run has made."""
        return self._stamps.facts_of(call)

    @property
    def owes_calls(self) -> bool:
        """Whether a new call has been allowed to run while saved calls are still missing."""
        return self._has_admitted and not self._is_over

    def hold_others(self) -> None:
        """Keep the calls of other branches from returning during a request that a replay omits."""
        if self._run.branches.are_many:
            self._run.turns.enter(self._run.branch(), Tier.UNRECORDED)
        # Count the end of this request as the return of a call, so that the branch's next call does
        # not seem to follow a timer or slow code.
        if not self._stamps.is_late():
            self._run.orders.setdefault(self._run.branch(), 0)

    async def hand_over(self, branch: object) -> None:
        """Wait until the calls that the broker recorded earlier have returned, as in a replay."""
        run = self._run
        if self._has_admitted:  # blocked saved calls may be waiting for this one, so it goes first
            run.turns.promote(branch, Tier.LIVE, Tier.UNRECORDED)
            self._admitted.pop(branch, None)
        if run.job.is_trial and self.is_free:
            # A dry run only checks that the replay succeeds, so it ends before any new code runs.
            raise run.stop(Suspended("the trial has reached its place"))
        if run.branches.are_many and run.turns.tier_of(branch) in (Tier.LIVE, Tier.UNRECORDED):
            await self._until_first(branch, lambda _: True)
        if branch in run.orders:
            self._advance(run.orders.pop(branch))

    async def _until_first(self, branch: object, may_go: Callable[[object], bool]) -> None:
        """Wait until `branch` is first in the queue of branches and `may_go(branch)` is true.

        Also return if the run has ended, the job is cancelled or a probe has begun.
        """
        run, turns, is_awaited = self._run, self._run.turns, self._run.is_awaited()
        while not (run.end or run.job.cancelled or self._verdict):
            await self._let_others_move(branch, is_awaited)
            is_first = turns.first() == branch
            if is_first and not (run.end or self._verdict) and may_go(branch):
                return
            if not (run.end or self._verdict):
                await turns.sleep(branch, is_awaited, _LOOK_SECONDS if is_first else _SLEEP_SECONDS)

    async def _let_others_move(self, branch: object, is_awaited: bool) -> None:
        if is_awaited and self._run.turns.first() == branch:
            for _ in range(_SETTLING_TURNS if self._run.branches.are_many else 1):
                await asyncio.sleep(0)
                if self._stamps.is_loop_idle():
                    break

    def diverge(self, problem: str, cure: str = "") -> BaseException:
        """End the run as diverged, so that its job is held. Return the exception to raise."""
        version = self._run.job.version
        worker = f"version {version}" if version else "no version"
        text = f"the run has diverged: it {problem}. This worker has {worker}."
        advice = cure or f"{_USUAL_CURE} {_RACE_CURE}"
        return self._run.stop(Diverged(f"{text} {advice}", problem, cure))

    def misfit(self, name: str, error: Exception) -> BaseException:
        """Return the exception to raise when the saved value of `name` fails validation.

        The run diverges if a code change is the likely cause, since a rollback can then recover the
        job. Otherwise the result is `error` itself.
        """
        step = self._run.job.saved.steps.get(name, {})
        # Even unchanged code can fail to validate a child's result, when it first reads it at the
        # end of the replay. That is an ordinary error, unless a field was renamed.
        is_blameless = step.get("kind") != "set" or self.is_replaying or isinstance(error, Renamed)
        if self._is_enforced and step and is_blameless:
            problem = f"cannot take what is saved: {error}; its place is {self.place}"
            return self.diverge(problem, misfit_cure(error))
        return error

    def _advance(self, order: int) -> None:
        self._stamps.advance(order, self._run.branches.are_many)
        if not self._is_over:
            self._moved_at = monotonic()

    # The following methods take one call through the replay.

    async def _return_passed(self, call: Call, branch: object) -> None:
        self._moved_at = monotonic()
        self._timeline.strike(call)
        if self._run.branches.are_many:
            await self._yield_to_earlier(call, branch)
        if self.place.has_failed(call):
            # Raising the failure may cancel the other branches, so let them make their calls first.
            await self._run.stays(lambda: True)
        self._end_replay_if_complete()

    async def _yield_to_earlier(self, call: Call, branch: object) -> None:
        """Let the due calls that ended before the passed `call` return first."""
        run = self._run
        pending = [*self._timeline.missing.copy(), *self._unreturned.copy()]
        if not any(self.place.has_ended_before(each, call) for each in pending):
            return
        try:
            while not (run.end or run.job.cancelled or self._verdict):
                # Keep the other branches from returning while they make their calls.
                run.turns.enter(branch, Tier.UNRECORDED)
                await self._until_first(branch, lambda _: True)
                due = self._next_due()
                if not (due and self.place.has_ended_before(due, call)):
                    break
                run.turns.enter(branch, Tier.ORDERED, self._order_of(due))  # directly behind it
                await self._until_first(branch, lambda _: True)
        finally:
            run.turns.leave(branch)
        run.raise_if_ended()
        run.job.raise_if_cancelled()

    def _next_due(self) -> Call | None:
        """Return the blocked call with the lowest order, unless it waits for a missing call."""
        ended = filter(self.place.ended.get, list(self._waiting.values()))
        call = min(ended, key=self._order_of, default=None)
        return None if not call or self._timeline.missing_before(self._order_of(call)) else call

    def _line_up(self, call: Call, branch: object) -> None:
        if self._has_admitted:
            self._admitted.pop(branch, None)  # the branch's previous call may have raised
            self.is_replaying, self.is_free = bool(self._timeline.missing), False
        self._moved_at = monotonic()
        self._unreached.discard(call)
        # Queue the call before removing it from the missing ones. Otherwise a later call on another
        # thread could overtake it in between.
        self._waiting[branch] = call
        self._unreturned.add(call)
        if self.place.ended.get(call):
            self._run.turns.enter(branch, Tier.ORDERED, self._order_of(call))
        else:
            self._run.turns.enter(branch, Tier.FAILED if self.place.has_failed(call) else Tier.NEW)
        if span := self._timeline.strike(call):
            self._find_overtaken(span)

    def _order_of(self, call: Call) -> float:
        """Return the key by which an ended call is sorted among the blocked calls, lowest first."""
        if any(call in calls for calls in self.hints.overtaken.values()):
            return -1 / self.place.ended[call]  # negative, so first, but still in recorded order
        return self.hints.postponed.get(call, self.place.ended[call])

    async def _wait_for_turn(self, call: Call, branch: object) -> None:
        run = self._run
        may_go = self._may_return if self.place.ended.get(call) else self._may_proceed
        try:
            await self._until_first(branch, may_go)
            run.raise_if_ended()
            run.job.raise_if_cancelled()
        except JobCancelled, asyncio.CancelledError:
            # If the task times out while the replay waits for other branches, diverge instead. That
            # wait must not cost the job an attempt.
            if run.job.cancel_reason == "timeout" and self.is_held_back:
                self.diverge(*self._explain(call))
            raise
        finally:
            del self._waiting[branch]
        self._unreturned.discard(call)

    def _may_return(self, branch: object) -> bool:
        call = self._waiting[branch]
        missing = self._timeline.missing_before(self._order_of(call))
        if self._run.turns.first() != branch:  # another thread has just made an earlier call
            return False
        if self._is_over or not missing:
            return True
        return self._has_waited(call, missing) and self._on_stall(call, missing)

    def _may_proceed(self, branch: object) -> bool:
        hints, missing, waiting = self.hints, self._timeline.missing_before(), self._waiting.copy()
        if self._is_over or not (missing or self._is_blocked()):
            return self._run.turns.first() == branch
        are_cleared = all(c in hints.probed or each in self._cleared for each, c in waiting.items())
        if are_cleared and self._is_blocked():
            # A probe has shown that the calls of these branches replace no saved call. They wait
            # only to give the missing calls a chance to come first.
            return self._has_waited(waiting[branch], missing)
        if not self._has_stalled(missing, self._patience()):
            return False
        if self._is_blocked():
            self._on_blocked(branch)
            return False
        # None of the missing calls is required, as after `mortarmq jobs proceed`.
        self._timeline.skip(missing)
        return True

    def _return(self, call: Call, branch: object) -> None:
        self._run.turns.enter(branch, Tier.RETURNING)
        self._last_returned[branch] = call
        self._note_rivals(call, self.place.ended[call])
        self._end_replay_if_complete()

    def _end_replay_if_complete(self) -> None:
        # The code after the last ended call is new, so the replay must end before that call
        # returns. The run may then still diverge for a patch that it does not ask for.
        if not (self._timeline.missing or self._verdict or self._run.turns.first_of(Tier.ORDERED)):
            self._stop_replaying(is_over=not self._patches.owed)

    def _proceed(self, call: Call, branch: object) -> None:
        run = self._run
        if self._verdict:
            self.hints.probed.add(call)
            # During a probe, fail the call without running it. A side task gets CancelledError,
            # because any other error would make its task group cancel the branches that must
            # continue.
            is_side_task = run.is_awaited() and branch != run.branches.root
            raise (asyncio.CancelledError if is_side_task else JobCancelled)("it is a probe")
        self._note_rivals(call, math.inf)
        self._stop_replaying(is_over=not self._is_blocked())
        if not self._is_over:  # the call runs early, and the missing calls are still required
            if call in self.hints.probed and run.branches.is_one_branch(branch):
                self._cleared.add(branch)
            self._admitted[branch] = call
            self._has_admitted = self.is_free = True
        run.turns.leave(branch)

    def _stop_replaying(self, is_over: bool) -> None:
        job = self._run.job
        self._rerun_if_disturbed()
        self._settle_sends()
        self.is_replaying, job.withheld = False, None
        if self._warning:
            cure = "move slow code into a step, and use a step's timeout in place of a race"
            job.strictness.warn("the order of a replay", self._warning, cure)
        if is_over:
            # Record each skipped call in a note. Later runs then do not wait for it, and new calls
            # do not count as overlapping it.
            for call in self._timeline.skipped:
                # A skipped call that was made after all needs no note, except after `jobs proceed`:
                # a call that has only moved must not make the job diverge again.
                if call not in self._stamps.made or job.saved.proceed:
                    job.notes.add(f"skipped:{call.key}", True)
            self._is_over = self.is_free = True

    def hold_sends(self, problem: str) -> BaseException:
        return self.diverge(problem, _SENDS_CURE)

    def _settle_sends(self) -> None:
        """Rerun or diverge if the replay has mistaken a new send for one of an earlier run."""
        job = self._run.job
        must_rerun, problem = job.sends.settle(job.saved.proceed) if job.sends else (False, "")
        if problem:
            raise self.hold_sends(problem)
        if must_rerun and not job.is_trial:
            raise self._rerun()

    # The following methods decide how long to wait for missing calls.

    def _has_waited(self, call: Call, missing: list[Span]) -> bool:
        """Report whether the wait of `call` for `missing` has timed out, in this run or before."""
        hints = self.hints
        awaited = [span for span in missing if span.call not in hints.stalled.get(call, ())]
        if not awaited:
            return True
        seconds, rivals = self._patience(), self._timeline.rivals_among(awaited)
        if rivals and hints.stalled_seconds < _STALLED_SECONDS_MAX:
            # These missing calls may follow a timer that has only just begun, so wait longer.
            seconds += self._time_for(rivals, call)
        elif not self.place.has_failed(call):
            # The nth stalled call gets 1/n of the timeout. In a pool that has shrunk, a thousand
            # calls may stall, and together they then take only 7.5 s. A saved failure gets the
            # whole timeout, because raising it may cancel the missing calls.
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
        """Report whether `missing` is overdue, and no call was made or returned for `seconds`."""
        run, job = self._run, self._run.job
        if len(run.calls) > len(self._waiting) + len(run.resting):
            return False  # a call is still active: it reads children's results, or has run early
        has_branches = run.branches.are_many or any("parallel" in span.facts for span in missing)
        if not (has_branches or job.saved.holds):
            return True  # without other branches, nothing can make the missing calls
        # Waiting for missing calls has its own limits, and must not use up the task's timeout.
        if job.timeout and job.timeout.left() < _TIMEOUT_SHARE_KEPT * job.timeout.seconds:
            job.renew_timeout()
        first = self._waiting.get(run.turns.first())
        due = self._stamps.began + self._time_for(missing, first)
        if monotonic() < max(due, self._moved_at) + seconds:
            return False
        # Check again that the calls are missing. This thread may have been preempted since it
        # listed them, and another thread may have made one.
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
        """Return how many seconds the `missing` calls may need to be made, judging by the record.

        A missing call may follow a timer, which can have begun at the start of its run, so the time
        normally counts from there. But if the branches are in a new order, the missing call may
        only need the semaphore that the `waiting` call has. The time then counts from `waiting`,
        because slow steps before it say nothing about a timer.
        """
        origin: JSON = {}
        if waiting and self._are_reordered():
            if span := self._timeline.by_call.get(waiting):
                origin = span.facts
            elif waiting in self.hints.probed:
                origin = self._timeline.end_of(self._stamps.clock)
        return seconds_to_reach(missing, origin)

    # The following methods decide what to do if the missing calls do not come.

    def _on_stall(self, call: Call, missing: list[Span]) -> bool:
        """Decide whether the ended `call` may return although the earlier calls are `missing`."""
        if not self._is_enforced:  # an operator has run `mortarmq jobs proceed`
            self._timeline.skip(missing)
            return True
        if is_untimed(self.place.step_of(call)):
            return True  # nothing says that it began after the missing calls
        if self._breaks_sequence(call, missing):
            # A timer may have cancelled a blocked call, as in `asyncio.wait_for`, and so have made
            # the branch skip its next calls.
            if self._unreturned.difference(list(self._waiting.values())):
                self._rerun_if_disturbed()
            # No scheduling of branches can explain a new order of sequential calls.
            self.diverge(*self._explain(call))
            return False
        return self.place.ended[call] <= self._relaxed_until or self._relax(call, missing)

    def _breaks_sequence(self, call: Call, missing: list[Span]) -> bool:
        """Report whether `call` originally followed one of `missing` in sequential code."""

        def was_alone(span: Span) -> bool:
            # With branches, a crash can lose the note that says when a child's result was
            # requested. The call is then not known to have been sequential.
            is_known = "after" in span.facts or not self._run.branches.are_many
            return is_known and "parallel" not in span.facts

        own = self._timeline.by_call.get(call)
        if not (own and was_alone(own)):
            return False
        # Also compare the sequence numbers of the calls' ends. If a worker of release 0.8 has
        # replayed a loop in a new order, even sequential calls are recorded as overlapping.
        return any(was_alone(span) and span.order < own.order for span in missing)

    def _relax(self, call: Call, missing: list[Span]) -> bool:
        """Let `call` and the calls that overlap it return in any order. Return False on divergence.

        Their branches may acquire a semaphore in a different order, or their pool may have shrunk.
        """
        rivals = self._timeline.rivals_among(missing)
        if self._time_for(rivals, call) < self._time_needed(rivals, call):
            # The wait was too short for a timer that may have won a race. Both outcomes of a race
            # may make the same calls, so a different winner would go unnoticed.
            self.diverge(*self._explain(call))  # the next delivery waits twice as long
            return False
        self._relaxed_until = self._timeline.end_of_group(self.place.ended[call])
        return True

    def _on_blocked(self, branch: object) -> None:
        """Handle a stall in which only new or open calls are blocked: rerun, probe or diverge."""
        run, hints, required = self._run, self.hints, self._required()
        self._rerun_if_disturbed()
        if self._has_admitted and run.branches.are_many and self._has_saved():
            raise self._rerun()  # a probe needs a new run that knows what this one has saved
        # If a missing call was made outside concurrent branches, unchanged code cannot have got
        # past it. So only missing parallel calls can be explained by scheduling.
        are_parallel = bool(required) and all("parallel" in span.facts for span in required)
        if are_parallel and not hints.probed and self._postpone(required[0]):
            # Try this before a probe, whose failure could cancel the branch of the missing call.
            raise self._rerun()
        if not hints.probed and (are_parallel or list(self._waiting) != [run.branches.root]):
            self._probe(self._waiting[branch])  # the blocked calls may be holding a semaphore
        else:
            self.diverge(*self._explain(self._waiting[branch]))

    def _postpone(self, missing: Span) -> bool:
        """Delay the blocked branches in the next run, so that `missing` gets their semaphore first.

        Report whether any call was delayed. A probe does not help if the blocked branch owns a task
        group, because its failure cancels the branch of the missing call.
        """
        if self.hints.postponed or self._has_admitted or not self._run.is_awaited():
            return False
        for call in map(self._last_returned.get, list(self._waiting)):
            if call and self.place.ended[call] <= missing.after:
                self.hints.postponed[call] = missing.after + 0.5
        return bool(self.hints.postponed)

    def _probe(self, call: Call) -> None:
        """Start a probe: fail the blocked calls, so that they release any semaphore.

        If the handler then makes all required calls, it is run again. Otherwise the run diverges.
        """
        self._follows_join = self._run.branches.watch_join()
        self._verdict, self._cure = self._explain(call)
        self._moved_at = monotonic()
        self._run.turns.wake_all()
        self._run.limit_handler(self._run.job.offer_patience)

    def _ignores_probe(self, branch: object) -> bool:
        """Report whether `branch` runs on after swallowing the probe's failure.

        Its calls then prove nothing. A loop swallows the failure if each of its items has a task
        group, or a `gather` that returns errors.
        """
        is_next_round = self._follows_join is not None and self._follows_join(branch)
        return is_next_round or branch == self._run.branches.root

    async def on_handler_end(self) -> None:
        """Wait for the result of a probe, if one is running, and then rerun or diverge.

        The missing calls can still come, because a `gather` that has raised leaves its other
        branches running.
        """
        run = self._run
        while self._verdict and not (run.end or run.job.cancelled):
            if not self._is_blocked():
                self._rerun()
            elif self._has_stalled(self._required(), self._patience()):
                break
            else:
                await run.pause()
        self.finish()

    # The following methods decide which missing calls make the run diverge.

    def _required(self) -> list[Span]:
        return self._timeline.missing_before() if self._is_enforced else []

    def _is_blocked(self) -> bool:
        return self._is_enforced and bool(self._patches.owed or self._required())

    def _explain(self, call: Call) -> tuple[str, str]:
        """Return why `call` is blocked, and advice for the user, or "" for the default advice."""
        place = self.place
        call = next((c for c in list(self._waiting.values()) if not place.has_recorded(c)), call)
        if missing := self._required():
            return self._describe_missing(call, missing)
        if self._patches.owed:
            return self._describe_owed_patch(call), ""
        return place.describe_miss(call), ""

    def _describe_owed_patch(self, call: Call) -> str:
        place = f"; its place is {self.place}" if self.place.calls else ""
        return (
            f"wants {call} without asking for the patch {min(self._patches.owed)!r}, which "
            f"it has taken{place}. If that patch was removed, list it in retired_patches"
        )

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
        cure = f"{_MISSING_CURE} {_RACE_CURE}" if may_race else _MISSING_CURE
        is_new_step = call.kind == "step" and not self.place.has_recorded(call)
        if is_new_step and any(is_untimed(self.place.step_of(span.call)) for span in missing):
            cure = f"{_CAUGHT_CURE} {cure}"
        return problem, cure

    # The following methods protect races between workflow calls and timers such as `asyncio.sleep`.

    def _find_overtaken(self, span: Span) -> None:
        """Note the blocked calls that a timer may have overtaken, given that `span` was just made.

        If this call originally followed another call's return directly, but now comes after a
        delay, a timer may have beaten the calls that led to it.
        """
        known = self.hints.overtaken.get(span.call, set())
        is_as_recorded = self._stamps.follows(span.after) if known else not self._stamps.is_late()
        if is_as_recorded or self._has_waited_in_vain:
            return

        def is_pending(call: Call) -> bool:
            return call in self._unreturned or call in self._timeline.missing

        causes = set(itertools.takewhile(is_pending, self._timeline.causes_of(span)))
        # Returning the `known` calls early was not enough. The call may follow a `gather` of
        # several calls, so consider all pending calls that ended before it began.
        if known:
            earlier = (each.call for each in self._timeline.spans if each.order <= span.after)
            causes = set(filter(is_pending, earlier))
        if (causes & self._unreturned) - known and not self.hints.has_false_alarms:
            self._overtaken[span.call] = causes | known
        elif known:
            # Returning the calls early has not helped, so stop looking for overtaken calls in this
            # delivery.
            self._overtaken[span.call] = set()
            self.hints.has_false_alarms = True

    def _note_rivals(self, call: Call, order: float) -> None:
        """Prepare a warning if `call` continues while a call that may have raced it is missing."""
        if self._warning or not self._is_enforced:
            return
        if rivals := self._rivals_of(call, order):
            self._warning = (
                f'"{call.name or call.kind}" could not wait for "{rivals[0].call.name}", '
                "so a native race between them could get another winner"
            )

    def _rivals_of(self, call: Call, order: float) -> list[Span]:
        missing = self._timeline.missing_before(order)
        if self.hints.reruns >= _RERUNS_MAX:  # with no reruns left, any wait may change a race
            return missing
        return self._timeline.rivals_among(missing)

    def _rerun_if_disturbed(self) -> None:
        hints, is_disturbed = self.hints, self._has_waited_in_vain or self._overtaken
        if is_disturbed and self._is_enforced and not self._is_over and hints.reruns < _RERUNS_MAX:
            if not self._has_waited_in_vain:  # returning calls out of order is the last resort
                hints.overtaken |= self._overtaken
            hints.reruns += 1
            raise self._rerun()

    def _rerun(self) -> BaseException:
        run, why = self._run, "the replay begins again"
        if not self._has_admitted:
            # This run has done nothing new, so the handler can be called again in the same
            # delivery.
            return run.stop(RunAgain(why))
        if self._has_saved() or run.working:  # only a new delivery fetches the newly saved calls
            self._given_back = self._given_back or RetryLater(0, why, count_attempt=False)
            return run.stop(self._given_back)
        # The run has saved nothing, so each new delivery would stall at the same point.
        return self.diverge(*self._explain(list(self._stamps.made)[-1]))

    def _has_saved(self) -> bool:
        return self._stamps.clock > self._stamps.resumed

    def finish(self) -> None:
        """Diverge if a probe has failed, or if the job would be released without any progress.

        A release costs no attempt, so without progress the job could be redelivered forever.
        """
        run = self._run
        if run.end and run.end is self._given_back and not run.working:
            self._given_back = None
            if not (self._has_saved() or run.last_order > self._stamps.resumed):
                run.end = None
                self.diverge(*self._explain(list(self._stamps.made)[-1]))
        if self._verdict:
            self.diverge(self._verdict, self._cure)
