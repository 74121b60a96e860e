"""Finds a branch of a coroutine that is on its way to the next call of its workflow.

It may be awaiting a query between two steps. A suspension now would hold it up until the
wait of some other branch ends, perhaps for ever.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterator
from typing import Any

#: The longest that a run waits for a branch which awaits something other than a call.
BRANCH_SECONDS = 5
# A task that waits in these only waits for other tasks.
_JOINS = re.compile(r"asyncio\.(locks\.|queues\.|tasks\._wait)|(asyncio|anyio)\..*\.__aexit__")


class Branches:
    """The asyncio tasks of one run, as far as they are known."""

    def __init__(self, root: asyncio.Task[Any] | None) -> None:
        self._known = {root} if root else set()
        self._calling: set[object] = set()

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        """Surround a call of the workflow."""
        task = asyncio.current_task()
        assert task
        self._known.add(task)
        self._calling.add(task)
        try:
            yield
        finally:
            self._calling.discard(task)

    def any_is_busy(self) -> bool:
        return any(map(self._is_busy, list(self._known)))

    def _is_busy(self, future: asyncio.Future[Any]) -> bool:
        if future.done() or future in self._calling:
            return False
        # asyncio has no public names for these two. Without the second, no branch is busy.
        if gathered := getattr(future, "_children", None):
            return any(map(self._is_busy, gathered))
        if not isinstance(future, asyncio.Task):
            return True
        if not hasattr(future, "_fut_waiter"):
            return False
        awaited = future._fut_waiter  # noqa: SLF001
        if awaited is None or awaited.done():
            return True
        return not _joins_others(future) and self._is_busy(awaited)


def _joins_others(task: asyncio.Task[Any]) -> bool:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        module = frame.f_globals.get("__name__", "")
        if _JOINS.match(f"{module}.{frame.f_code.co_name}"):
            return True
        coroutine = coroutine.cr_await
    return False
