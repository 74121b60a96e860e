"""Finds the branches of a handler that are on their way to the next call of its workflow.

One may be awaiting a query between two steps. A suspension now would hold it up until the
wait of some other branch ends, perhaps for ever. And a replay would take it for absent.
"""

from __future__ import annotations

import asyncio
import gc
import re
import sys
import threading
import traceback
from collections.abc import Iterator
from contextvars import Context
from types import FrameType
from typing import Any

from .._host import is_green
from .._queues.held import HeldJob, running_task

#: The longest that a run waits for a branch which awaits something other than a call.
BRANCH_SECONDS = 5
# A task that waits in these only waits for other tasks of its run.
_JOINS = re.compile(r"asyncio\.tasks\._wait|(asyncio\.taskgroups|anyio\._backends.*)\.__aexit__")
# In these too, unless the lock or the queue is shared with other jobs.
_RESTS = re.compile(r"asyncio\.(locks\.|queues\.|tasks\._wait)|(asyncio|anyio)\..*\.__aexit__")
_EXECUTOR = "concurrent.futures.thread"


class Branches:
    """The asyncio tasks and the threads of one run. A thread is known by its number."""

    def __init__(self, job: HeldJob, owner: object) -> None:
        self._job = job
        self.owner = owner  # the handler's Job
        self.root: object = job.root_task or job.root_thread
        #: A call has come from another branch than the handler's own.
        self.are_many = False
        self._known: set[object] = {self.root} if self.root else set()
        self._calling: set[object] = set()
        self._older_threads = set(threading.enumerate() if job.saved.steps else ())

    def begin_call(self, branch: object) -> None:
        self.root = self.root or branch
        self.are_many |= branch != self.root
        self._known.add(branch)
        self._calling.add(branch)

    def end_call(self, branch: object) -> None:
        self._calling.discard(branch)

    def is_one_branch(self, branch: object) -> bool:
        """A thread of a pool runs several, one after the other."""
        return branch == self.root or isinstance(branch, asyncio.Task)

    def any_task_is_busy(self) -> bool:
        """Report whether a task that has made a call before waits for something of its own."""
        tasks = (each for each in list(self._known) if isinstance(each, asyncio.Task))
        return any(self._is_busy(task, _RESTS) for task in tasks)

    def is_busy(self, branch: object) -> bool:
        """A thread counts as busy while it lives, unless it is the handler's own."""
        if isinstance(branch, asyncio.Task):
            return self._is_busy(branch, _RESTS)
        return branch != self.root and any(each.ident == branch for each in threading.enumerate())

    def any_is_busy(self) -> bool:
        """Like `any_task_is_busy`, but also for threads, and for those without a call so far."""
        if any(self._is_busy(task, _RESTS) for task in self._tasks()):
            return True
        resting = ("threading", "queue", _EXECUTOR)
        return any(frame.f_globals.get("__name__") not in resting for frame in self._threads())

    def any_may_move(self) -> bool:
        """Report whether anything but the end of a call could bring a further call."""
        if is_green():  # greenlets cannot be listed
            return True
        has_busy_task = any(self._is_busy(task, _JOINS) for task in self._tasks())
        return has_busy_task or self.has_timer() or any(self._threads())

    def has_timer(self) -> bool:
        """Report whether a timeout may end a wait for other tasks, as in `asyncio.wait`."""
        loop: Any = asyncio._get_running_loop()
        if not (loop and self.are_many):
            return False
        if not hasattr(loop, "_scheduled"):  # uvloop does not show its timers
            return True
        handles = [*loop._scheduled, *loop._ready]  # noqa: SLF001
        timers = (h for h in handles if isinstance(h, asyncio.TimerHandle) and not h.cancelled())
        return any(_context_of(timer).get(running_task) is self._job for timer in timers)

    def _tasks(self) -> set[asyncio.Task[Any]]:
        known = {each for each in list(self._known) if isinstance(each, asyncio.Task)}
        loops = {task.get_loop() for task in known if not task.done()}
        others = (task for loop in loops for task in asyncio.all_tasks(loop) - known)
        own = {task for task in others if _context_of(task).get(running_task) is self._job}
        return known | {task for task in own if task is not self._job.outer_task}

    def _threads(self) -> Iterator[FrameType]:
        """Yield the innermost frame of each thread outside a call that may work for the job."""
        frames = sys._current_frames()
        for thread in threading.enumerate():
            number = thread.ident or 0
            if number in self._calling or number == threading.get_ident() or number not in frames:
                continue
            is_foreign = thread.name.startswith("mortarmq") or thread is threading.main_thread()
            if number == self.root or not (is_foreign or self._is_idle(thread, frames[number])):
                yield frames[number]

    def _is_idle(self, thread: threading.Thread, innermost: FrameType) -> bool:
        if thread not in self._older_threads:
            return False
        for frame, _ in traceback.walk_stack(innermost):
            runs_work = (frame.f_globals.get("__name__"), frame.f_code.co_name) == (
                _EXECUTOR,
                "run",
            )
            if runs_work or any(value is self.owner for value in list(frame.f_locals.values())):
                return False
        return True

    def _is_busy(self, future: asyncio.Future[Any], idle: re.Pattern[str]) -> bool:
        if future.done() or future in self._calling:
            return False
        # asyncio has no public names for these two. Without the second, no branch is busy.
        if gathered := getattr(future, "_children", None):
            is_ending = all(child.done() for child in gathered)
            return is_ending or any(self._is_busy(child, idle) for child in gathered)
        if not isinstance(future, asyncio.Task):
            return True
        if not hasattr(future, "_fut_waiter"):
            return False
        awaited = future._fut_waiter  # noqa: SLF001
        if awaited is None or awaited.done():
            return True
        return not _waits_in(future, idle) and self._is_busy(awaited, idle)


def _context_of(task: asyncio.Task[Any] | asyncio.Handle) -> Context:
    if sys.version_info >= (3, 12):
        return task.get_context()
    # Before that version only the garbage collector is told.
    return next((part for part in gc.get_referents(task) if type(part) is Context), Context())


def _waits_in(task: asyncio.Task[Any], functions: re.Pattern[str]) -> bool:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        module = frame.f_globals.get("__name__", "")
        if functions.match(f"{module}.{frame.f_code.co_name}"):
            return True
        coroutine = coroutine.cr_await
    return False
