"""The waits of one run, for times, signals, children and budgets.

A wait without concurrent calls suspends the job with its own request. A wait that is concurrent
with other calls is recorded and then *parked*: it blocks in the worker. Once all calls are parked,
the job is suspended until any of them ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import math
import time
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from functools import cache, partial

from .._clock import monotonic
from .._durations import Duration, duration, seconds
from .._job import mistake
from .._tasks.spans import records_spans, step_span
from .._values import JSON, read_time
from .branches import BRANCH_SECONDS
from .failures import Failures
from .leftovers import OpenCall
from .line import Line, Position
from .logger import JobLogger
from .run import Run, counted
from .sequencer import Sequencer
from .turns import Bell

_WAIT_DAYS_MAX = 400
_FINAL = ("done", "timed_out", "caught")
# While a slow step keeps the job from being suspended, the parked waits poll the broker. Together
# they send about one request per this interval.
_ASK_SECONDS = 0.5
# The name under which a metered step waits for its budget. No real call can have an empty name.
_BUDGET = ""

#: Converts the value of a signal, given its step. It raises TypeError if validation fails.
type LoadSignal = Callable[[JSON], object]


def deadline_fields(limit: Duration | datetime | None) -> JSON:
    if limit is None:
        return {}
    if isinstance(limit, datetime) and limit.utcoffset() is None:
        problem = "the end of a wait needs a time zone, as in datetime.now(timezone.utc)"
        raise mistake(ValueError(problem))
    if isinstance(limit, timedelta):
        limit = limit.total_seconds()
    if isinstance(limit, (int, float)):
        limit = max(limit, 0)  # a duration computed from the clock may be negative in a replay
    length = limit.timestamp() - time.time() if isinstance(limit, datetime) else seconds(limit)
    if length > _WAIT_DAYS_MAX * 86400:
        raise mistake(
            ValueError(f"a wait may end {_WAIT_DAYS_MAX} days ahead at most, not {limit}")
        )
    if isinstance(limit, datetime):
        return {"until": limit.isoformat()}
    return {"timeout": duration(length)}


def unheard_rivals(step: JSON, names: list[str]) -> list[str]:
    """Return the signals and children in `names` that would not wake the job from `step`.

    `step` is the saved record of a `Job.first` call.
    """
    if step.get("state") != "waiting" or "wake_mask" not in step:
        return []
    mask = int(step["wake_mask"], 16)
    bits = {name: hashlib.sha256(name.encode()).digest()[7] % 64 for name in names}
    return [name for name in names if not mask >> bits[name] & 1]


def _emit_span(step: JSON) -> None:
    if records_spans():
        # The broker's clock may be ahead of ours, so keep the span from starting in the future.
        now = datetime.now(UTC)
        began = min(read_time(step["time"]), now) if "time" in step else now
        with step_span("wait", step["name"], began):
            pass


class OpenWaits:
    """Sends the waits of a run, and decides when its job is suspended."""

    def __init__(
        self,
        run: Run,
        failures: Failures,
        replay: Sequencer,
        prepare: Callable[[], Awaitable[None]],
    ) -> None:
        self._run = run
        self._failures = failures
        self._replay = replay
        self.line = Line(run, prepare)
        self._parked: dict[Bell, str] = {}  # blocked waits; the oldest sends the suspension
        self._prepare = prepare
        #: Maps the name of a new wait to a function that returns the metadata to store with it.
        self.new_facts: dict[str, Callable[[], JSON]] = {}

    async def wait(self, position: Position, saved: JSON, load: LoadSignal | None = None) -> JSON:
        """Wait until the wait at `position` has ended, and return its step.

        With `load`, set aside the signals that fail validation.
        """
        run = self._run
        if saved.get("state") in _FINAL:
            return saved
        step = await self._wait_with_others(position, bool(saved), load)
        if not saved and position.fields["kind"] != "set":
            run.reset_failures()
        _emit_span(step)
        return step

    async def hold(self, position: Position, load: LoadSignal | None = None) -> JSON:
        """Send a wait without suspending the job, and return its step.

        If the wait has already ended, this request makes the broker give it a sequence number,
        which orders it among the workflow's other ended calls.
        """
        step = await self._send(position, {"hold": True}, load)
        if step["state"] == "waiting":
            self.line.leave(position)
        return step

    async def wait_for_budget(self, step: str, call: OpenCall) -> None:
        """Return once the rate limits of the job's key and queue are no longer overdrawn."""
        run = self._run
        while True:
            with await run.work():
                await self._prepare()
                answer = await run.post("/step", {"action": "meter", "hold": True})
            if "budget" not in answer:
                return
            call.lacks_budget = True
            await self._park(_BUDGET)
            call.lacks_budget = False

    async def take_turn(self) -> contextlib.AbstractContextManager[None]:
        """Wait until no other call is working, and return a block that may suspend the job."""
        run = self._run
        if run.is_awaited():
            await asyncio.sleep(0)  # lets the other calls of a `gather` begin
        with counted(run.resting):
            await run.until(
                lambda: not (run.working or run.job.may_suspend or self._failures.untold)
            )
        return run.suspending()

    async def _wait_with_others(
        self, position: Position, is_recorded: bool, load: LoadSignal | None
    ) -> JSON:
        run, fields = self._run, position.fields
        if await run.stays(lambda: len(run.calls) == 1 and not self._has_busy_branch()):
            # This is the only call, so its own request can suspend the job.
            run.job.raise_if_cancelled()
            with run.suspending():
                return await self._send(position, {}, load)
        # A wait for children or an already recorded timer needs no request before it is parked. A
        # signal wait always sends one, because each run is offered the signals that were set aside.
        needs_request = fields["kind"] != "set" and not (fields["kind"] == "wait" and is_recorded)
        if not needs_request and position.arrival == math.inf:
            await self._park(fields["name"])
        while True:
            step = await self.hold(position, load)
            if step["state"] != "waiting":
                return step
            await self._park(fields["name"])

    def _has_busy_branch(self) -> bool:
        return self._run.is_awaited() and self._run.branches.any_task_is_busy()

    async def _park(self, name: str) -> None:
        """Block until the wait `name` may have ended. Suspend the job if all calls are blocked."""
        run, parked, mine = self._run, self._parked, Bell(self._run.is_awaited())
        began = last_call = monotonic()

        def may_suspend() -> bool:
            nonlocal last_call
            is_oldest = len(run.calls) == len(parked) and next(iter(parked.copy()), None) is mine
            if not is_oldest or run.job.may_suspend:
                last_call = monotonic()
                return False
            # A busy branch may be about to make another call, so give it some time first.
            return monotonic() > last_call + BRANCH_SECONDS or not self._has_busy_branch()

        def is_due() -> bool:
            is_held_up = bool(run.working) and monotonic() > began + _ASK_SECONDS * len(parked)
            return mine not in parked or is_held_up

        parked[mine] = name
        run.resting.add(mine)
        self.wake_oldest()
        try:
            while not is_due():
                await run.until(lambda: is_due() or may_suspend(), mine)
                if await run.stays(may_suspend):
                    await self._suspend()
        finally:
            self._unpark(mine)

    def wake_oldest(self) -> None:
        """If all calls are parked, let the oldest suspend the job without waiting for its poll.

        A thread does not do so. It may be about to make its next call, and nobody can see that.
        """
        run = self._run
        if len(run.calls) == len(self._parked) and run.is_awaited() and not run.end:
            for oldest in list(self._parked)[:1]:
                oldest.ring()

    def _unpark(self, call: Bell) -> None:
        self._parked.pop(call, None)
        self._run.resting.discard(call)

    async def _suspend(self) -> None:
        names = list(dict.fromkeys(self._parked.values()))
        with self._run.suspending():
            await self._prepare()
            # A metered step is waiting for its rate limit. The job resumes only when that limit
            # allows it, so its other waits may end late.
            if _BUDGET in names:
                await self._run.post("/step", {"action": "meter"})
                ready = [_BUDGET]
            else:
                answer = await self._run.post("/step", {"action": "suspend", "steps": names})
                ready = answer["ready"]
            for call, name in list(self._parked.items()):
                if name in ready:
                    self._unpark(call)
                    call.ring()

    async def _send(self, position: Position, options: JSON, load: LoadSignal | None) -> JSON:
        path, fields = "/wait", position.fields | options
        if load or "hold" in fields or fields["kind"] == "first":
            path, fields = "/step", fields | {"action": "wait", "check": bool(load)}
        while True:
            step: JSON = (await self._request(position, path, fields))["step"]
            if not (load and step["state"] == "waiting" and step.get("offer")):
                return step
            fields = fields | {"offer": step["offer"], "set_aside": False}
            try:
                load(step)
            except Exception as error:  # a validator may raise anything
                job = self._run.job
                JobLogger(job).warning("a signal for job %s is set aside: %s", job.id, error)
                fields["set_aside"] = True
                self.line.move_on(position)

    async def _request(self, position: Position, path: str, fields: JSON) -> JSON:
        run, is_held = self._run, "hold" in fields
        # A request that only gets a signal offered cannot end its wait, so it needs no turn. A call
        # that runs during a replay cannot wait for the others, which the replay may be blocking.
        gets_offer = fields.get("check") and position.has_signal and fields.get("set_aside", True)
        may_line_up = is_held and not (gets_offer or self._replay.owes_calls)
        if may_line_up and not await run.stays(partial(self.line.is_alone, position)):
            return await self.line.send(position, cache(partial(self._with_facts, fields)))
        with await run.work() if is_held else contextlib.nullcontext():
            await self._prepare()
            return await run.in_order(run.post(path, self._with_facts(fields)))

    def _with_facts(self, fields: JSON) -> JSON:
        new_facts = self.new_facts.pop(fields["name"], None)
        return fields | self._run.job.notes.attach(new_facts()) if new_facts else fields
