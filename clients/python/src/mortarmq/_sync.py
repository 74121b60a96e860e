"""The synchronous API. Its objects may be shared by threads, and survive a fork."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import Future
from typing import Any, Concatenate, ParamSpec, TypeVar

from typing_extensions import Self, Unpack

from ._async import AsyncClient, AsyncJobHandle, AsyncQueue
from ._host import PerProcess, forks_unsafely
from ._http import ClientOptions
from ._info import JobInfo, StateOrSuspended
from ._loop import Reply, block_on, log, to_application, wait_for_courier
from ._runner import Handler
from ._values import JSON, PublishOptions, publish_line
from ._worker import Worker, WorkerOptions

P = ParamSpec("P")
T = TypeVar("T")

_SUBMITS_MAX = 10_000


def _blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Turn a method of the asynchronous twin, which is in `_async`, into one that blocks."""

    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return block_on(method(self._async, *args, **kwargs))

    return call


class Client:
    """A client whose calls block. It connects at its first call.

    `url` is the HTTP address of a node, or several in a list or with commas
    between them. The default is MORTARMQ_URL, or else http://127.0.0.1:7180.
    """

    def __init__(
        self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._async = AsyncClient(url, **options)
        self._submits = PerProcess(lambda: threading.Semaphore(_SUBMITS_MAX))

    def queue(self, name: str) -> Queue:
        """Name a queue. A publish, a worker or a schedule creates it if it is missing."""
        return Queue(self, name)

    def close(self) -> None:
        """Wait for the publishes under way, and close the connections."""
        block_on(self._async.close())
        wait_for_courier()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Queue:
    """A queue. Get one from `Client.queue`."""

    def __init__(self, client: Client, name: str) -> None:
        self.name = name
        self._async = client._async.queue(name)
        self._submits = client._submits

    def _published(self, item: JSON) -> JobHandle:
        return JobHandle(self._async._published(item))

    def publish(self, value: object, **options: Unpack[PublishOptions]) -> JobHandle:
        """Publish bytes, text, or anything else as JSON. It returns once the job is durable."""
        return self._send(publish_line(value, options))

    def _send(self, line: JSON) -> JobHandle:
        return self._async._publisher().publish(line, self._published)

    def submit(self, value: object, **options: Unpack[PublishOptions]) -> Future[JobHandle]:
        """Publish without waiting, so that one thread fills batches.

        It blocks while 10 000 are under way. The future's callbacks run on a
        thread of the library, and one that blocks holds up the other futures.
        """
        line = publish_line(value, options)
        future: Future[JobHandle] = Future()
        future.set_running_or_notify_cancel()
        publisher = self._async._publisher()
        self._submits.get().acquire()
        try:
            publisher.add(line, Reply(future, to_application()), self._published)
        except BaseException:
            self._submits.get().release()
            raise
        future.add_done_callback(self._submitted)
        if publisher.outbox.exiting or forks_unsafely():  # the I/O thread may not run later
            publisher.outbox.flush()
        return future

    def _submitted(self, future: Future[JobHandle]) -> None:
        self._submits.get().release()
        if error := future.exception():  # the caller may never look
            log.error("a publish to %s has failed: %s", self.name, error, exc_info=error)

    def worker(self, handler: Handler, **options: Unpack[WorkerOptions]) -> Worker:
        """Make a worker that does not run yet. `handler` is a function or a coroutine function."""
        return self._async.worker(handler, **options)

    def work(self, handler: Handler, **options: Unpack[WorkerOptions]) -> None:
        """Run a handler for each job, until SIGTERM or Ctrl-C."""
        self.worker(handler, **options).run()

    def job(self, id: str) -> JobHandle:
        """Refer to a job by its id."""
        return JobHandle(self._async.job(id))

    def find(self, name: str) -> JobHandle | None:
        """Return the job that has a name. A job gives up its name when it ends."""
        job = block_on(self._async.find(name))
        return JobHandle(job) if job else None

    def jobs(
        self,
        *,
        state: StateOrSuspended | None = None,
        key: str | None = None,
        task: str | None = None,
    ) -> Iterator[JobInfo]:
        """List the jobs in a state, or all that have not ended."""
        jobs = self._async.jobs(state=state, key=key, task=task)

        async def some() -> list[JobInfo]:
            found: list[JobInfo] = []
            while len(found) < 100 and (job := await anext(jobs, None)):
                found.append(job)
            return found

        while found := block_on(some()):
            yield from found

    def run_schedule(self, name: str) -> JobHandle:
        """Publish a schedule's job now. `deduplicated` means that the last one still waits."""
        return JobHandle(block_on(self._async.run_schedule(name)))

    signal = _blocking(AsyncQueue.signal)
    cancel_jobs = _blocking(AsyncQueue.cancel_jobs)
    retry_jobs = _blocking(AsyncQueue.retry_jobs)
    create = _blocking(AsyncQueue.create)
    configure = _blocking(AsyncQueue.configure)
    info = _blocking(AsyncQueue.info)
    pause = _blocking(AsyncQueue.pause)
    resume = _blocking(AsyncQueue.resume)
    delete = _blocking(AsyncQueue.delete)
    set_schedule = _blocking(AsyncQueue.set_schedule)
    schedule = _blocking(AsyncQueue.schedule)
    schedules = _blocking(AsyncQueue.schedules)
    pause_schedule = _blocking(AsyncQueue.pause_schedule)
    resume_schedule = _blocking(AsyncQueue.resume_schedule)
    delete_schedule = _blocking(AsyncQueue.delete_schedule)

    def __repr__(self) -> str:
        return f"<Queue {self.name}>"


class JobHandle:
    """Refers to a published job."""

    def __init__(self, job: AsyncJobHandle) -> None:
        self._async = job
        self.id = job.id
        #: The job was there already: by its id or name, or from a try whose answer was lost.
        self.deduplicated = job.deduplicated

    info = _blocking(AsyncJobHandle.info)
    wait = _blocking(AsyncJobHandle.wait)
    result = _blocking(AsyncJobHandle.result)
    cancel = _blocking(AsyncJobHandle.cancel)
    retry = _blocking(AsyncJobHandle.retry)
    signal = _blocking(AsyncJobHandle.signal)

    def __repr__(self) -> str:
        return f"<JobHandle {self.id}>"
