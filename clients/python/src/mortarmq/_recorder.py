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
from ._info import JobInfo, StateOrSuspended
from ._job import Decline, Ending, Job, Reject, RetryLater, running_job
from ._loop import Reply
from ._recorded_steps import RecordedSteps
from ._runner import _RESULT_BYTES_MAX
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
        self.state: StateOrSuspended = "delayed" if self.delay else "ready"
        #: How often it has started. To go on after a wait is no new start.
        self.attempts = 0
        #: What its last attempt has raised.
        self.error: Exception | None = None
        #: The job whose `call` or `map` has made it.
        self.parent: RecordedJob | None = None
        self._steps = RecordedSteps()
        self._is_woken = False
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

    @property
    def steps(self) -> dict[str, Any]:
        """The values of its steps and of the signals that it has taken, as plain JSON, by name."""
        return {name: s["value"] for name, s in self._steps.steps.items() if "value" in s}

    @property
    def waits_for(self) -> str | None:
        """The name of the step at which it is suspended."""
        return self._steps.waiting["name"] if self.state == "suspended" else None

    def _has_ended(self) -> bool:
        return self.state in ("done", "dead", "cancelled")

    def _cancel(self) -> None:
        if self._waits() or (self.state in ("suspended", "dead") and self._steps.steps):
            self.state = "cancelled"
            for child in itertools.chain(*self._steps.children.values()):
                child._cancel()

    def _waits(self) -> bool:
        return self.state in ("ready", "delayed", "retrying")

    def _lookup(self) -> JSON:
        raw = self._line | {"state": self.state, "attempts": self.attempts}
        raw["published"] = raw["time"]
        if self.state == "running":
            raw["progress"] = self.progress
        if self.waits_for:
            raw |= {"state": "delayed", "suspended": True, "waits_for": {"name": self.waits_for}}
        if self.parent:
            raw["parent"] = {"job": self.parent.id}
        if self._result:
            raw["result"] = self._result.decode()
        if self.error:
            raw["error"] = "".join(traceback.format_exception(self.error))
        return raw

    @contextlib.contextmanager
    def _attempt(self, raise_errors: bool) -> Iterator[Job]:
        self.attempts += not self._is_woken
        self._is_woken = False
        self.state, self.error = "running", None
        settings = self._app._declared(self.queue).spec()["settings"]
        limit = self._line.get("attempts", settings["delivery_max_attempts"])
        counts = {"attempt": self.attempts, "failures": self._failures, "max_attempts": int(limit)}
        job = self._run = Job(self._line | counts | {"receipt": self.id, "workflow": self.id})
        job._cluster = self._app.client._async._fake
        job._outer_task = asyncio._get_running_loop() and asyncio.current_task()
        token = running_job.set(job)
        try:
            with Ending(job):
                yield job
            if self.parent and len(self._result or b"") > _RESULT_BYTES_MAX:
                self._result = None
                raise Reject(f"the result of a child may have {_RESULT_BYTES_MAX} bytes")
        except Exception as error:
            is_free = isinstance(error, RetryLater) and not error.count_attempt
            is_dead = isinstance(error, (Reject, Decline)) or (job.is_last_attempt and not is_free)
            self._failures = job.failures + (not is_free)
            self.state = "dead" if is_dead else "retrying"
            self.error = error
            if raise_errors and (is_dead or not isinstance(error, RetryLater)):
                raise
        else:
            self._failures = job.failures
            self.state = "suspended" if job.suspended else "done"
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
        self._skipped = 0.0  # the seconds of waits

    def drain(self, *, raise_errors: bool = True, skip_waits: bool = True) -> None:
        """Run the jobs on this thread until none waits, without waiting for delays.

        The first exception of a task is raised here. Without `raise_errors`, a
        job is retried until it is done or dead.

        A workflow runs again from the top after each wait, as in a worker. When nothing
        else can run, the wait with the first deadline ends, unless `skip_waits` is false.
        """
        for recorded in self._waiting(skip_waits):
            handler = self._app._routes[recorded.task].handler
            is_async = inspect.iscoroutinefunction(handler)
            if is_async and asyncio._get_running_loop():
                raise RuntimeError("within an event loop, use await adrain()")
            with recorded._attempt(raise_errors) as job:
                result = contextvars.copy_context().run(handler, job)
                recorded._result = self._app._finish(result) if is_async else result

    async def adrain(self, *, raise_errors: bool = True, skip_waits: bool = True) -> None:
        """Like `drain`, with coroutine functions on this event loop, and others in a thread."""
        for recorded in self._waiting(skip_waits):
            handler = self._app._routes[recorded.task].handler
            if not inspect.iscoroutinefunction(handler):
                handler = partial(self._app._in_thread, handler)
            with recorded._attempt(raise_errors) as job:
                recorded._result = await asyncio.create_task(handler(job))

    def _waiting(self, skip_waits: bool) -> Iterator[RecordedJob]:
        """Yield the next job, again and again. Those that other programs run stay as they are."""
        left = len(self.jobs) + _RUNS_MAX
        while jobs := self._runnable(skip_waits):
            for job in sorted(jobs, key=lambda job: job.delay):
                left -= bool(job.attempts or not job.parent)  # a set may be of any size
                if left < 0:
                    raise RuntimeError(f"task {job.task} is published or retried without end")
                if job._waits():  # an earlier one may have cancelled it
                    yield job

    def _runnable(self, skip_waits: bool) -> list[RecordedJob]:
        suspended = [job for job in self.jobs if job.state == "suspended"]
        for job in suspended:
            if job._steps.is_due(self._skipped):
                job.state, job._is_woken = "ready", True
        jobs = [job for job in self.jobs if job._waits() and job.task in self._app._routes]
        deadlines = [job._steps.waiting["due"] for job in suspended if "due" in job._steps.waiting]
        if jobs or not (skip_waits and deadlines):
            return jobs
        self._skipped = min(deadlines)
        return self._runnable(False)


class FakeCluster:
    """Has the methods of `Cluster` that publishes, workflows and the handles of jobs call."""

    timeout = 0

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self.waits = SimpleNamespace(get=lambda: self)

    def publisher(self, queue: str) -> object:
        def publish(line: JSON, handle: Callable[[JSON], object]) -> object:
            return handle(self._store(RecordedJob(self._recorder._app, queue, line)))

        def add(line: JSON, reply: Reply[Any], handle: Callable[[JSON], object]) -> None:
            reply.send(publish(line, handle))

        return SimpleNamespace(add=add, publish=publish, outbox=SimpleNamespace(exiting=False))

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

    def saves(self, queue: str) -> object:
        async def save(data: bytes) -> JSON:
            item = json.loads(data)
            return self._find(queue, item["receipt"])._steps.save(item)

        return SimpleNamespace(save=save)

    async def call(
        self, queue: str, method: str, tail: str = "", query: Any = None, body: Any = None, **_: Any
    ) -> JSON:
        match method, *tail.split("/")[1:]:
            case "GET", "jobs", id:
                return self._find(queue, id)._lookup()
            case "DELETE", "jobs", id:
                job = self._find(queue, id)
                job._cancel()
                return job._lookup()
            case "GET", "jobs", id, "steps":
                return {"items": list(self._find(queue, id)._steps.steps.values())}
            case "GET", "jobs", id, "children":
                return self._find(queue, id)._steps.list_children(query)
            case "POST", "jobs", id, "signal":
                return self._signal(self._find(queue, id), body)
            case "POST", "jobs", "signal":
                return self._signal(self._find(queue, query["name"], by_name=True), body)
            case "POST", "spawn":
                body = json.loads(body)
                job = self._find(queue, body["receipt"])
                return job._steps.spawn(body, partial(self._store_child, job, body["queue"]))
            case "POST", "wait":
                body = json.loads(body)
                return self._find(queue, body["receipt"])._steps.wait(body, self._recorder._skipped)
        raise InvalidError(
            "app.testing() only publishes, looks up, signals and cancels: use a broker"
        )

    def _find(self, queue: str, id: str, by_name: bool = False) -> RecordedJob:
        for job in self._recorder.jobs:
            matches = job.unique == id and not job._has_ended() if by_name else job.id == id
            if matches and job.queue == queue:
                return job
        raise NotFoundError(f"queue {queue} has no job {id}", "UNKNOWN_JOB", 404)

    def _signal(self, job: RecordedJob, body: JSON) -> JSON:
        if job.state in ("done", "cancelled"):
            raise NotFoundError("the job has ended, and takes no signal", "UNKNOWN_JOB", 404)
        return {"job": job.id, "deduplicated": not job._steps.signal(body)}

    def _store_child(self, parent: RecordedJob, queue: str, line: JSON) -> RecordedJob:
        app = self._recorder._app
        if app._settings.get(queue, {}).get("order"):
            raise InvalidError(f"a child cannot go to {queue}, which has order=key", status=400)
        child = RecordedJob(app, queue, line)
        child.parent = parent
        self._recorder.jobs.append(child)
        return child

    async def wait(self, queue: str, id: str, _timeout: float | None) -> JobInfo:
        info = JobInfo._read(await self.call(queue, "GET", f"/jobs/{id}"))
        if not info.has_ended:
            raise TimeoutError(f"job {id} is {info.state}: in app.testing(), drain() runs it")
        return info

    async def close(self) -> None:
        """There are no connections."""
