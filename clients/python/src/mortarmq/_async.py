"""The API for asyncio. The synchronous API wraps it."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import AsyncIterator, Generator, Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal

from typing_extensions import Self, Unpack

from ._cluster import Cluster, Redirect
from ._errors import AuthError, JobFailedError, NotFoundError
from ._http import ClientOptions, segment
from ._info import JobInfo, QueueInfo, ScheduleInfo, State, StateOrSuspended
from ._loop import Reply, on_io_loop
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
from ._worker import Worker, WorkerOptions, route_to


class AsyncClient:
    """A client for asyncio. It connects at its first call, and works on any event loop.

    `url` is the HTTP address of a node, or several in a list or with commas
    between them. The default is MORTARMQ_URL, or else http://127.0.0.1:7180.
    """

    def __init__(
        self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._own = Cluster(url, options)
        self._has_url = bool(url)
        self._made_during = Redirect.current
        self._fake: Cluster | None = None  # during App.testing

    def _cluster(self) -> Cluster:
        if self._fake:
            return self._fake
        redirect = Redirect.current
        if redirect is None or self._has_url or redirect is self._made_during:
            return self._own
        return redirect.stand_in(self._own)

    def queue(self, name: str) -> AsyncQueue:
        """Name a queue. A publish, a worker or a schedule creates it if it is missing."""
        return AsyncQueue(self, name)

    async def close(self) -> None:
        """Wait for the publishes under way, and close the connections."""
        await self._cluster().close()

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


def _signal(signal: str, value: object, id: str | None) -> JSON:
    from ._signature import converter_of

    data = converter_of(f"signal {signal!r}: value", Any).dump(value)
    # With an id, the request is safe to repeat.
    return {"signal": signal, "value": json.loads(data), "id": id or os.urandom(12).hex()}


class AsyncQueue:
    """A queue. Get one from `AsyncClient.queue`."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        segment(name)  # refuses a bad name now, and not at the first call
        self.name = name
        self._cluster = client._cluster

    def _publisher(self) -> Publisher:
        return self._cluster().publisher(self.name)

    async def _call(self, *args: Any, **options: Any) -> JSON:
        return await self._cluster().call(self.name, *args, **options)

    async def _pages(self, tail: str, query: JSON) -> AsyncIterator[JSON]:
        after = None
        while True:
            page = await self._call("GET", tail, query | {"after": after})
            for item in page["items"]:
                yield item
            if not (after := page.get("next")):
                return

    def _published(self, item: JSON) -> AsyncJobHandle:
        return AsyncJobHandle(self, item.get("job", ""), item["deduplicated"])

    async def publish(self, value: object, **options: Unpack[PublishOptions]) -> AsyncJobHandle:
        """Publish bytes, text, or anything else as JSON. It returns once the job is durable."""
        return await self._send(publish_line(value, options))

    async def _send(self, line: JSON) -> AsyncJobHandle:
        reply: Reply[AsyncJobHandle] = Reply(asyncio.get_running_loop().create_future())
        self._publisher().add(line, reply, self._published)
        return await reply.wait_async()

    def worker(self, handler: Handler, **options: Unpack[WorkerOptions]) -> Worker:
        """Make a worker that does not run yet. `handler` is a function or a coroutine function."""
        return Worker([self], route_to(handler), options)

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

    async def signal(
        self, name: str, signal: str, value: object = None, *, id: str | None = None
    ) -> None:
        """Send a signal to the job that has a name, which tasks call `unique`."""
        await self._call("POST", "/jobs/signal", {"name": name}, _signal(signal, value, id))

    async def jobs(
        self,
        *,
        state: StateOrSuspended | None = None,
        key: str | None = None,
        task: str | None = None,
    ) -> AsyncIterator[JobInfo]:
        """List the jobs in a state, or all that have not ended."""
        async for item in self._pages("/jobs", {"state": state, "key": key, "task": task}):
            yield JobInfo._read(item)

    async def cancel_jobs(
        self,
        *,
        state: StateOrSuspended | None = None,
        key: str | None = None,
        task: str | None = None,
    ) -> int:
        """Cancel the jobs that state, key and task select. Return their number."""
        return await self._change_jobs(
            "DELETE", "/jobs", {"state": state, "key": key, "task": task}
        )

    async def retry_jobs(
        self, *, state: State | None = None, key: str | None = None, task: str | None = None
    ) -> int:
        """Retry the jobs that state, key and task select. Return their number."""
        return await self._change_jobs(
            "POST", "/jobs/retry", {"state": state, "key": key, "task": task}
        )

    async def _change_jobs(self, method: str, tail: str, query: JSON) -> int:
        answer = await self._call(method, tail, query, patience=self._cluster().timeout)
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

    _is_in_outbox = False

    def __init__(self, queue: AsyncQueue, id: str, deduplicated: bool = False) -> None:
        self._queue = queue
        self.id = id
        #: The job was there already: by its id or name, or from a try whose answer was lost.
        self.deduplicated = deduplicated

    def _known_id(self) -> str:
        if self._is_in_outbox:
            raise ValueError("a job in the outbox has no id yet: find it later by its `unique`")
        return self.id

    async def _call(self, method: str, tail: str = "", *args: Any, **options: Any) -> JobInfo:
        path = "/jobs" + segment(self._known_id()) + tail
        return JobInfo._read(await self._queue._call(method, path, *args, **options))

    async def info(self) -> JobInfo:
        """Look the job up."""
        return await self._call("GET")

    async def wait(self, timeout: float | None = None) -> JobInfo:
        """Wait until the job has ended, in any way. Raise TimeoutError after `timeout` seconds."""
        waits = self._queue._cluster().waits.get()
        return await on_io_loop(waits.wait(self._queue.name, self._known_id(), timeout))

    async def result(self, timeout: float | None = None) -> Value:
        """Wait for what the handler returns; None is empty. Raise JobFailedError unless done."""
        info = await self.wait(timeout)
        if info.state != "done":
            reason = f": {info.error}" if info.error else ""
            error = JobFailedError(f"job {self.id} is {info.state}{reason}")
            error.info = info
            raise error
        if info.raw.get("result_withheld"):
            text = f"job {self.id} is done, but its queue has private_results"
            raise AuthError(f"{text}: reading one needs the right consume", "NOT_PERMITTED")
        return info.result or Value(b"")

    async def cancel(self) -> JobInfo:
        """End the job if it waits, and tell its handler if it runs."""
        return await self._call("DELETE")

    async def retry(self, *, skip_failed: bool = False) -> JobInfo:
        """Make a delayed or retrying job due now. A dead one gets a `successor`.

        A workflow's dead children are retried too. With `skip_failed` it goes on without them.
        """
        return await self._call("POST", "/retry", {"skip_failed": "true" if skip_failed else None})

    async def signal(self, signal: str, value: object = None, *, id: str | None = None) -> None:
        """Send a value to `wait_for_signal`. Of the signals with one `id`, the first counts."""
        path = f"/jobs{segment(self._known_id())}/signal"
        await self._queue._call("POST", path, None, _signal(signal, value, id))

    def __await__(self) -> Generator[Any, None, Value]:
        return self.result().__await__()

    def __repr__(self) -> str:
        return f"<AsyncJobHandle {self.id}>"
