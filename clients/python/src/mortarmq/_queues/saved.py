"""What the earlier runs of a workflow have recorded."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from .._values import JSON

K = TypeVar("K")
V = TypeVar("V")

_DOUBLINGS_MAX = 10
#: The status in which a task with `at_most_once` records its start.
START_KEY = "mortarmq.started"


@dataclass
class Saved:
    """One fetch of a workflow. A later fetch may share its steps, so no run changes those."""

    steps: dict[str, JSON] = field(default_factory=dict)
    status: dict[str, JSON] = field(default_factory=dict)
    #: The status START_KEY. It is not among the others, because no replay sets it.
    start: JSON = field(default_factory=dict)
    restarts: int = 0
    #: Those of the last restart.
    arguments: bytes | None = None
    #: The untaken ones.
    signals: list[JSON] = field(default_factory=list)
    #: The calls at which the last run stopped. It is None if the broker keeps no place.
    place: list[JSON] | None = None
    patches: list[JSON] = field(default_factory=list)
    #: An operator has let the job go on under new code.
    proceed: bool = False
    #: How often in a row it has been held.
    holds: int = 0
    #: A retry from a step has forgotten some.
    has_forgotten: bool = False
    #: With it, the broker sends only what has changed since this fetch.
    cache_token: str = field(default="", compare=False)
    #: The pages of children of its final sets, by the set's name and the first index.
    pages: dict[tuple[str, int], JSON] = field(default_factory=dict, compare=False)
    #: The bytes of each step and page, and their limit for further pages. Only a cache sets them.
    sizes: dict[object, int] = field(default_factory=dict, compare=False)
    bytes_max: int = field(default=0, compare=False)
    # Each index has the names of the steps that it lacks.
    _indexes: dict[object, tuple[dict[Any, Any], list[str]]] = field(
        default_factory=dict, compare=False, init=False
    )

    @property
    def patience_factor(self) -> int:
        return 1 << min(self.holds, _DOUBLINGS_MAX)

    @property
    def size(self) -> int:
        return sum(self.sizes.values()) + len(self.arguments or b"")

    def extend(self, older: Saved) -> None:
        """Add what an incremental fetch has left out."""
        for entries, (table, stale) in older._indexes.copy().items():
            self._indexes[entries] = table, [*stale, *self.steps]
        self.sizes = older.sizes.copy()
        for name in self.steps:
            self.sizes.pop(name, None)
        self.steps = older.steps | self.steps
        self.arguments, self.pages = older.arguments, older.pages.copy()

    def index(self, entries: Callable[[JSON], Iterable[tuple[K, V]]]) -> dict[K, V]:
        """Return the entries of all steps, for reading. A wake computes only those that changed.

        So a step that changes can add entries and replace them, but cannot remove any.
        """
        if not self.steps:
            return {}
        table, stale = self._indexes.get(entries) or ({}, list(self.steps))
        if stale:
            table = table.copy()
            for name in stale:
                table.update(entries(self.steps[name]))
            self._indexes[entries] = table, []
        return table

    def keep_page(self, name: str, after: int, page: JSON) -> None:
        """Keep a page of children for later wakes, if it is final and there is room."""
        is_final = self.steps.get(name, {}).get("state") in ("done", "caught")
        is_whole = not any(child.get("result_withheld") for child in page["items"])
        if self.bytes_max and is_final and is_whole:
            size = len(json.dumps(page))
            if self.size + size <= self.bytes_max:
                self.pages[name, after], self.sizes[name, after] = page, size
