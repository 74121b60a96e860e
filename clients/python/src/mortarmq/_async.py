"""The API for asyncio. The synchronous API wraps it."""

from __future__ import annotations

import asyncio
import concurrent.futures
import math
import time
from collections.abc import AsyncIterator, Callable, Generator, Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal

from typing_extensions import Self, Unpack

from ._errors import JobFailedError, NotFoundError, UnavailableError
from ._http import ClientOptions, Http, segment
from ._info import JobInfo, QueueInfo, ScheduleInfo, State
from ._loop import is_current, on_io_loop
from ._publisher import Publisher
from ._runner import Handler
from ._values import (
    JSON,
    Duration,
    MessageOptions,
    PublishOptions,
    Value,
    check_options,
    duration,
    message,
    publish_line,
)
from ._worker import Worker, WorkerOptions

_WAIT_SECONDS = 20


class AsyncClient:
    """A client for asyncio. It connects at its first call, and works on any event loop.

    `url` is the HTTP address of a node, or several in a list or with commas
    between them. The default is MORTARMQ_URL, or else http://127.0.0.1:7180.
    """

    def __init__(
        self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._http = Http(url, options)
        self._publishers: dict[str, Publisher] = {}

    def queue(self, name: str) -> AsyncQueue:
        """Name a queue. A publish, a worker or a schedule creates it if it is missing."""
        return AsyncQueue(self, name)

    async def close(self) -> None:
        """Wait for the publishes under way, and close the connections."""
        for publisher in list(self._publishers.values()):
            if is_current(publisher.loop):
                await on_io_loop(publisher.flush())
        await self._http.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _settings(settings: Mapping[str, object]) -> JSON:
    def text(value: object) -> object:
        if value is None:
            return "default"
        return duration(value) if isinstance(value, timedelta) else value

    return {name: text(value) for name, value in settings.items()}


class AsyncQueue:
    """A queue. Get one from `AsyncClient.queue`."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self.name = name
        self._path = segment(name)
        self._http = client._http
        self._publishers = client._publishers

    async def _call(
        self, method: str, tail: str = "", *args: Any, create: bool = False, **options: Any
    ) -> JSON:
        try:
            return await self._http.request(method, self._path + tail, *args, **options)
        except NotFoundError as error:
            if not create or error.code != "UNKNOWN_TOPIC":
                raise
        await self.create()
        return await self._call(method, tail, *args, **options)

    async def _pages(self, tail: str, query: JSON) -> AsyncIterator[JSON]:
        after = None
        while True:
            page = await self._call("GET", tail, query | {"after": after})
            for item in page["items"]:
                yield item
            if not (after := page.get("next")):
                return

    def _add(
        self,
        line: JSON,
        future: asyncio.Future[Any] | concurrent.futures.Future[Any],
        handle: Callable[[JSON], object],
    ) -> None:
        publisher = self._publishers.get(self.name)
        if publisher is None or not is_current(publisher.loop):
            publisher = Publisher(self._post_batch, self._http.timeout)
            self._publishers[self.name] = publisher
        publisher.add(line, future, handle)

    async def _post_batch(self, body: bytes, timeout: float) -> JSON:
        return await self._call("POST", "/batch", body=body, timeout=timeout, create=True)

    def _published(self, item: JSON) -> AsyncJobHandle:
        return AsyncJobHandle(self, item.get("job", ""), item["deduplicated"])

    async def publish(self, value: object, **options: Unpack[PublishOptions]) -> AsyncJobHandle:
        """Publish bytes, text, or anything else as JSON. It returns once the job is durable."""
        future: asyncio.Future[AsyncJobHandle] = asyncio.get_running_loop().create_future()
        self._add(publish_line(value, options), future, self._published)
        return await future

    def worker(self, handler: Handler, **options: Unpack[WorkerOptions]) -> Worker:
        """Make a worker that does not run yet. `handler` is a function or a coroutine function."""
        return Worker(lambda *args, **kw: self._call("POST", *args, **kw), handler, options)

    async def work(self, handler: Handler, **options: Unpack[WorkerOptions]) -> None:
        """Run a handler for each job, until SIGTERM, Ctrl-C or a cancel of this task."""
        await self.worker(handler, **options).run_async()

    def job(self, id: str) -> AsyncJobHandle:
        """Refer to a job by its id."""
        return AsyncJobHandle(self, id)

    async def find(self, name: str) -> AsyncJobHandle | None:
        """Return the job that has a name. A job gives up its name when it ends."""
        try:
            return self.job((await self._call("GET", "/jobs", {"name": name}))["job"])
        except NotFoundError as error:
            if error.code not in ("UNKNOWN_JOB", "UNKNOWN_TOPIC"):
                raise
            return None

    async def jobs(
        self, *, state: State | None = None, key: str | None = None
    ) -> AsyncIterator[JobInfo]:
        """List the jobs in a state, or all that have not ended."""
        async for item in self._pages("/jobs", {"state": state, "key": key}):
            yield JobInfo._read(item)

    async def cancel_jobs(self, *, state: State | None = None, key: str | None = None) -> int:
        """Cancel the jobs in a state, of a key, or both. Return their number."""
        return await self._change_jobs("DELETE", "/jobs", {"state": state, "key": key})

    async def retry_jobs(self, *, state: State | None = None, key: str | None = None) -> int:
        """Retry the jobs in a state, of a key, or both. Return their number."""
        return await self._change_jobs("POST", "/jobs/retry", {"state": state, "key": key})

    async def _change_jobs(self, method: str, tail: str, query: JSON) -> int:
        answer = await self._call(method, tail, query, patience=self._http.timeout)
        return int(answer["changed"])

    async def create(
        self,
        /,
        *,
        order: Literal["key"] | None = None,
        dead_letter_topic: str | None = None,
        **settings: object,
    ) -> QueueInfo:
        """Create the queue with these settings. An existing one keeps its own."""
        spec = {"order": order, "dead_letter_topic": dead_letter_topic}
        body = {"queue": True, "settings": _settings(settings), **spec}
        return QueueInfo._read(await self._call("PUT", body=body))

    async def configure(self, /, **settings: object) -> QueueInfo:
        """Change settings, as in `configure(max_rate="10/s")`. None restores the default."""
        body: JSON = {}
        if "dead_letter_topic" in settings:
            body["dead_letter_topic"] = settings.pop("dead_letter_topic") or ""
        body["settings"] = _settings(settings)
        return QueueInfo._read(await self._call("PATCH", body=body, create=True))

    async def info(self) -> QueueInfo:
        """Return the counts and the settings."""
        return QueueInfo._read(await self._call("GET"))

    async def pause(self) -> None:
        """Start no further job. Running jobs finish, and publishes go on."""
        await self._call("POST", "/pause")

    async def resume(self) -> None:
        """Undo `pause`."""
        await self._call("POST", "/resume")

    async def delete(self) -> None:
        """Delete the queue with all its jobs."""
        await self._call("DELETE")

    async def set_schedule(
        self,
        name: str,
        value: object = b"",
        *,
        cron: str | None = None,
        tz: str | None = None,
        every: Duration | None = None,
        missed: Literal["once", "skip"] | None = None,
        overlap: Literal["skip", "allow"] | None = None,
        **options: Unpack[MessageOptions],
    ) -> ScheduleInfo:
        """Make or change a schedule, by `cron` or `every`. It is safe to call at each start."""
        check_options(options, MessageOptions.__optional_keys__)
        body = message(value, options)
        body |= {"cron": cron, "tz": tz, "missed": missed, "overlap": overlap}
        body["every"] = None if every is None else duration(every)
        answer = await self._call("PUT", "/schedules" + segment(name), body=body, create=True)
        return ScheduleInfo._read(answer)

    async def schedule(self, name: str) -> ScheduleInfo:
        """Look up a schedule."""
        return ScheduleInfo._read(await self._call("GET", "/schedules" + segment(name)))

    async def schedules(self) -> list[ScheduleInfo]:
        """List the schedules."""
        return [ScheduleInfo._read(item) async for item in self._pages("/schedules", {})]

    async def pause_schedule(self, name: str) -> None:
        """Let a schedule make no jobs."""
        await self._call("POST", f"/schedules{segment(name)}/pause")

    async def resume_schedule(self, name: str) -> None:
        """Undo `pause_schedule`."""
        await self._call("POST", f"/schedules{segment(name)}/resume")

    async def run_schedule(self, name: str) -> AsyncJobHandle:
        """Publish a schedule's job now. `deduplicated` means that the last one still waits."""
        answer = await self._call("POST", f"/schedules{segment(name)}/run", repeatable=False)
        return AsyncJobHandle(self, answer["job"], answer["skipped"])

    async def delete_schedule(self, name: str) -> bool:
        """Delete a schedule, and report whether it existed."""
        return bool((await self._call("DELETE", "/schedules" + segment(name)))["deleted"])

    def __repr__(self) -> str:
        return f"<AsyncQueue {self.name}>"


class AsyncJobHandle:
    """Refers to a published job. `await job` is short for `await job.result()`."""

    def __init__(self, queue: AsyncQueue, id: str, deduplicated: bool = False) -> None:
        self._queue = queue
        self.id = id
        #: The job was there already: by its id or name, or from a try whose answer was lost.
        self.deduplicated = deduplicated

    async def _call(self, method: str, tail: str = "", *args: Any, **options: Any) -> JobInfo:
        path = "/jobs" + segment(self.id) + tail
        return JobInfo._read(await self._queue._call(method, path, *args, **options))

    async def info(self) -> JobInfo:
        """Look the job up."""
        return await self._call("GET")

    async def wait(self, timeout: float | None = None) -> JobInfo:
        """Wait until the job has ended, in any way. Raise TimeoutError after `timeout` seconds."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while (left := deadline - time.monotonic()) > 0:
            wait = min(left, _WAIT_SECONDS)
            call = self._call("GET", "", {"wait": duration(wait)}, wait=wait)
            try:
                info = await asyncio.wait_for(call, None if timeout is None else left)
            except asyncio.TimeoutError:
                break
            if info.has_ended:
                return info
        # It may have ended while this wait stood in line behind others.
        try:
            info = await self._call("GET", timeout=1)
        except UnavailableError as error:
            raise TimeoutError(f"the state of job {self.id} is unknown: {error}") from error
        if not info.has_ended:
            raise TimeoutError(f"job {self.id} is still {info.state}")
        return info

    async def result(self, timeout: float | None = None) -> Value:
        """Wait for what the handler returns; None is empty. Raise JobFailedError unless done."""
        info = await self.wait(timeout)
        if info.state != "done":
            reason = f": {info.error}" if info.error else ""
            error = JobFailedError(f"job {self.id} is {info.state}{reason}")
            error.info = info
            raise error
        return info.result or Value(b"")

    async def cancel(self) -> JobInfo:
        """End the job if it waits, and tell its handler if it runs."""
        return await self._call("DELETE")

    async def retry(self) -> JobInfo:
        """Make a delayed or retrying job due now. A dead one gets a `successor`."""
        return await self._call("POST", "/retry")

    def __await__(self) -> Generator[Any, None, Value]:
        return self.result().__await__()

    def __repr__(self) -> str:
        return f"<AsyncJobHandle {self.id}>"
