"""Runs a job of a task: from its value to the function's arguments, and on to the result."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

from .._job import Decline
from .._loop import block_on
from .._queues.held import HeldJob
from .._tasks.definition import Definition
from .._tasks.middleware import Chain, open_span
from .._values import JSON
from .._workflows.job import Ending, Job, held_of
from .._workflows.run import Run
from .runner import drop_result


class TaskHandler:
    """`run` or `run_async` is the handler of a task's jobs. They return the result's JSON."""

    def __init__(
        self,
        task: Definition,
        middleware: Chain[Job],
        finish: Callable[[Coroutine[Any, Any, Any]], object],
    ) -> None:
        self._task = task
        self._middleware = middleware
        self._finish = finish

    def run(self, job: Job) -> bytes | None:
        given = self._begin(job)
        result = None  # if middleware swallows an error
        with self._middleware.enter(job), Ending(job):
            result = self._task.function(**self._load(job, given))
            if inspect.iscoroutine(result):  # a plain decorator hides a coroutine function
                result = self._finish(result)
        return self._dump_result(job, result)

    async def run_async(self, job: Job) -> bytes | None:
        given = self._begin(job)
        result = None
        with self._middleware.enter(job):
            async with Ending(job):
                result = await self._task.function(**await self._load_async(job, given))
        return self._dump_result(job, result)

    def _begin(self, job: Job) -> JSON:
        held_of(job).strictness = self._task.strictness
        return self._task.signature().parse(job.bytes)

    def _load(self, job: Job, given: JSON) -> JSON:
        try:
            return self._task.signature().load(given, may_decline=True)
        except Decline:
            if not block_on(_has_begun(held_of(job))):
                raise
        return self._task.signature().load(given)

    async def _load_async(self, job: Job, given: JSON) -> JSON:
        try:
            return self._task.signature().load(given, may_decline=True)
        except Decline:
            if not await _has_begun(held_of(job)):
                raise
        return self._task.signature().load(given)

    def _dump_result(self, job: Job, result: object) -> bytes | None:
        if result is None or job.suspended:
            return None
        try:
            return self._task.signature().result.dump(result)
        except Exception as error:  # a validator may raise anything
            held = held_of(job)
            if held.backend and held.backend.is_fake and not held.strictness.is_strict:
                held.has_run = True  # so the test sees the error, but no retry
                raise
            drop_result(held, error)
            return None


async def _has_begun(job: HeldJob) -> bool:
    """Report whether it has had effects. Then it must go on, also after a rollback of its code."""
    # A signal that has come early makes a job a workflow too, so the field alone does not tell.
    return "workflow" in job.item and bool((await Run(job).read("/steps", {"max": 1}))["items"])


@contextlib.contextmanager
def process_span(job: Job) -> Iterator[None]:
    from opentelemetry import context, propagate

    # The whole context is attached, and not only the parent, so that baggage arrives too.
    token = context.attach(propagate.extract(job.headers))
    try:
        with open_span("process", "CONSUMER", job.queue, job.task) as span:
            span.set_attribute("messaging.message.id", job.id)
            yield
    finally:
        context.detach(token)
