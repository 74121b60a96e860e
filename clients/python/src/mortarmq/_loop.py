"""The thread that does all network I/O of a process.

Its event loop runs no user code. So leases are renewed whatever a handler
blocks, and a client works from any thread and any event loop.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Generic, TypeVar

T = TypeVar("T")

_lock = threading.Lock()
_loop: asyncio.AbstractEventLoop | None = None

#: Keeps tasks and connections from being finalized. It is never emptied: see `_serve`.
kept: set[object] = set()


class _Executor(ThreadPoolExecutor):
    """Resolves host names also after the main thread has ended, when Python shuts pools down."""

    def submit(self, call: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(call(*args, **kwargs))
            except Exception as error:
                future.set_exception(error)

        try:
            threading.Thread(target=run, name="mortarmq-resolver", daemon=True).start()
        except RuntimeError:  # Python 3.12 starts no thread at exit
            run()
        return future


def io_loop() -> asyncio.AbstractEventLoop:
    """Return the loop, and start it if need be. After a fork it is a new one."""
    global _loop
    with _lock:
        if _loop is None:
            _loop = asyncio.new_event_loop()
            _loop.set_default_executor(_Executor())
            threading.Thread(
                target=_serve, args=(_loop, kept), name="mortarmq", daemon=True
            ).start()
        return _loop


def _serve(loop: asyncio.AbstractEventLoop, _kept: object) -> None:
    # This frame outlives the interpreter, and with it `kept`. So a forked child
    # that exits does not shut down the connections that it shares with its parent.
    loop.run_forever()


def is_running() -> bool:
    return _loop is not None


def is_current(loop: asyncio.AbstractEventLoop | None) -> bool:
    """Report whether this is the loop of this process, and not of its parent."""
    return loop is not None and loop is _loop


def _after_fork() -> None:
    global _lock, _loop
    _lock, _loop = threading.Lock(), None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def block_on(call: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the I/O loop, and wait for it. Ctrl-C cancels it."""
    future = asyncio.run_coroutine_threadsafe(call, io_loop())
    try:
        return future.result()
    finally:
        future.cancel()


async def on_io_loop(call: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the I/O loop, from any loop."""
    loop = io_loop()
    if asyncio.get_running_loop() is loop:
        return await call
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(call, loop))


def spawn(call: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Start a task, and keep it alive: a loop refers to its tasks only weakly."""
    task = asyncio.create_task(call)
    kept.add(task)
    task.add_done_callback(kept.discard)
    return task


class Mailbox(Generic[T]):
    """Passes items from any thread to a function on a loop, with one wake-up for many."""

    def __init__(self, loop: asyncio.AbstractEventLoop, take: Callable[[T], None]) -> None:
        self._loop = loop
        self._take = take
        self._items: deque[T] = deque()
        self._awake = False

    def put(self, item: T) -> None:
        self._items.append(item)
        if not self._awake:
            self._awake = True
            self._loop.call_soon_threadsafe(self._drain)

    def _drain(self) -> None:
        # First, so that an item which the loop below misses wakes it again.
        self._awake = False
        while self._items:
            self._take(self._items.popleft())
