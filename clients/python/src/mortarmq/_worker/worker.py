"""The ways to run and to stop a worker."""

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
from typing import Any, Literal, TypedDict
from urllib.parse import quote

from typing_extensions import Self

from .._durations import Duration, any_seconds, duration
from .._errors import MortarMQError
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
from .._values import JSON, check_options
from .advisor import Advisor
from .feed import Feed, SubscriberGroup
from .joint import Joint, check_order
from .lifespan import Lifespan, in_new_thread
from .outcomes import Outcome
from .output import drop_unread_output
from .own_workers import OwnWorkers
from .reloads import Served, serving
from .runner import Handler, LocalRunner, Router, Runner
from .settled import Callbacks
from .slots import Prepare, Slots

# An idle worker gets an answer at least every 20 s, and a busy one every 2 s.
_SILENCE_SECONDS_MAX = 30
_ADVICE_SECONDS = 2


class WorkerOptions(TypedDict, total=False):
    """The options of a worker."""

    concurrency: int
    """Jobs that run at once. The default is 1."""
    lease: Duration | None
    """How long a dead worker keeps its jobs. The default is the queue's delivery_lease_ms."""
    grace: Duration
    """How long running jobs get at a stop. The default is 30 seconds."""
    group: str | None
    """A further shared group, in place of the queue's own. Its jobs cannot be workflows."""
    order: Literal["key"] | None
    """With "key", `group` is created so that the jobs of each key run one at a time, in order."""
    name: str | None
    """For operators. The default is host and process id."""
    work_ahead: bool
    """While jobs are short, takes a few milliseconds of them ahead. The default is False.

    If the whole worker is lost, each of those loses an attempt, and more finished jobs run again.
    """
    queue_order: Literal["turns", "listed"]
    """With "listed", a job starts only if no job of an earlier queue may start.

    That needs a broker of 0.10.0. The default is "turns": queues with jobs take turns.
    """


@dataclass(frozen=True)
class Health:
    """The state of a worker, for a probe. Get it from `Worker.health`."""

    live: bool
    """It has started, and has not ended. That stays so while the broker is down."""
    ready: bool
    """It takes jobs, and the broker has answered it within the last 30 seconds."""
    reason: str
    """Why it is not ready, such as "stopping". It is empty for a ready worker."""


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
        prepare: Prepare | None = None,
        lifespan: Lifespan | None = None,
        served: Served | None = None,
        callbacks: Callbacks | None = None,
        subscribers: Mapping[str, SubscriberGroup] | None = None,
        own_workers: OwnWorkers | None = None,
    ) -> None:
        check_options(options, WorkerOptions.__optional_keys__)
        for queue in queues:
            segment(queue)  # refuses a bad name now, and not at the first receive
        self._connection = connection
        self._route = route
        self._prepare = prepare
        self._served = served or {}
        self._callbacks = callbacks
        self._concurrency = options.get("concurrency", 1)
        self._grace = any_seconds(options.get("grace", 30.0))
        if not isinstance(self._concurrency, int) or self._concurrency < 1 or not self._grace >= 0:
            raise ValueError("concurrency must be an integer from 1, and grace not negative")
        self._work_ahead = options.get("work_ahead", False)
        if not isinstance(self._work_ahead, bool):
            raise TypeError(f"work_ahead is True or False, not {self._work_ahead!r}")
        self._subscribers = subscribers or {}
        self._feeds = _feeds_of(queues, self._subscribers, options)
        self._queue_order = options.get("queue_order", "turns")
        check_order(self._queue_order, queues)
        lease = options.get("lease")
        self._query = {"lease": duration(lease) if lease else None, "worker": options.get("name")}
        self._slots: Slots | None = None
        self._lifespan = lifespan or Lifespan()
        self._stopped = False
        self._has_ended = False
        self._answered_at: float | None = None
        self._own_workers = own_workers or OwnWorkers(lambda _: None)
        self._own_workers.on_made(self)

    def _note_start(self) -> None:
        """Each way to start calls it before it returns or waits, because a publish may follow."""
        if not self._slots:  # or else `_run` refuses a second start
            self._own_workers.on_start(self, self._subscribers)

    def run(self) -> None:
        """Work until SIGTERM, Ctrl-C or `stop`. Raise if the broker refuses the worker."""
        self._note_start()
        with drop_unread_output(), _signals.stopping(self, lambda: self._stopped):
            # All greenlets would see a loop on this thread, and Jupyter has one there already.
            if is_green() or asyncio._get_running_loop():
                self._start_thread(self._run(to_caller()), contextvars.copy_context())
                self._join()
            else:
                asyncio.run(self._run(to_caller()))
        wait_for_courier()

    async def run_async(self) -> None:
        """Like `run`, with asynchronous handlers on this loop. Cancelling it is a `stop`."""
        self._note_start()
        with _signals.stopping(self, lambda: self._stopped, shared=True):
            await self._run(to_caller())

    def stop(self, *, now: bool = False) -> None:
        """Take no more jobs. Any thread may call it.

        Args:
            now: Cancels the running jobs at once, without their grace.
        """
        self._stopped = True
        if self._slots and is_current(self._io_loop):
            self._io_loop.call_soon_threadsafe(self._slots.stop, now)

    def health(self) -> Health:
        """Report whether the worker is live and ready. It never blocks, and is for any thread."""
        if not self._slots:
            return Health(live=False, ready=False, reason="starting")
        if self._has_ended or not is_current(self._io_loop):  # a fork copies no running worker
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
            # It is raised when the block ends, which may be days later.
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
        start(slots.run(self._grace, self._prepare_all, advisor.run), Reply(ended))
        try:
            await wait_awake(ended)
        except asyncio.CancelledError:
            self.stop()
            try:
                await wait_awake(ended)
            finally:
                self.stop(now=True)
            raise

    async def _prepare_all(self) -> None:
        if self._prepare:
            await self._prepare()
        if self._queue_order == "listed" and len(self._feeds) > 1:
            self._warn_of_turns()
        for feed in self._feeds.values():
            if feed.subscriber:
                self._warn_if_few_slots(feed)
                await feed.subscriber.prepare()
            elif feed.group and not feed.order:
                with contextlib.suppress(MortarMQError):  # the receive reports what matters
                    await self._warn_if_unordered(feed.topic, feed.group)

    def _warn_if_few_slots(self, feed: Feed) -> None:
        if feed.limit and feed.limit > self._concurrency:  # only batches can have such a limit
            text = (
                "subscriber %s has concurrency=%d, but this worker runs at most %d calls at once:"
                " raise the worker's concurrency too"
            )
            note(logging.WARNING, text, feed.group, feed.limit, self._concurrency)

    def _warn_of_turns(self) -> None:
        text = (
            "subscriber %s has batches or its own concurrency, so it takes turns with the other"
            " queues instead of keeping its listed place: run it in a separate worker"
        )
        for name, feed in self._feeds.items():
            if feed.limit:
                note(logging.WARNING, text, name)

    async def _warn_if_unordered(self, queue: str, group: str) -> None:
        get = partial(self._connection.backend().call, queue, "GET", timeout=_ADVICE_SECONDS)
        if not (await get()).get("order"):
            return
        groups = (await get("/groups"))["items"]
        if not any(each["group"] == group and each.get("order") for each in groups):
            text = (
                "queue %s has order=key, but its group %s has none, so the jobs of a key may run"
                ' out of order. Use a new group with order="key"'
            )
            note(logging.WARNING, text, queue, group)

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
    """Send a request of a worker, some of whose options travel as headers."""
    named = {"Mortarmq-Worker-Version": quote(version, safe="")} if version else {}
    if "1" in made_calls:
        named["Mortarmq-Made-Calls"] = made_calls
    return await send(*args, headers=headers | named, **options)


def route_to(handler: Handler) -> Router:
    if not callable(handler):
        raise TypeError(f"a handler must be a function of one job, not {handler!r}")
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        problem = "is a generator function, so its body never runs, yet its jobs are done"
        log.warning("the handler %r %s: replace yield with job.write(...)", handler, problem)
    route = (handler, inspect.iscoroutinefunction(handler), None)
    return lambda _: route


async def wait_awake(future: asyncio.Future[None]) -> None:
    """Wait without cancelling the future, and without sleeping through a signal."""
    while not future.done():
        await asyncio.wait([future], timeout=SIGNAL_CHECK_SECONDS)
    future.result()


class _Signals:
    """Stops all workers of the main thread, which may begin and end in any order.

    The first signal stops, the second ends the grace, and the third kills.
    """

    def __init__(self) -> None:
        self._pid = 0
        self._workers: list[tuple[Worker, Callable[[], bool]]] = []
        # The application's own answer to SIGTERM. It may exit, so it waits for the jobs.
        self._owed: Callable[[], object] | None = None

    @contextlib.contextmanager
    def stopping(
        self, worker: Worker, is_stopped: Callable[[], bool], shared: bool = False
    ) -> Iterator[None]:
        """With `shared` the thread has other work, such as a server's, which must stop too."""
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
        # A handler in Python misses a signal that comes just before the child blocks.
        if signal.getsignal(signal.SIGTERM) == self._on:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def _on(self, number: int, _: object) -> None:
        if os.getpid() != self._pid:  # a handler has forked, as multiprocessing does
            if number == signal.SIGTERM:
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)
            return  # Ctrl-C reaches the whole group, and is meant to let jobs finish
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
