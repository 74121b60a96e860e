"""A child that runs beside its parent, and the winner of a race."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, cast

R = TypeVar("R")


class _Parent(Protocol):
    def perform_unnamed(self, label: str, operation: Callable[[], Awaitable[object]]) -> Any: ...
    async def result(self, name: str) -> object: ...
    async def cancel(self, name: str) -> None: ...


class Child(Generic[R]):
    """A child that `Job.start` has started. It belongs to that run of the handler."""

    def __init__(self, parent: _Parent, name: str) -> None:
        self._parent = parent
        self.name = name

    def result(self) -> R:
        """Wait for its result, as `Job.call` does."""
        result = partial(self._parent.result, self.name)
        return cast(R, self._parent.perform_unnamed(f"{self.name}.result", result))

    def cancel(self) -> None:
        """Cancel it, unless it is done."""
        cancel = partial(self._parent.cancel, self.name)
        return cast(None, self._parent.perform_unnamed(f"{self.name}.cancel", cancel))

    def __repr__(self) -> str:
        return f"<Child {self.name!r}>"


class AsyncChild(Child[R]):
    """The type of a child in a coroutine, where its methods are awaited."""

    if TYPE_CHECKING:

        async def result(self) -> R: ...  # type: ignore[override]
        async def cancel(self) -> None: ...  # type: ignore[override]


@dataclass(frozen=True)
class Winner:
    """The child or signal that has ended a `Job.first`."""

    name: str
    value: Any
    """The child's result, or the signal's value. That is True if it has none."""
