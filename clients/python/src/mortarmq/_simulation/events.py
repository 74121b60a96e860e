"""What the outside world does during a simulation."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from .._errors import ConflictError, NotFoundError
from .plan import FAULTS, KINDS, Plan

#: True while an event or a fake service runs, and not the worker. No faults are injected there.
is_outside = contextvars.ContextVar("mortarmq_outside", default=False)
#: The name of the event that is happening, if it may happen twice.
repeatable_event = contextvars.ContextVar("mortarmq_event", default="")


class Events:
    """The events of one scenario."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.pending: dict[str, Callable[[], object]] = {}
        self._certain: set[str] = set()
        self._happened: dict[str, bool] = {}
        #: Maps the name of an event that may happen twice to the name of its second occurrence,
        #: which becomes pending once the first has fired.
        self._repeats: dict[str, str] = {}
        #: Predicates that block events: while any of them is true, no event interrupts a job.
        self.obstacles: list[Callable[[], object]] = []
        #: Whether events may call `asyncio.run`. They then cannot run on the thread of a job's
        #: loop.
        self.may_start_loops = False

    def add(
        self, name: str, action: Callable[[], object], is_certain: bool, may_repeat: bool
    ) -> None:
        is_text = isinstance(name, str) and name.isprintable() and name == name.strip()
        if not (is_text and name) or ";" in name or "#" in name:
            raise ValueError(f'the name of an event is text without ";" and "#", not {name!r}')
        if name in (*self._happened, *FAULTS, *KINDS):
            raise ValueError(f"{name!r} is already the name of an event or a fault")
        if not callable(action):
            raise TypeError(f"event {name!r} takes a function, such as a lambda, not {action!r}")
        # An event may happen in the middle of a job, and must not see that job's context.
        context = contextvars.copy_context()
        context.run(is_outside.set, True)
        if may_repeat:
            context.run(repeatable_event.set, name)
            again = self._repeats[name] = f"{name} again"
            self.add(again, action, False, False)  # reserves the name
            del self.pending[again]
        self.pending[name] = lambda: context.run(action)
        self._happened[name] = False
        if is_certain:
            self._certain.add(name)

    def has_happened(self, name: str) -> bool:
        if name not in self._happened:
            raise ValueError(f"the scenario has no event {name!r}, only {list(self._happened)}")
        return self._happened[name]

    def next_certain(self) -> str | None:
        return next((name for name in self.pending if name in self._certain), None)

    def offer(self, point: str, faults: Sequence[str]) -> str | None:
        """Fire the events that the fault plan puts at `point`, and return its fault, if any."""
        if any(obstacle() for obstacle in self.obstacles):
            return self._plan.choose(point, faults)
        while (choice := self._plan.choose(point, [*faults, *self.pending])) in self.pending:
            self.fire(choice)
        return choice

    def fire(self, name: str) -> None:
        action = self.pending.pop(name)
        if name in self._repeats:
            self.pending[self._repeats[name]] = action
        try:
            if self.may_start_loops and asyncio._get_running_loop():
                with ThreadPoolExecutor(1) as thread:
                    result = thread.submit(contextvars.Context().run, action).result()
            else:
                result = action()
        except (NotFoundError, ConflictError) as refusal:
            self._plan.tell(f"{name} is ignored: {refusal.message}")
            return
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(f"event {name!r} is not awaited, so it must use the blocking calls")
        self._happened[name] = True
