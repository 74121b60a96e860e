"""What stands in for the broker and the worker during `App.testing`."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import itertools
import json
import traceback
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from ._errors import InvalidError, NotFoundError
from ._info import JobInfo, State
from ._job import Decline, Job, Reject, RetryLater, running_job
from ._loop import Reply
from ._values import JSON, read_bytes, read_headers, read_text, read_time, seconds

if TYPE_CHECKING:
    from ._app import App

_RUNS_MAX = 10_000
_numbers = itertools.count(1)


class RecordedJob:
    """A job that was published during `App.testing`."""

    def __init__(self, app: App, queue: str, line: JSON) -> None:
        now = datetime.now(timezone.utc)
        self.id = f"test{next(_numbers)}"
        self.queue = queue
        self.task: str = line.get("task", "")
        self.key = read_text(line, "key")
        self.headers = read_headers(line)
        self.priority: str = line.get("priority", "normal")
        self.unique: str | None = line.get("name")
        #: From `delay` or `at`.
        self.delay = timedelta(seconds=seconds(line.get("delay_ms", 0)))
        if "at" in line:
            self.delay = max(read_time(line["at"]) - now, timedelta())
        self.state: State = "delayed" if self.delay else "ready"
        #: How often it has started.
        self.attempts = 0
        #: What its last attempt has raised.
        self.error: Exception | None = None
        self._app = app
        self._line = line | {"job": self.id, "topic": queue, "time": now.isoformat()}
        self._failures = 0
        self._run: Job | None = None
        self._result: bytes | None = None

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments that the caller gave, by name, as the function gets them."""
        signature = self._app._tasks[self.task]._signature()
        return signature.load(signature.parse(read_bytes(self._line, "value")))

    @property
    def result(self) -> Any:
        """What the function has returned, as a caller gets it."""
        return self._result and self._app._tasks[self.task]._signature().result.load(self._result)

    @property
    def progress(self) -> Any:
        """What it last gave to `progress`."""
        return json.loads(self._run._progress or "null") if self._run else None

    def _waits(self) -> bool:
        return self.state in ("ready", "delayed", "retrying")

    def _lookup(self) -> JSON:
        raw = self._line | {"state": self.state, "attempts": self.attempts}
        raw["published"] = raw["time"]
        if self.state == "running":
            raw["progress"] = self.progress
        if self._result:
            raw["result"] = self._result.decode()
        if self.error:
            raw["error"] = "".join(traceback.format_exception(self.error))
        return raw

    @contextlib.contextmanager
    def _attempt(self, raise_errors: bool) -> Iterator[Job]:
        self.attempts += 1
        self.state, self.error = "running", None
        settings = self._app._declared(self.queue).spec()["settings"]
        limit = self._line.get("attempts", settings["delivery_max_attempts"])
        counts = {"attempt": self.attempts, "failures": self._failures, "max_attempts": int(limit)}
        job = self._run = Job(self._line | counts)
        token = running_job.set(job)
        try:
            yield job
        except Exception as error:
            is_free = isinstance(error, RetryLater) and not error.count_attempt
            is_dead = isinstance(error, (Reject, Decline)) or (job.is_last_attempt and not is_free)
            self._failures += not is_free
            self.state = "dead" if is_dead else "retrying"
            self.error = error
            if raise_errors and (is_dead or not isinstance(error, RetryLater)):
                raise
        else:
            self.state = "done"
        finally:
            running_job.reset(token)

    def __repr__(self) -> str:
        return f"<RecordedJob {self.task} {read_text(self._line, 'value')}, {self.state}>"


class Recorder:
    """The jobs of a test. Get one from `App.testing`."""

    def __init__(self, app: App) -> None:
        self._app = app
        #: In the order of their publishes, also those that have ended.
        self.jobs: list[RecordedJob] = []

    def drain(self, *, raise_errors: bool = True) -> None:
        """Run the jobs on this thread until none waits, without waiting for delays.

        The first exception of a task is raised here. Without `raise_errors`, a
        job is retried until it is done or dead.
        """
        for recorded in self._waiting():
            handler = self._app._routes[recorded.task].handler
            is_async = inspect.iscoroutinefunction(handler)
            if is_async and asyncio._get_running_loop():
                raise RuntimeError("within an event loop, use await adrain()")
            with recorded._attempt(raise_errors) as job:
                result = contextvars.copy_context().run(handler, job)
                recorded._result = self._app._finish(result) if is_async else result

    async def adrain(self, *, raise_errors: bool = True) -> None:
        """Like `drain`, with coroutine functions on this event loop, and others in a thread."""
        for recorded in self._waiting():
            handler = self._app._routes[recorded.task].handler
            if not inspect.iscoroutinefunction(handler):
                handler = partial(self._app._in_thread, handler)
            with recorded._attempt(raise_errors) as job:
                recorded._result = await asyncio.create_task(handler(job))

    def _waiting(self) -> Iterator[RecordedJob]:
        """Yield the next job, again and again. Those that other programs run stay as they are."""
        left = len(self.jobs) + _RUNS_MAX
        while jobs := [job for job in self.jobs if job._waits() and job.task in self._app._routes]:
            for job in sorted(jobs, key=lambda job: job.delay):
                left -= 1
                if left < 0:
                    raise RuntimeError(f"task {job.task} is published or retried without end")
                if job._waits():  # an earlier one may have cancelled it
                    yield job


class FakeCluster:
    """Has the methods of `Cluster` that publishes and the handles of jobs call."""

    timeout = 0

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self.waits = SimpleNamespace(get=lambda: self)

    def publisher(self, queue: str) -> object:
        def add(line: JSON, reply: Reply[Any], handle: Callable[[JSON], object]) -> None:
            reply.send(handle(self._store(RecordedJob(self._recorder._app, queue, line))))

        return SimpleNamespace(add=add, outbox=SimpleNamespace(exiting=False))

    def _store(self, new: RecordedJob) -> JSON:
        id = new._line.get("id")
        for old in self._recorder.jobs if id or new.unique else ():
            if old.queue != new.queue:
                continue
            has_name = new.unique and old.unique == new.unique and old.state in ("ready", "delayed")
            if (id and id == old._line.get("id")) or (has_name and "replace" not in new._line):
                return {"job": old.id, "deduplicated": True}
            if has_name:
                old.state = "cancelled"
        self._recorder.jobs.append(new)
        return {"job": new.id, "deduplicated": False}

    async def call(self, queue: str, method: str, tail: str = "", *_: Any, **__: Any) -> JSON:
        if method == "POST" or not tail.startswith("/jobs/"):
            raise InvalidError("app.testing() only publishes, looks up and cancels: use a broker")
        id = tail.removeprefix("/jobs/")
        for job in self._recorder.jobs:
            if (job.queue, job.id) == (queue, id):
                if method == "DELETE" and job._waits():
                    job.state = "cancelled"
                return job._lookup()
        raise NotFoundError(f"queue {queue} has no job {id}", "UNKNOWN_JOB", 404)

    async def wait(self, queue: str, id: str, _timeout: float | None) -> JobInfo:
        info = JobInfo._read(await self.call(queue, "GET", f"/jobs/{id}"))
        if not info.has_ended:
            raise TimeoutError(f"job {id} is {info.state}: in app.testing(), drain() runs it")
        return info

    async def close(self) -> None:
        """There are no connections."""
