"""Runs the functions of a process with one slot on its main thread.

Only there can they set signal handlers, or use a SQLite connection from the import. And only
there can a signal raise an exception in them. Between functions it runs the coroutines' loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial

from .._host import IMPLICIT_DAEMON, unpatched
from .._job import JobCancelled
from .._queues.held import HeldJob
from .._worker.runner import Abandoned, Handler, Router
from .._workflows.job import Job, held_of

#: Raises in the running function. Applications use SIGUSR1, but macOS has no real-time signals.
#: Windows has neither, and imports this module for `sync`.
INTERRUPT: int = getattr(signal, "SIGRTMAX", 0) or getattr(signal, "SIGUSR1", 0)
# To start and stop the loop costs as much as a small job. So functions follow each other
# without it for this long, unless the process has run a coroutine.
_LOOP_PAUSE_SECONDS = 0.01

# The public one raises and catches an exception for each handler that is a function.
_get_handler = unpatched("_signal", "getsignal")


def _current_loop() -> asyncio.AbstractEventLoop | None:
    with contextlib.suppress(RuntimeError, DeprecationWarning):
        return asyncio.get_event_loop()
    return None


def _take_running_loop() -> asyncio.AbstractEventLoop | None:
    """Playwright's blocking API parks a loop in a greenlet, and leaves it marked as running."""
    loop = asyncio._get_running_loop()
    asyncio._set_running_loop(None)  # noqa: SLF001
    return loop


class MainThread:
    """It is made on the main thread, after the application's import and before `loop` is set."""

    def __init__(self, loop: asyncio.AbstractEventLoop, route: Router) -> None:
        self._loop = loop
        self._route = route
        # What a function gets from get_event_loop(). It may run or close that one.
        self._function_loop = _current_loop()
        self._left_running = _take_running_loop()
        # Queue is slow, and SimpleQueue may wait for ever if the thread stalls beyond a timeout.
        self._calls: deque[Callable[[], None]] = deque()
        self._posted = threading.Lock()  # it is released for each call
        self._is_in_loop = True
        self._has_coroutines = False
        self._is_interrupted = False
        self._in_signal: Callable[[], None] | None = None  # what the next signal is for
        #: The job whose function is running. Meanwhile the loop may stand still.
        self.job: Job | None = None
        signal.signal(INTERRUPT, self._interrupt)
        numbers = (INTERRUPT, signal.SIGINT, signal.SIGTERM)
        self._handlers = {number: _get_handler(number) for number in numbers}

    def route(self, job: HeldJob) -> tuple[Handler, bool, float | None]:
        handler, is_async, timeout = self._route(job)
        self._has_coroutines |= is_async
        return handler if is_async else partial(self._call, handler), is_async, timeout

    def keep_loop_running(self) -> None:
        """Run the loop beside functions too, because a hook may have left work on it."""
        self._has_coroutines = True

    def post(self, call: Callable[[], None]) -> None:
        """Have a function called on the main thread, outside the loop."""
        self._calls.append(call)
        with contextlib.suppress(RuntimeError):  # nobody has waited since the last call
            self._posted.release()
        if self._is_in_loop:
            self._loop.call_soon_threadsafe(self._loop.stop)

    def run_until(self, end: asyncio.Future[None]) -> None:
        end.add_done_callback(lambda _: self._loop.stop())
        while not end.done():
            self._loop.run_forever()
            self._is_in_loop = False
            with self._as_own_thread():
                self._run_calls()
            # First, so that a call which the next line misses stops the loop itself.
            self._is_in_loop = True
            if self._calls:
                self._loop.stop()  # it runs one turn
        end.result()

    @contextlib.contextmanager
    def _as_own_thread(self) -> Iterator[None]:
        """Give functions what they have with more slots: a daemon thread that no loop shares."""
        thread = vars(threading.current_thread())
        # New threads inherit it, so one that a job leaves behind cannot hold up the exit for ever.
        thread["_daemonic"] = IMPLICIT_DAEMON
        asyncio._set_running_loop(self._left_running)  # noqa: SLF001
        try:
            yield
        finally:
            self._left_running = _take_running_loop()
            thread["_daemonic"] = False

    def _run_calls(self) -> None:
        until = time.monotonic() + _LOOP_PAUSE_SECONDS
        while (left := until - time.monotonic()) > 0:
            if self._calls:
                with contextlib.suppress(Abandoned):
                    self._calls.popleft()()
            elif self._has_coroutines or not self._posted.acquire(timeout=left):
                return

    def _call(self, handler: Handler, job: Job) -> object:
        if not self._function_loop or self._function_loop.is_closed():
            self._function_loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self._function_loop)
        try:
            if not self._has_coroutines:
                return self._call_interruptibly(handler, job)
            with self._loop_in_thread():
                return self._call_interruptibly(handler, job)
        finally:
            self._function_loop = _current_loop() or self._function_loop
            asyncio.set_event_loop(self._loop)

    def _call_interruptibly(self, handler: Handler, job: Job) -> object:
        try:
            self.job = job
            held_of(job).interrupt = self._end_function
            held_of(job).call_in_signal = self._call_in_signal
            return handler(job)
        finally:
            self.job = None
            self._restore_handlers()
            # A function that has swallowed the exception has not done its work.
            if self._is_interrupted:
                raise Abandoned

    def _restore_handlers(self) -> None:
        """A library that takes over SIGTERM for one job must not let it kill the next."""
        for number, handler in self._handlers.items():
            if handler is not None and _get_handler(number) is not handler:
                signal.signal(number, handler)

    def _end_function(self) -> None:
        def raise_if_running() -> None:
            if ended is self.job:
                raise JobCancelled("the run has ended")

        if ended := self.job:
            self._call_in_signal(raise_if_running)

    def _call_in_signal(self, call: Callable[[], None]) -> None:
        self._in_signal = call
        signal.pthread_kill(threading.main_thread().ident or 0, INTERRUPT)

    def _interrupt(self, *_: object) -> None:
        call, self._in_signal = self._in_signal, None
        if call:  # unlike after the supervisor's signal, the process lives on
            call()
            return
        # Only once, or the function's cleanup would be cut short.
        if self.job and not self._is_interrupted:
            self._is_interrupted = True
            raise JobCancelled(self.job.cancel_reason or "timeout")

    @contextlib.contextmanager
    def _loop_in_thread(self) -> Iterator[None]:
        """Keep running what earlier coroutines have left, such as a connection's heartbeat."""
        has_returned = False

        def run() -> None:
            while not has_returned:
                self._loop.run_forever()

        thread = threading.Thread(target=run, name="mortarmq-worker", daemon=True)
        thread.start()
        try:
            yield
        finally:
            has_returned = True
            self._loop.call_soon_threadsafe(self._loop.stop)
            thread.join()
