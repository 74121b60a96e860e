"""The public `Worker`: how it is configured, started and stopped."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import logging
import os
import signal
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, Self, TypedDict
from urllib.parse import quote

from .._durations import Duration, any_seconds, duration
from .._host import is_green, start_thread
from .._loop import (
    SIGNAL_CHECK_SECONDS,
    Post,
    Reply,
    io_loop,
    is_current,
    log,
    note,
    start,
    to_caller,
    wait_for_courier,
)
from .._queues.cluster import Cluster
from .._queues.connection import Connection
from .._queues.held import HeldJob
from .._transport.http import WORKFLOWS_HEADER, segment
from .._values import JSON, check_options, convert_option
from .advisor import Advisor
from .feed import Feed, SubscriberGroup
from .heartbeat import Heartbeat
from .joint import Joint, check_order
from .lifespan import Lifespan, in_new_thread
from .outcomes import Outcome
from .output import drop_unread_output
from .own_workers import OwnWorkers
from .reloads import Served, serving
from .replaying import await_to_end, run_plain
from .runner import Handler, LocalRunner, Router, Runner
from .settled import Callbacks
from .slots import Slots

# A worker is not ready if the broker has been silent for this long. An idle worker normally gets a
# response at least every 20 s, and a busy one every 2 s.
_SILENCE_SECONDS_MAX = 30


class WorkerOptions(TypedDict, total=False):
    """The options of a worker."""

    concurrency: int
    """The maximum number of jobs that run concurrently. The default is 1."""
    lease: Duration | None
    """How long a dead worker's jobs stay leased. The default is the queue's delivery_lease_ms."""
    grace: Duration | None
    """How long running jobs may continue when the worker stops.

    The default is 30 seconds, but a task or step with `at_most_once` and a `timeout` gets that.
    """
    group: str | None
    """A shared group to use instead of the queue's default group. Its jobs cannot be workflows."""
    order: Literal["key"] | None
    """With "key", `group` is created so that the jobs of each key run one at a time, in order."""
    name: str | None
    """The worker's name, as operators see it. The default is the host name and process id."""
    work_ahead: bool
    """Prefetches a few milliseconds' worth of jobs while jobs are short.

    The default is True for the worker of an app, and False for `queue.worker`.
    """
    queue_order: Literal["turns", "listed"]
    """With "listed", a job starts only if no job of an earlier queue may start.

    The default is "turns", which serves the queues round-robin.
    """


@dataclass(frozen=True)
class Health:
    """The state of a worker, for a health probe. Get it from `Worker.health`."""

    live: bool
    """The worker has started and has not ended. This stays true while the broker is down."""
    ready: bool
    """The worker takes jobs, and the broker has responded to it within the last 30 seconds."""
    reason: str
    """Why the worker is not ready, such as "stopping". It is empty for a ready worker."""


class Worker:
    """Runs a handler for each job of a queue. Make one with `queue.worker`.

    `run` and `run_async` work until a signal or `stop`. `with` and `async with`
    work in the background until the block ends, and leave signals alone.
    """

    def __init__(
        self,
        connection: Connection,
        queues: Sequence[str],
        route: Router,
        options: WorkerOptions,
        declaration: Callable[[], JSON] | None = None,
        lifespan: Lifespan | None = None,
        served: Served | None = None,
        callbacks: Callbacks | None = None,
        subscribers: Mapping[str, SubscriberGroup] | None = None,
        own_workers: OwnWorkers | None = None,
    ) -> None:
        check_options(options, WorkerOptions.__optional_keys__)
        for queue in queues:
            segment(queue)  # rejects an invalid name here, instead of at the first receive
        self._connection = connection
        self._route = route
        self._declaration = declaration
        self._served = served or {}
        self._callbacks = callbacks
        self._concurrency = options.get("concurrency", 1)
        grace = options.get("grace")
        self._grace = None if grace is None else convert_option("grace", any_seconds, grace)
        is_grace_valid = self._grace is None or self._grace >= 0
        if not isinstance(self._concurrency, int) or self._concurrency < 1 or not is_grace_valid:
            raise ValueError("concurrency must be an integer from 1, and grace not negative")
        self._work_ahead = options.get("work_ahead", False)
        if not isinstance(self._work_ahead, bool):
            raise TypeError(f"work_ahead is True or False, not {self._work_ahead!r}")
        self._subscribers = subscribers or {}
        self._feeds = _feeds_of(queues, self._subscribers, options)
        self._queue_order = options.get("queue_order", "turns")
        check_order(self._queue_order, queues)
        lease = options.get("lease")
        lease = convert_option("lease", duration, lease) if lease else None
        self._query = {"lease": lease, "worker": options.get("name")}
        self._slots: Slots | None = None
        self._lifespan = lifespan or Lifespan()
        self._stopped = False
        self._has_ended = False
        self._answered_at: float | None = None
        self._own_workers = own_workers or OwnWorkers(lambda _: None)
        self._own_workers.on_made(self)

    def _note_start(self) -> None:
        """Register this worker with its App, so that the next publish creates its groups.

        Every method that starts the worker calls this before it returns or waits, because a publish
        may follow immediately.
        """
        if not self._slots:  # otherwise this is a second start, which `_run` rejects
            self._own_workers.on_start(self, self._subscribers)

    def run(self) -> None:
        """Work until SIGTERM, Ctrl-C or `stop`. Raise if the broker rejects the worker."""
        self._note_start()
        with drop_unread_output(), _signals.stopping(self, lambda: self._stopped):
            # Use a separate thread under gevent, where all greenlets would see an event loop on
            # this one, and if this thread already runs a loop, as in Jupyter.
            if is_green() or asyncio._get_running_loop():
                self._start_thread(self._run(to_caller()), contextvars.copy_context())
                self._join()
            else:
                asyncio.run(self._run(to_caller()))
        wait_for_courier()

    async def run_async(self) -> None:
        """Like `run`, but async handlers run on this event loop. Cancelling it calls `stop`."""
        self._note_start()
        with _signals.stopping(self, lambda: self._stopped, shared=True):
            await self._run(to_caller())

    def stop(self, *, now: bool = False) -> None:
        """Take no more jobs. Any thread may call it.

        Args:
            now: Cancels the running jobs immediately, without waiting for the grace period.
        """
        self._stopped = True
        if self._slots and is_current(self._io_loop):
            self._io_loop.call_soon_threadsafe(self._slots.stop, now)

    def health(self) -> Health:
        """Report whether the worker is live and ready. It never blocks, and is thread-safe."""
        if not self._slots:
            return Health(live=False, ready=False, reason="starting")
        # After a fork, the worker does not run in the child process.
        if self._has_ended or not is_current(self._io_loop):
            return Health(live=False, ready=False, reason="stopped")
        reason = "stopping" if self._stopped or self._slots.stopping else self._why_not_ready()
        return Health(live=True, ready=not reason, reason=reason)

    def _why_not_ready(self) -> str:
        if self._answered_at is None:
            return "starting"
        is_silent = time.monotonic() - self._answered_at > _SILENCE_SECONDS_MAX
        return "the broker does not answer" if is_silent else ""

    def __enter__(self) -> Self:
        self._note_start()
        self._start_thread(self._run_in_background(to_caller()), contextvars.Context())
        return self

    def __exit__(self, *_: object) -> None:
        if is_current(self._io_loop):  # a forked child has no worker to wait for
            self.stop()
            self._join()
            wait_for_courier()

    def _start_thread(self, run: Coroutine[Any, Any, None], context: contextvars.Context) -> None:
        self._io_loop = io_loop()
        self._ended: Reply[None] = Reply(Future())
        work = partial(context.run, asyncio.run, run)
        start_thread("mortarmq-worker", partial(self._ended.send_outcome, work))

    def _join(self) -> None:
        try:
            self._ended.wait()
        except BaseException:  # also Ctrl-C, or the kill of a greenlet
            self.stop(now=True)
            self._ended.wait()
            raise

    async def __aenter__(self) -> Self:
        self._note_start()
        self._task = asyncio.create_task(self._run_in_background(to_caller()))
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()
        await self._task

    async def _run_in_background(self, home: Post) -> None:
        try:
            await self._run(home)
        except Exception as error:
            # Log the error too, because it is raised only when the `with` block ends, which may be
            # days later.
            log.error("the worker has stopped: %s", error, exc_info=error)
            raise

    async def _run(self, home: Post) -> None:
        if self._slots:
            raise RuntimeError("a worker runs once: make another with queue.worker")
        name = self._query["worker"] or f"{socket.gethostname()}:{os.getpid()}"
        query = self._query | {"worker": name}
        self._io_loop = io_loop()
        backend = self._connection.backend()
        headers = WORKFLOWS_HEADER.copy()
        if self._work_ahead:
            headers["Mortarmq-Work-Ahead"] = "1"

        async def call(send: Callable[..., Awaitable[JSON]], *args: Any, **options: Any) -> JSON:
            answer = await call_for_leases(send, headers, *args, **options)
            self._answered_at = time.monotonic()
            return answer

        calls = {n: partial(call, backend.call, feed.topic) for n, feed in self._feeds.items()}
        joint = None
        if isinstance(backend, Cluster):
            joint = Joint(partial(call, backend.receive), backend.create_queue, self._queue_order)
        make_runner = partial(self._make_runner, home)
        self._slots = Slots(
            calls, make_runner, self._concurrency, query, self._work_ahead, joint, self._feeds
        )
        if self._declaration:
            self._slots.heartbeat = Heartbeat(backend, self._declaration, name, list(self._feeds))
        try:
            await self._lifespan.start(in_new_thread(home))
            try:
                with serving(self._served):
                    await self._work(self._slots)
            finally:
                await self._lifespan.stop(in_new_thread(home))
        finally:
            self._has_ended = True
            self._own_workers.on_end(self)

    async def _work(self, slots: Slots) -> None:
        if self._stopped:
            return
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        advisor = Advisor(slots, self._feeds, self._connection.backend().call)
        start(slots.run(self._grace, partial(self._declare, slots), advisor.run), Reply(ended))
        try:
            await wait_awake(ended)
        except asyncio.CancelledError:
            self.stop()
            try:
                await wait_awake(ended)
            finally:
                self.stop(now=True)
            raise

    async def _declare(self, slots: Slots) -> None:
        if slots.heartbeat:
            await slots.heartbeat.start()
        for name, group in self._subscribers.items():
            group.is_starting = False
            if group.batch and group.batch.one_per_key:
                text = "subscriber %s gets one event of each key in a batch, which is far slower"
                note(logging.INFO, f"{text} with few keys: see its option one_per_key", name)

    def _make_runner(self, home: Post, slots: Slots) -> Runner:
        loop = asyncio.get_running_loop()
        version = self._connection.version

        def done(job: HeldJob, outcome: Outcome) -> None:
            if self._callbacks and job.has_callbacks:
                job.after_settle = partial(self._callbacks.call_in_worker, loop, home)
            slots.on_outcome(job, outcome)

        return LocalRunner(
            self._connection, self._route, self._concurrency, loop, home, done, version=version
        )


def _feeds_of(
    names: Sequence[str], subscribers: Mapping[str, SubscriberGroup], options: WorkerOptions
) -> dict[str, Feed]:
    group, order = options.get("group"), options.get("order")
    if group and subscribers:
        raise ValueError("a subscriber is a group of its own, so its worker takes no option group")
    if order is not None and not (order == "key" and group and len(names) == 1):
        raise ValueError('order is "key" or None, and is for a worker with one queue and a group')
    feeds = {name: Feed(name, group, order) for name in names}
    slots = options.get("concurrency", 1)
    for name, each in subscribers.items():
        limit = each.concurrency if each.concurrency and each.concurrency < slots else None
        if each.batch:
            limit = each.concurrency or 1
        feeds[name] = Feed(each.topic, name, subscriber=each, limit=limit)
    return feeds


async def call_for_leases(
    send: Callable[..., Awaitable[JSON]],
    headers: dict[str, str],
    *args: Any,
    version: str | None = None,
    made_calls: str = "",
    **options: Any,
) -> JSON:
    """Call `send` for a worker's request, and pass `version` and `made_calls` as HTTP headers."""
    named = {"Mortarmq-Worker-Version": quote(version, safe="")} if version else {}
    if "1" in made_calls:
        named["Mortarmq-Made-Calls"] = made_calls
    return await send(*args, headers=headers | named, **options)


def route_to(handler: Handler) -> Router:
    if not callable(handler):
        raise TypeError(f"a handler must be a function of one job, not {handler!r}")
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        cure = "replace yield with job.write(...)"
        raise TypeError(f"the handler {handler!r} is a generator, whose body never runs: {cure}")
    is_async = inspect.iscoroutinefunction(handler)
    route = (partial(await_to_end if is_async else run_plain, handler), is_async, None)
    return lambda _: route


async def wait_awake(future: asyncio.Future[None]) -> None:
    """Await `future` without ever cancelling it, and wake regularly so signal handlers can run."""
    while not future.done():
        await asyncio.wait([future], timeout=SIGNAL_CHECK_SECONDS)
    future.result()


class _Signals:
    """Handles SIGINT and SIGTERM for all workers that run on the main thread.

    Those workers may start and end in any order. The first signal stops them gracefully, the second
    ends their grace period, and the third kills the process.
    """

    def __init__(self) -> None:
        self._pid = 0
        self._workers: list[tuple[Worker, Callable[[], bool]]] = []
        # A deferred call of the application's own SIGTERM handler. That handler may exit the
        # process, so it runs only after the last worker has ended.
        self._owed: Callable[[], object] | None = None

    @contextlib.contextmanager
    def stopping(
        self, worker: Worker, is_stopped: Callable[[], bool], shared: bool = False
    ) -> Iterator[None]:
        """Stop `worker` on SIGINT or SIGTERM while this context is active.

        `shared` means that the thread has other work, such as a server, which must stop too. The
        previous SIGTERM handler is then called afterwards.
        """
        if threading.current_thread() is not threading.main_thread():
            yield
            return

        if self._pid != os.getpid():
            self._pid, self._workers = os.getpid(), []
        workers = self._workers
        workers.append((worker, is_stopped))
        if len(workers) == 1:
            self._shared, self._owed = shared, None
            self._before = {n: signal.signal(n, self._on) for n in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            workers.remove((worker, is_stopped))
            if not workers:
                for number, handler in self._before.items():
                    signal.signal(number, signal.SIG_DFL if handler is None else handler)
                if self._owed:
                    self._owed()

    def after_fork(self) -> None:
        # Restore the default action in a forked child. A Python handler would miss a signal that
        # arrives just before the child blocks.
        if signal.getsignal(signal.SIGTERM) == self._on:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def _on(self, number: int, _: object) -> None:
        if os.getpid() != self._pid:  # a job has forked this process, as multiprocessing does
            if number == signal.SIGTERM:
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)
            return  # Ctrl-C reaches the whole process group, but running jobs should finish
        again = all(is_stopped() for _, is_stopped in self._workers)
        for worker, _ in self._workers:
            worker.stop(now=again)
        if again:
            signal.signal(number, signal.SIG_DFL)
        before = self._before[signal.SIGTERM]
        if self._shared and number == signal.SIGTERM and callable(before):
            self._owed = partial(before, number, None)


_signals = _Signals()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_signals.after_fork)
