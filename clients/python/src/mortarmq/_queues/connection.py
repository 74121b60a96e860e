"""Chooses the backend of a client: its own cluster, or that of a test."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Container, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Protocol, TypeVar

from typing_extensions import Unpack

from .._errors import NotFoundError
from .._host import PerProcess
from .._limits import REPLAY_CACHE_BYTES
from .._loop import Reply, log, note, to_application
from .._strict import Strictness
from .._transport.http import ClientOptions
from .._values import JSON, MessageOptions
from .backend import Backend
from .cluster import Cluster
from .publisher import flush_if_last_chance
from .read_only import ReadOnly

T = TypeVar("T")

_SUBMITS_MAX = 10_000


class _EagerBackend(Backend, Protocol):
    async def apublish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        """Like `publish`, but run the job on the caller's event loop."""


class Connection:
    """What the queues, tasks and handles of one client share."""

    #: It is set for the whole process by the command `check`.
    is_read_only = False

    def __init__(self, url: str | Sequence[str] | None, options: ClientOptions) -> None:
        self._own = Cluster(url, options, lambda _: {"queue": True})
        self.before_publish = self._own.before_publish
        self._has_url = bool(url)
        self._made_during = Redirect.current
        #: It is set during `App.testing`.
        self.fake: Backend | None = None
        #: It is set while the App is eager. A test's fake takes precedence.
        self.eager: _EagerBackend | None = None
        #: Limits the publishes of `submit` that are under way.
        self.submits = PerProcess(lambda: threading.Semaphore(_SUBMITS_MAX))
        #: For what belongs to no task, such as a signal that is sent by name.
        self.strictness = Strictness()
        self._warned: set[tuple[str, str]] = set()
        #: The application's, which its workers report.
        self.version: str | None = None
        self.replay_cache_bytes = REPLAY_CACHE_BYTES
        #: Returns those of the App that has this client.
        self.declared_queues: Callable[[], list[str]] = list
        #: The names of that App's topics of events.
        self.topics: Container[str] = ()
        #: Lets that App add a task's options to those of a schedule.
        self.schedule_options: Callable[[MessageOptions], MessageOptions] = lambda given: given

    def warn_of(self, queue: str, *answers: JSON) -> None:
        """Log once each warning that the broker has added to a limit or a setting."""
        for answer in answers:
            warning = answer.get("warning")
            if warning and (queue, warning) not in self._warned:
                self._warned.add((queue, warning))
                note(logging.WARNING, "queue %s: %s", queue, warning)

    def backend(self) -> Backend:
        if self.fake:
            return self.fake
        if self.is_read_only:
            return ReadOnly(self._own)
        if self.eager:
            return self.eager
        redirect = Redirect.current
        if redirect is None or self._has_url or redirect is self._made_during:
            return self._own
        return redirect.stand_in(self._own)

    async def call(self, queue: str, *args: Any, **options: Any) -> JSON:
        """Like `Backend.call`, with advice if a declared queue does not exist yet."""
        try:
            return await self.backend().call(queue, *args, **options)
        except NotFoundError as error:
            if error.code == "UNKNOWN_TOPIC" and queue in self.declared_queues():
                error.message += f'; app.get_queue("{queue}") creates it at its first use'
            raise

    def new_queue(self, name: str) -> JSON:
        """Return the body of the request that creates a missing queue."""
        return self._own.new_queue(name)

    def create_queues_with(self, new_queue: Callable[[str], JSON]) -> None:
        self._own.new_queue = new_queue

    def submit(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> Future[T]:
        """Publish without waiting, unless too many such publishes are in flight."""
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()
        self.submits.get().acquire()
        try:
            self.backend().submit(queue, line, Reply(future, to_application()), handle)
        except BaseException:
            self.submits.get().release()
            raise
        future.add_done_callback(partial(self._submitted, queue))
        flush_if_last_chance()
        return future

    def _submitted(self, queue: str, future: Future[Any]) -> None:
        self.submits.get().release()
        if error := future.exception():  # the caller may never look
            log.error("a publish to %s has failed: %s", queue, error, exc_info=error)

    async def apublish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        if self.eager and self.backend() is self.eager:
            return await self.eager.apublish(queue, line, handle)
        reply: Reply[T] = Reply(asyncio.get_running_loop().create_future())
        self.backend().submit(queue, line, reply, handle)
        return await reply.wait_async()


class BaseClient:
    """What the blocking client and that for asyncio have in common."""

    def __init__(
        self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._connection = Connection(url, options)


def connection_of(client: BaseClient) -> Connection:
    return client._connection  # noqa: SLF001


class Redirect:
    """Sends the clients that were made earlier, and without a URL, to the broker of a test.

    What is under way stays with the cluster where it began. So a test's job or
    worker never reaches the real broker, not even after the test.
    """

    current: Redirect | None = None

    def __init__(self, url: str) -> None:
        self._url = url
        self.stand_ins: dict[Cluster, Cluster] = {}

    def stand_in(self, real: Cluster) -> Cluster:
        if real not in self.stand_ins:
            options = ClientOptions(timeout=real.timeout, fast_transport=real.fast_transport)
            cluster = Cluster(self._url, options, real.new_queue)
            cluster.before_publish = real.before_publish
            self.stand_ins.setdefault(real, cluster)
        return self.stand_ins[real]
