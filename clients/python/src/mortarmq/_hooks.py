"""The tasks that the broker starts when a job is dead or cancelled."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeAlias
from urllib.parse import quote

from ._loop import block_on, on_io_loop

HOOKS = ("on_dead", "on_cancel")


def step_key(workflow: str, restarts: int, name: str) -> str:
    return f"{workflow}.{restarts}:{name}" if restarts else f"{workflow}:{name}"


@dataclass(frozen=True)
class EndedChild:
    """A child that is done, from `Ended.children`."""

    name: str
    """The name of its `call`, `start` or `map`."""
    result: Any = None
    """As plain JSON."""
    index: int = 0
    """The position of its item in a `map`."""


#: Returns the next children, or None after the last. It is for the I/O loop.
NextPage: TypeAlias = Callable[[], Coroutine[Any, Any, "list[EndedChild] | None"]]


class EndedChildren:
    """What `Ended.children` returns. In a coroutine, read it with `async for`."""

    def __init__(self, open_pages: Callable[[], NextPage]) -> None:
        self._open_pages = open_pages

    def __iter__(self) -> Iterator[EndedChild]:
        next_page = self._open_pages()
        while (page := block_on(next_page())) is not None:
            yield from page

    async def __aiter__(self) -> AsyncIterator[EndedChild]:
        next_page = self._open_pages()
        while (page := await on_io_loop(next_page())) is not None:
            for child in page:
                yield child


class Ended:
    """The argument of a hook: the job that has ended. A test may make one itself.

    If the worker could not read `error`, `steps` and `children`, they raise the reason.
    """

    def __init__(
        self,
        *,
        job: str = "",
        queue: str = "",
        task: str = "",
        state: str = "dead",
        reason: str = "",
        arguments: dict[str, Any] | None = None,
        error: str | Exception | None = None,
        steps: dict[str, Any] | Exception | None = None,
        children: Sequence[EndedChild] | EndedChildren | Exception = (),
        begun: Iterable[str] | None = None,
        workflow_id: str = "",
        restarts: int | Exception = 0,
    ) -> None:
        self.job = job
        """Its id."""
        self.queue = queue
        self.task = task
        self.state = state
        """"dead" or "cancelled"."""
        self.reason = reason
        """As in a lookup, such as "rejected"."""
        self.arguments = arguments or {}
        """By name, as its function got them.

        They are plain JSON if this app cannot convert them.
        """
        self._error = error
        self._steps = steps or {}
        self._children = children
        self.begun: frozenset[str] | None = None if begun is None else frozenset(begun)
        """The names of all steps and children that may have had an effect, even without a result.

        It is None if the starts are not known, as in a workflow from before the edition. Use
        `may_have_begun`, which allows for that.
        """
        self._workflow_id = workflow_id or job
        self._restarts = restarts

    def may_have_begun(self, name: str) -> bool:
        """Report whether a step or child is in `begun`, or the starts are not known.

        Args:
            name: The name of the step or child.
        """
        return self.begun is None or name in self.begun

    def step_key(self, name: str) -> str:
        """Return the idempotency key that a step of the ended job had as `Job.step_key`.

        Args:
            name: The name of the step, which need not have begun.
        """
        if isinstance(self._restarts, Exception):
            raise self._restarts
        return step_key(self._workflow_id, self._restarts, name)

    @property
    def error(self) -> str | None:
        """The error of its last attempt, if any."""
        if isinstance(self._error, Exception):
            raise self._error
        return self._error

    @property
    def steps(self) -> dict[str, Any]:
        """The values of the steps that have succeeded, as plain JSON, by name.

        A child is here only if the job has got its result, so look for one in `children`.
        """
        if isinstance(self._steps, Exception):
            raise self._steps
        return self._steps

    def children(self) -> EndedChildren:
        """Page through its children that are done, also those that it has not waited for."""
        if isinstance(self._children, Exception):
            raise self._children
        if isinstance(self._children, EndedChildren):
            return self._children
        given = list(self._children)

        def open_pages() -> NextPage:
            pages = iter([given])

            async def next_page() -> list[EndedChild] | None:
                return next(pages, None)

            return next_page

        return EndedChildren(open_pages)

    def __repr__(self) -> str:
        return f"<Ended {self.job} of task {self.task}, {self.state}>"


class Hook(Protocol):
    """A task that takes an `Ended`."""

    def __call__(self, ended: Ended, /) -> object: ...
    def _hook_text(self) -> str: ...


def hook_text(hook: Hook | str) -> str:
    """Return a task, or the name of one in the job's own queue, as the broker takes it."""
    if isinstance(hook, str):
        return quote(hook, safe="")
    if not hasattr(hook, "_hook_text"):
        raise TypeError(f"a hook is a task or the name of one, not {hook!r}: add @app.task to it")
    return hook._hook_text()  # noqa: SLF001
