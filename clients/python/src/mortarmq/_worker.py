"""The ways to run and to stop a worker."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import TypedDict

from typing_extensions import Self

from ._http import log
from ._leases import Leases
from ._loop import io_loop
from ._runner import Handler
from ._values import JSON, Duration, check_options, duration


class WorkerOptions(TypedDict, total=False):
    """The options of a worker."""

    #: Jobs that run at once. The default is 1.
    concurrency: int
    #: How long a dead worker keeps its jobs. The default is the queue's delivery_lease_ms.
    lease: Duration | None
    #: Seconds that running jobs get at a stop. The default is 30.
    grace: float
    #: A further shared group, in place of the queue's own.
    group: str | None
    #: For operators. The default is host and process id.
    name: str | None


class Worker:
    """Runs a handler for each job of a queue. Make one with `queue.worker`.

    `run` and `run_async` work until a signal or `stop`. `with` and `async with`
    work in the background until the block ends, and leave signals alone.
    """

    def __init__(
        self, post: Callable[..., Awaitable[JSON]], handler: Handler, options: WorkerOptions
    ) -> None:
        check_options(options, WorkerOptions.__optional_keys__)
        if not callable(handler):
            raise TypeError(f"a handler must be a function of one job, not {handler!r}")
        self._post = post
        self._handler = handler
        self._concurrency = options.get("concurrency", 1)
        self._grace = options.get("grace", 30.0)
        if not isinstance(self._concurrency, int) or self._concurrency < 1 or not self._grace >= 0:
            raise ValueError("concurrency must be an integer from 1, and grace not negative")
        lease = options.get("lease")
        self._query = {
            "lease": duration(lease) if lease else None,
            "group": options.get("group"),
            "worker": options.get("name"),
        }
        self._leases: Leases | None = None
        self._stopped = False

    def run(self) -> None:
        """Work until SIGTERM, Ctrl-C or `stop`. Raise if the broker refuses the worker."""
        with _signals.stopping(self):
            asyncio.run(self._run())

    async def run_async(self) -> None:
        """Like `run`, with asynchronous handlers on this loop. Cancelling it is a `stop`."""
        with _signals.stopping(self):
            await self._run()

    def stop(self, *, now: bool = False) -> None:
        """Take no more jobs, from any thread. With `now`, running jobs get no grace."""
        self._stopped = True
        if self._leases:
            self._io_loop.call_soon_threadsafe(self._leases.stop, now)

    def __enter__(self) -> Self:
        def work() -> None:
            try:
                asyncio.run(self._run_in_background())
            except BaseException as error:
                self._ended.set_exception(error)
            else:
                self._ended.set_result(None)

        self._ended: Future[None] = Future()
        threading.Thread(target=work, name="mortarmq-worker", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        try:
            self._ended.result()
        except KeyboardInterrupt:
            self.stop(now=True)
            self._ended.result()
            raise

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._run_in_background())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()
        await self._task

    async def _run_in_background(self) -> None:
        try:
            await self._run()
        except Exception as error:
            # It is raised when the block ends, which may be days later.
            log.error("the worker has stopped: %s", error)
            raise

    async def _run(self) -> None:
        if self._leases:
            raise RuntimeError("a worker runs once: make another with queue.worker")
        name = self._query["worker"] or f"{socket.gethostname()}:{os.getpid()}"
        query = self._query | {"worker": name}
        self._io_loop = io_loop()
        loop = asyncio.get_running_loop()
        self._leases = Leases(self._post, self._handler, loop, self._concurrency, query)
        if self._stopped:
            return
        run = asyncio.run_coroutine_threadsafe(self._leases.run(self._grace), self._io_loop)
        ended = asyncio.wrap_future(run)
        try:
            await asyncio.shield(ended)
        except asyncio.CancelledError:
            self.stop()
            try:
                await asyncio.shield(ended)
            finally:
                self.stop(now=True)
            raise


class _Signals:
    """Stops all workers of the main thread, which may begin and end in any order.

    The first signal stops, the second ends the grace, and the third kills.
    """

    def __init__(self) -> None:
        self._pid = 0
        self._workers: list[Worker] = []

    @contextlib.contextmanager
    def stopping(self, worker: Worker) -> Iterator[None]:
        if threading.current_thread() is not threading.main_thread():
            yield
            return

        if self._pid != os.getpid():
            self._pid, self._workers = os.getpid(), []
        workers = self._workers
        workers.append(worker)
        if len(workers) == 1:
            self._before = {n: signal.signal(n, self._on) for n in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            workers.remove(worker)
            if not workers:
                for number, handler in self._before.items():
                    signal.signal(number, signal.SIG_DFL if handler is None else handler)

    def _on(self, number: int, _: object) -> None:
        if os.getpid() != self._pid:  # a handler has forked, as multiprocessing does
            if number == signal.SIGTERM:
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)
            return  # Ctrl-C reaches the whole group, and is meant to let jobs finish
        again = all(worker._stopped for worker in self._workers)
        for worker in self._workers:
            worker.stop(now=again)
        if again:
            signal.signal(number, signal.SIG_DFL)


_signals = _Signals()
