"""The broker and the worker of an eager App, which runs each job within its publish."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import itertools
import threading
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from .._errors import InvalidError
from .._loop import log
from .._registry import Registry
from .._values import JSON
from .broker import FakeBroker
from .job import FakeJob
from .recorder import Recorder
from .schedules import FakeSchedules

T = TypeVar("T")

# An eager app may serve requests for months, so it forgets older jobs.
_FINISHED_MAX = 1000


def _callers_context() -> contextvars.Context:
    """Copy the caller's context, without the job and the step that it may be running."""
    context = contextvars.Context()
    for variable, value in contextvars.copy_context().items():
        if not variable.name.startswith("mortarmq_"):
            context.run(variable.set, value)
    return context


def _family(job: FakeJob) -> Iterator[FakeJob]:
    yield job
    for each in itertools.chain(*job.workflow.children.values(), job.hooks):
        yield from _family(each)


class _Worker(Recorder):
    """Runs one job with its children and hooks, and leaves those of other publishes alone."""

    def __init__(self, app: Registry, broker: FakeBroker, job: FakeJob) -> None:
        super().__init__(app, broker)
        self._root = job
        #: An ordered set. It keeps the children that a restart has made their parent forget.
        self.family = {job: None}

    def _jobs(self) -> list[FakeJob]:
        self.family.update(dict.fromkeys(_family(self._root)))
        return list(self.family)

    def _runnable(self, skip_waits: bool) -> list[FakeJob]:
        if jobs := super()._runnable(False):
            return jobs
        for job in self._jobs():
            if job.held and job.error:
                raise job.error
            if job.waits() and job.task not in self._app.routes:
                raise InvalidError(f"an eager app cannot run {job.task!r}, which is not its task")
            # Skipping such a wait would turn every approval into its timeout.
            if job.waits_for and any(any(s.get("signals", ())) for s in job.workflow.waiting):
                raise InvalidError(f"task {job.task} waits for a signal, so it cannot run eagerly")
        return super()._runnable(True) if skip_waits else []


class EagerBroker(FakeBroker):
    """Threads may publish concurrently. Each runs its own jobs."""

    _mode = "an eager app"
    _how_to_run = "an eager app runs it within its publish"

    def __init__(self, app: Registry, raises: bool) -> None:
        super().__init__(app)
        self._raises = raises
        self._lock = threading.Lock()
        self._finished: deque[FakeJob] = deque()

    def publish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        route = self._app.routes.get(line.get("task", ""))
        if route and route.is_async and asyncio._get_running_loop():
            raise RuntimeError(f"to run {line['task']} eagerly in an event loop, await apublish")
        with self._publishing(queue, line) as (answer, worker):
            if worker:
                _callers_context().run(worker.drain, raise_errors=False)
        return handle(answer)

    async def apublish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        with self._publishing(queue, line) as (answer, worker):
            if worker:
                await _callers_context().run(asyncio.create_task, worker.adrain(raise_errors=False))
        return handle(answer)

    @contextlib.contextmanager
    def _publishing(self, queue: str, line: JSON) -> Iterator[tuple[JSON, _Worker | None]]:
        job = self._new_job(queue, line)
        with self._lock:
            answer = self._store(job)
        if answer["deduplicated"]:
            yield answer, None
            return
        worker = _Worker(self._app, self, job)
        try:
            yield answer, worker
        finally:
            self._finish(list(worker.family))
        for each in worker.family:
            if each.state == "dead" and not (each is job and self._raises):
                log.error("the eager job of task %s is dead", each.task, exc_info=each.error)
        if self._raises and job.state == "dead" and job.error:
            raise job.error

    def _finish(self, jobs: list[FakeJob]) -> None:
        for job in jobs:
            if not job.has_ended():  # nothing will run it, so it must not keep its name
                job.state = "cancelled"
        with self._lock:
            self._finished.extend(reversed(jobs))  # a parent outlasts its many children
            while len(self._finished) > _FINISHED_MAX:
                self.jobs.remove(self._finished.popleft())

    async def call(
        self, queue: str, method: str, tail: str = "", *args: Any, **options: Any
    ) -> JSON:
        # Nothing would run a paused job later, and older jobs are forgotten.
        if tail in ("/pause", "/limit/pause", "/tasks/history"):
            raise InvalidError("an eager app can neither pause nor count done jobs: use a broker")
        return await super().call(queue, method, tail, *args, **options)

    def _find(self, queue: str, id: str, by_name: bool = False) -> FakeJob:
        with self._lock:
            return super()._find(queue, id, by_name)

    def _schedules_of(self, queue: str) -> FakeSchedules:
        raise InvalidError("an eager app would never fire a schedule: use a broker")

    def _retry(self, job: FakeJob, query: JSON) -> JSON:
        raise InvalidError("an eager app has no worker for a retry: publish the job again")
