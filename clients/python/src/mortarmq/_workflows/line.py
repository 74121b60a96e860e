"""Ends concurrent waits in the order in which they became ready before the run.

The broker numbers waits in the order of their requests, and they return by those numbers, now and
in each replay. See docs/design/deploys.md.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass

from .._clock import monotonic
from .._values import JSON, to_json
from .branches import BRANCH_SECONDS
from .head_start import HeadStart
from .run import Run
from .turns import Bell

_WAITS_MAX = 256
# Chosen so that a request passes a proxy with a limit of 1 MiB.
_REQUEST_BYTES_MAX = 1 << 19


@dataclass(eq=False, slots=True)
class Position:
    """The position of one wait in the line."""

    fields: JSON
    branch: object
    #: When the earliest event came that can end the wait. It is infinite if none had come.
    arrival: float = 0
    #: Whether that event is a signal that no wait has consumed.
    has_signal: bool = False
    #: Says why the wait's response is not enough to return. It is "result" if a `first` must still
    #: ask for the result of its child, and "raise" if a failure must still be raised.
    needs: str = ""
    #: Returns the wait's request. It is set from when the request is ready until it has been sent.
    build: Callable[[], JSON] | None = None
    answer: JSON | None = None
    answered_at: float = 0
    #: For a failure: whether its call has raised it, or has been cancelled.
    is_over: bool = False
    bell: Bell | None = None


class Line:
    """The waits of a run that are ready, and those that must not overtake them."""

    def __init__(self, run: Run, prepare: Callable[[], Awaitable[None]]) -> None:
        self._run = run
        self._prepare = prepare
        self._positions: dict[Position, None] = {}
        #: Maps the index of a saved signal to the wait that has consumed it, or is about to.
        self._claims: dict[int, Position] = {}
        self._failure: Position | None = None  # the last wait that has ended with a failure
        self._sender: dict[None, Position] = {}  # `setdefault` makes it a lock for any branch
        self._head_start = HeadStart(run)
        self._is_delayed = False  # whether the head start has kept the next wait back

    def is_alone(self, position: Position) -> bool:
        has_others = len(self._positions) > (position in self._positions)
        return not (has_others or self._head_start.delays(position.arrival, position.branch))

    @contextlib.contextmanager
    def join(self, fields: JSON, needs_request: bool) -> Iterator[Position]:
        """Give a wait its position during a block. If it is ready, it blocks the later waits."""
        position = Position(fields, self._run.branch())
        if needs_request:
            self.move_on(position)
        try:
            yield position
        finally:
            step = position.answer["step"] if position.answer else {}
            if position.needs == "raise" and step.get("state") == "failed":
                self._failure = position
            else:
                self.leave(position)

    def move_on(self, position: Position) -> None:
        """Move a wait to the next event that can end it, as when its signal fails validation."""
        saved, fields, passed = self._run.job.saved, position.fields, position.arrival
        step = saved.steps.get(fields["name"], {})
        has_failed = step.get("children", {}).get("failed") and not fields.get("allow_failures")
        arrival, needs = step.get("arrival", math.inf), "raise" if has_failed else ""
        if position.has_signal:
            del self._claims[next(i for i, by in self._claims.copy().items() if by is position)]
            position.has_signal = False
        # A new question takes no signal that came before it.
        if step["state"] == "waiting" if step else "question" not in fields:
            for name in fields.get("sets", ()):
                if (ended := saved.steps.get(name, {}).get("arrival", math.inf)) < arrival:
                    arrival, needs = ended, "result"
            names = fields.get("signals") or [fields.get("signal")]
            for index, signal in enumerate(saved.signals):
                is_wanted = signal["name"] in names and not signal.get("unasked")
                is_next = is_wanted and passed < signal.get("arrival", math.inf) < arrival
                if is_next and self._claims.setdefault(index, position) is position:
                    arrival, needs, position.has_signal = signal["arrival"], "", True
                    break
        position.arrival, position.needs = arrival, needs
        if arrival < math.inf:
            self._positions[position] = None
        else:
            self.leave(position)

    def leave(self, position: Position) -> None:
        position.arrival, position.has_signal, position.needs = math.inf, False, ""
        if self._positions.pop(position, True) is None:
            self._wake_one()

    def on_call_end(self, branch: object) -> None:
        if (failure := self._failure) and failure.branch == branch:
            failure.is_over = True
        self._head_start.on_call_end(branch)
        if self._is_delayed:
            self._wake_one()

    async def send(self, position: Position, build: Callable[[], JSON]) -> JSON:
        """Send the request that `build` returns, after those of the waits that were ready earlier.

        The branch then has its turn as after `Run.in_order`.
        """
        run = self._run
        position.bell = Bell(run.is_awaited())
        position.answer, position.build = None, build
        self._positions[position] = None

        def can_go_on() -> bool:
            # A failure is raised only once all other calls are resting.
            is_behind_failure = not position.answer and self._is_blocked_by_failure()
            (run.resting.add if is_behind_failure else run.resting.discard)(position)
            return bool(position.answer) or (not is_behind_failure and self._can_send())

        try:
            while not position.answer:
                await run.until(can_go_on, position.bell)
                # Let the handler open the other waits of a race first.
                if not position.answer and await run.stays(can_go_on):
                    await self._send_due(position)
        finally:
            run.resting.discard(position)
            position.build = None
        return position.answer

    def _wake_one(self) -> None:
        for position in list(self._positions):
            if position.build and position.bell:
                position.bell.ring()
                return

    def _can_send(self) -> bool:
        positions = reversed(list(self._positions))  # the last to join is the last to be ready
        if self._sender or not all(each.build or each is self._failure for each in positions):
            return False
        self._is_delayed = self._is_too_early()
        return not self._is_delayed

    def _is_too_early(self) -> bool:
        """Report whether the next wait would cut short the head start of an earlier one."""
        run, lined_up = self._run, [each for each in list(self._positions) if each.build]
        first = min(lined_up, key=lambda each: each.arrival, default=None)
        if not (first and self._head_start.delays(first.arrival, first.branch)):
            return False
        is_at_rest = len(run.calls) <= len(run.resting.union(lined_up))
        return not is_at_rest or self._head_start.is_in_use()

    def _is_blocked_by_failure(self) -> bool:
        """Report whether a failure has its response, and the handler has not acted on it yet.

        The next request would save the failure as caught, which the handler may not intend.
        """
        run, failure = self._run, self._failure
        if not failure:
            return False
        if not failure.is_over:
            return True
        is_recent = monotonic() < failure.answered_at + BRANCH_SECONDS
        return is_recent and (not run.has_handler or run.branches.any_task_is_busy())

    def _due(self) -> list[Position]:
        """Return the waits whose requests can be sent together, earliest first."""
        run, due, joiners = self._run, list[Position](), set[object]()
        for position in sorted(self._positions.copy(), key=lambda each: each.arrival):
            if not position.build or len(due) == _WAITS_MAX:
                break
            if position.arrival < math.inf:
                joiners.add(run.branches.joiner_of(position.branch))
                if len(joiners) > 1:  # it may race the earlier ones, which get a head start
                    break
            # A failure cannot lose a race if the handler joins its calls. It is then raised last,
            # so that it is not saved as caught before the handler has seen it. Nobody can see
            # whether threads are joined.
            if position.needs == "raise" and (not run.is_awaited() or run.branches.watch_join()):
                position.needs = ""
            due.append(position)
            if position.needs:
                break
        return due

    async def _send_due(self, sender: Position) -> None:
        run = self._run
        if self._sender.setdefault(None, sender) is not sender:
            return
        try:
            if self._failure:
                self.leave(self._failure)
                self._failure = None
            with await run.work():
                await self._prepare()
                await self._send_together(self._due())
        finally:
            self._sender.clear()
            self._wake_one()

    async def _send_together(self, due: list[Position]) -> None:
        run, sent, size = self._run, dict[Position, JSON](), 0
        for position in due:
            request = position.build() if position.build else {}
            size += len(to_json(request))
            if sent and size > _REQUEST_BYTES_MAX:
                break
            if request:
                sent[position] = request
                run.expect_order(position.branch)
        answers: list[JSON] = []
        try:
            answers = await self._post(list(sent.values()))
        finally:
            # If this branch is cancelled, another one repeats the requests.
            pairs = zip(sent, answers or [{}] * len(sent), strict=True)
            awaited = [(position, answer) for position, answer in pairs if position.build]
            for position, answer in awaited:
                run.note_order(position.branch, answer.get("order", 0))
        if ready := [position for position, _ in awaited if position.arrival < math.inf]:
            self._head_start.begin(ready[-1].arrival, ready[-1].branch)
        for position, answer in awaited:
            position.build = None
            if not position.needs:
                self._positions.pop(position, None)
            position.answer, position.answered_at = answer, monotonic()
            if position.bell:
                position.bell.ring()

    async def _post(self, requests: list[JSON]) -> list[JSON]:
        run = self._run
        if len(requests) < 2 or (run.job.backend and run.job.backend.is_fake):
            return [await run.post("/step", request) for request in requests]
        common = {"receipt": run.job.item["receipt"], "checked": True}
        further = [common | request for request in requests[1:]]
        answer = await run.post("/step", requests[0] | {"further": further})
        return [answer, *answer["further"]]
