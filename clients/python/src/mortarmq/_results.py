"""How the children of a set have ended."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, cast, overload

from ._errors import AuthError
from ._loop import block_on
from ._values import JSON, Value, read_bytes

if TYPE_CHECKING:
    from ._task import Task
    from ._workflow import Workflow

R = TypeVar("R")

_PAGE_CHILDREN_MAX = 1000
_NAMED_FAILURES_MAX = 10
_FAILURE_CHARS_MAX = 200


@dataclass(frozen=True)
class Outcome(Generic[R]):
    """The end of one child, from `map` with `allow_failures`."""

    #: The position of its item, from 0.
    index: int
    #: The child's id.
    job: str
    state: Literal["done", "dead", "cancelled"]
    result: R | None
    error: str | None

    @property
    def ok(self) -> bool:
        return self.state == "done"


class Results(Sequence[R]):
    """What `map` returns, in the order of its items. One page of it is in memory at a time.

    In a coroutine use `async for`: other reads block the event loop for each further page.
    """

    def __init__(
        self, workflow: Workflow, step: JSON, task: Task[..., Any], as_outcomes: bool
    ) -> None:
        self._workflow = workflow
        self._name: str = step["name"]
        self._indexes = range(step["children"]["spawned"])
        self._task = task
        self._as_outcomes = as_outcomes
        self._page: dict[int, JSON] = {}
        #: How many children are dead or cancelled.
        self.failed: int = step["children"]["failed"]

    def __len__(self) -> int:
        return len(self._indexes)

    @overload
    def __getitem__(self, index: int) -> R: ...
    @overload
    def __getitem__(self, index: slice) -> list[R]: ...
    def __getitem__(self, index: int | slice) -> R | list[R]:
        if isinstance(index, slice):
            return [self[i] for i in self._indexes[index]]
        index = self._indexes[index]
        return self._load(self._page.get(index) or block_on(self._read(index)))

    def __iter__(self) -> Iterator[R]:
        return map(self.__getitem__, self._indexes)

    async def __aiter__(self) -> AsyncIterator[R]:
        for index in self._indexes:
            yield await self._get(index)

    async def _get(self, index: int) -> R:
        return self._load(self._page.get(index) or await self._workflow.io(self._read(index)))

    async def _read(self, index: int) -> JSON:
        """Replace the page by one that has this child."""
        # A reader that goes backwards gets the page that ends here.
        back = min(len(self._page), _PAGE_CHILDREN_MAX) - 1 if index + 1 in self._page else 0
        after = max(index - back, 0)
        while True:
            page = await self._workflow.read("/children", {"set": self._name, "after": after})
            self._page = {child["index"]: child for child in page["items"]}
            if index in self._page:
                return self._page[index]
            after = page["next"]

    def _load(self, child: JSON) -> R:
        id, result = child.get("job", ""), None
        if child.get("result_withheld"):
            text = "is done, but this worker may not read the results of its queue"
            raise AuthError(f"child {child['index']} {text}", "NOT_PERMITTED")
        if child["state"] == "done":
            result = self._task._load_result(id, Value(read_bytes(child, "result")))
        if self._as_outcomes:
            result = Outcome(child["index"], id, child["state"], result, child.get("error"))
        return cast(R, result)

    async def _describe_failures(self) -> str:
        named = min(self.failed, _NAMED_FAILURES_MAX)
        failed: list[JSON] = []
        query = {"set": self._name, "state": "failed", "max": named, "after": "0"}
        while query["after"] and len(failed) < named:
            page = await self._workflow.io(self._workflow.read("/children", query))
            failed += page["items"]
            query["after"] = page.get("next")
        # Lists of jobs show the last line that is not indented.
        lines = [f"{self.failed} of {len(self)} children of {self._name!r} failed:"]
        for child in failed[:named]:
            job = f", job {child['job']}," if child.get("job") else ""
            lines.append(f"  child {child['index']}{job} is {child['state']}: {_gist(child)}")
        lines.append("  Retry this job to run them again, or retry it with --skip-failed.")
        return "\n".join(lines)

    def __repr__(self) -> str:
        return f"<Results of {self._name!r}: {len(self)} children, {self.failed} failed>"


def _gist(child: JSON) -> str:
    """Return the line of a child's error that names it. A traceback of Python has it last."""
    lines: list[str] = child.get("error", "").strip().split("\n")
    return lines[-1 if lines[0].startswith("Traceback") else 0][:_FAILURE_CHARS_MAX]
