"""The calls that are still open when the handler returns (the rule finish_calls)."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from .._job import JobCancelled
from .logger import JobLogger
from .run import Run


@dataclass(slots=True)
class OpenCall:
    """A call, from when the handler makes it until it returns."""

    label: str
    #: How many calls had returned before.
    returns: int
    #: It needs a time, a signal or a child to end.
    is_wait: bool = False
    #: It is a metered step that may not run yet.
    lacks_budget: bool = False


class Leftovers:
    """Lets the running steps end, and drops the waits that have lost a race."""

    #: The handler has returned. Its branches may still have saved calls to replay.
    has_returned = False
    #: The replay is over too, so no further call begins.
    is_closed = False
    #: The first error of a step that the handler has left behind.
    failure: Exception | None = None
    _failed_at = 0  # the number of the last return that was a failure

    def __init__(self, run: Run) -> None:
        self._run = run
        #: The calls in flight, by branch.
        self.open: dict[object, OpenCall] = {}
        #: How many calls have given the handler a value or a failure.
        self.returns = 0
        self.dropped: list[str] = []

    def on_return(self, call: OpenCall, failure: Exception | None = None) -> None:
        if not self.has_returned:
            self.returns += 1
            if failure:
                self._failed_at = self.returns
            return
        was_handled = self._run.job.saved.steps.get(call.label, {}).get("state") == "caught"
        # The handler has dealt with a `gather` that raised, however many of its steps have failed.
        was_handled |= call.returns < self._failed_at
        if not (call.is_wait or was_handled):
            self.failure = self.failure or failure

    def refusal(self) -> BaseException:
        """Return what ends a branch. asyncio would log any other error of a task as unhandled."""
        kind = asyncio.CancelledError if self._run.is_awaited() else JobCancelled
        return kind("the run has ended")

    async def finish(self) -> None:
        run, job = self._run, self._run.job
        self.is_closed = True
        for name in list(job.open_steps):
            self.warn_of_step(name)
        while self._has_work():
            job.raise_if_cancelled()
            await run.pause()
        if run.end or self.failure:
            return
        for call in list(self.open.values()):
            if call.is_wait and call.returns < self.returns:
                self.dropped.append(call.label)
                text = "job %s has returned, and drops the open wait %r"
                JobLogger(job).info(text, job.id, call.label)

    def _has_work(self) -> bool:
        run = self._run
        if run.working or (run.job.may_suspend and not run.end):
            return True
        return not all(call.is_wait or call.lacks_budget for call in list(self.open.values()))

    def warn_of_step(self, name: str) -> None:
        job = self._run.job
        problem = (
            f"job {job.id} has returned while the step {name!r} was running, "
            "so it waits for that step, and runs nothing after it"
        )
        job.strictness.warn(f"step {name!r} is left behind", problem, "await the step")
