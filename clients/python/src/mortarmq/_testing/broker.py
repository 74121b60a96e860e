"""The broker during `App.testing`."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from .._errors import InvalidError, NotFoundError
from .._info import JobInfo
from .._limits import find_refusal
from .._loop import Reply
from .._queues.answers import read_job
from .._queues.backend import Backend
from .._registry import Registry
from .._strict import Strictness
from .._values import JSON, to_json
from .job import FakeJob

T = TypeVar("T")

_SIGNAL_BYTES_MAX = 64 << 10  # of its whole body


class FakeBroker(Backend):
    """Serves publishes, workflows and the handles of jobs from memory."""

    timeout = 0
    is_fake = True

    def __init__(self, app: Registry) -> None:
        self._app = app
        self.jobs: list[FakeJob] = []
        #: The seconds of waits that the test has skipped.
        self.skipped = 0.0
        for task in app.tasks.values():
            # No test publishes a schedule, yet its refusal would stop each worker at its start.
            if task.declared.get("cron") or task.declared.get("every"):
                self._check_limits({**task.declared, "task": task.name})

    def _strictness(self, name: str) -> Strictness:
        task = self._app.tasks.get(name)
        return task.strictness if task else self._app.connection.strictness

    def _check_limits(self, line: JSON) -> None:
        if refusal := find_refusal(line):
            strictness = self._strictness(line.get("task", ""))
            cure = "change it, or a broker refuses the job"
            strictness.tell("options", refusal, cure, error=InvalidError)

    def publish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        self._check_limits(line)
        return handle(self._store(FakeJob(self._app, queue, line)))

    def submit(self, queue: str, line: JSON, reply: Reply[T], handle: Callable[[JSON], T]) -> None:
        reply.send(self.publish(queue, line, handle))

    def _store(self, new: FakeJob) -> JSON:
        id = new.line.get("id")
        for old in self.jobs if id or new.unique else ():
            if old.queue != new.queue:
                continue
            has_name = new.unique and old.unique == new.unique and old.state in ("ready", "delayed")
            if (id and id == old.line.get("id")) or (has_name and "replace" not in new.line):
                return {"job": old.id, "deduplicated": True}
            if has_name:
                old.state = "cancelled"
        self.jobs.append(new)
        return {"job": new.id, "deduplicated": False}

    async def save(self, queue: str, item: bytes) -> JSON:
        step = json.loads(item)
        return self._find(queue, step["receipt"]).workflow.save(step)

    async def call(
        self, queue: str, method: str, tail: str = "", query: Any = None, body: Any = None, **_: Any
    ) -> JSON:
        match method, *tail.split("/")[1:]:
            case "GET", "jobs", id:
                return self._find(queue, id).lookup()
            case "DELETE", "jobs", id:
                job = self._find(queue, id)
                job.cancel()
                return job.lookup()
            case "GET", "jobs", id, "steps":
                return {"items": list(self._find(queue, id).workflow.steps.values())}
            case "GET", "jobs", id, "children":
                return self._find(queue, id).workflow.list_children(query)
            case "POST", "jobs", id, "signal":
                return self._signal(self._find(queue, id), body)
            case "POST", "jobs", "signal":
                return self._signal(self._find(queue, query["name"], by_name=True), body)
            case "POST", "spawn":
                body = json.loads(body)
                job = self._find(queue, body["receipt"])
                return job.workflow.spawn(body, partial(self._store_child, job, body["queue"]))
            case "POST", "wait":
                body = json.loads(body)
                return self._find(queue, body["receipt"]).workflow.wait(body, self.skipped)
        raise InvalidError(
            "app.testing() only publishes, looks up, signals and cancels: use a broker"
        )

    def _find(self, queue: str, id: str, by_name: bool = False) -> FakeJob:
        for job in self.jobs:
            matches = job.unique == id and not job.has_ended() if by_name else job.id == id
            if matches and job.queue == queue:
                return job
        raise NotFoundError(f"queue {queue} has no job {id}", "UNKNOWN_JOB", 404)

    def _signal(self, job: FakeJob, body: JSON) -> JSON:
        if job.state in ("done", "cancelled"):
            raise NotFoundError("the job has ended, and takes no signal", "UNKNOWN_JOB", 404)
        if (size := len(to_json(body).encode())) > _SIGNAL_BYTES_MAX:
            place = f"signal {body['signal']!r}"
            problem = f"it has {size} bytes, and may have {_SIGNAL_BYTES_MAX}"
            cure = "a broker refuses it, so keep its value elsewhere and send the address"
            self._strictness(job.task).tell(place, problem, cure, error=InvalidError)
        return {"job": job.id, "deduplicated": not job.workflow.signal(body)}

    def _store_child(self, parent: FakeJob, queue: str, line: JSON) -> FakeJob:
        if self._app.settings.get(queue, {}).get("order"):
            raise InvalidError(f"a child cannot go to {queue}, which has order=key", status=400)
        self._check_limits(line)
        child = FakeJob(self._app, queue, line)
        child.parent = parent
        child.workflow.depth = parent.workflow.depth + 1
        self.jobs.append(child)
        return child

    async def wait(self, queue: str, id: str, timeout: float | None) -> JobInfo:
        info = read_job(await self.call(queue, "GET", f"/jobs/{id}"))
        if not info.has_ended:
            raise TimeoutError(f"job {id} is {info.state}: in app.testing(), drain() runs it")
        return info

    async def close(self) -> None:
        """There are no connections."""
