"""A job during `App.testing`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import traceback
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

from .._durations import seconds
from .._info import StateOrSuspended
from .._job import Decline, Reject, RetryLater, deciding_error
from .._queues.held import HeldJob
from .._registry import Registry
from .._values import JSON, read_bytes, read_headers, read_text, read_time
from .._worker.runner import RESULT_BYTES_MAX
from .._workflows import strays
from .._workflows.job import Ending, Job, running_job, workflow_of
from .steps import RecordedSteps

_numbers = itertools.count(1)


class RecordedJob:
    """A job that was published during `App.testing`."""

    def __init__(self, app: Registry, queue: str, line: JSON) -> None:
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
        self._steps: RecordedSteps[FakeJob] = RecordedSteps()
        self._app = app
        self._line = line | {"job": self.id, "topic": queue, "time": now.isoformat()}
        self._run: HeldJob | None = None
        self._result: bytes | None = None

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments that the caller gave, by name, as the function gets them."""
        signature = self._app.tasks[self.task].signature()
        return signature.load(signature.parse(read_bytes(self._line, "value")))

    @property
    def result(self) -> Any:
        """What the function has returned, as a caller gets it."""
        return self._result and self._app.tasks[self.task].signature().result.load(self._result)

    @property
    def progress(self) -> Any:
        """What it last gave to `progress`."""
        return json.loads(self._run.progress or "null") if self._run else None

    @property
    def steps(self) -> dict[str, Any]:
        """The values of its steps and of the signals that it has taken, as plain JSON, by name."""
        return {name: s["value"] for name, s in self._steps.steps.items() if "value" in s}

    @property
    def waits_for(self) -> str | None:
        """The name of the step at which it is suspended."""
        return self._steps.waiting["name"] if self.state == "suspended" else None

    def __repr__(self) -> str:
        return f"<RecordedJob {self.task} {read_text(self._line, 'value')}, {self.state}>"


class FakeJob(RecordedJob):
    """The side of a recorded job that only the fake broker and the recorder use."""

    def __init__(self, app: Registry, queue: str, line: JSON) -> None:
        super().__init__(app, queue, line)
        self.line = self._line
        self.workflow = self._steps
        self.is_woken = False
        self._failures = 0
        self._step_began = False

    def has_ended(self) -> bool:
        return self.state in ("done", "dead", "cancelled")

    def cancel(self) -> None:
        if self.waits() or (self.state in ("suspended", "dead") and self._step_began):
            self.cancel_tree()

    def cancel_tree(self) -> None:
        if self.state not in ("running", "done"):
            self.state = "cancelled"
        for child in itertools.chain(*self._steps.children.values()):
            child.cancel_tree()

    def waits(self) -> bool:
        return self.state in ("ready", "delayed", "retrying")

    def lookup(self) -> JSON:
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
    def attempt(self, raise_errors: bool) -> Iterator[Job]:
        self.attempts += not self.is_woken
        self.is_woken = False
        self.state, self.error = "running", None
        settings = self._app.declared(self.queue).spec()["settings"]
        limit = self._line.get("attempts", settings["delivery_max_attempts"])
        counts = {"attempt": self.attempts, "failures": self._failures, "max_attempts": int(limit)}
        item = self._line | counts | {"receipt": self.id}
        if self._steps.steps:
            item["workflow"] = self.id
        held = self._run = HeldJob(item)
        held.backend = self._app.connection.fake
        held.outer_task = asyncio._get_running_loop() and asyncio.current_task()
        job = Job(item, held)
        token = running_job.set(job)
        strays.running.add(held)
        try:
            with Ending(job):
                yield job
            self._check_result(held)
        except Exception as error:
            decision = deciding_error(error)
            is_free = isinstance(decision, RetryLater) and not decision.count_attempt
            is_final = held.has_run or isinstance(decision, (Reject, Decline))
            is_dead = is_final or (job.is_last_attempt and not is_free)
            self._failures = job.failures + (not is_free)
            self.state = "dead" if is_dead else "retrying"
            self.error = error
            if raise_errors and (is_dead or not isinstance(decision, RetryLater)):
                raise
        else:
            self._failures = job.failures
            self.state = "suspended" if job.suspended else "done"
        finally:
            self._step_began |= workflow_of(job) is not None
            strays.running.discard(held)
            running_job.reset(token)

    def _check_result(self, held: HeldJob) -> None:
        size = len(self._result or b"")
        if size <= RESULT_BYTES_MAX:
            return
        result, self._result = self._result, None
        if self.parent:
            raise Reject(f"the result of a child may have {RESULT_BYTES_MAX} bytes")
        problem = f"it has {size} bytes, and may have {RESULT_BYTES_MAX}"
        cure = "a worker cannot store it, so keep it elsewhere and return its address"
        held.strictness.tell("result", problem, cure, error=Reject)
        self._result = result

    def keep_result(self, result: bytes | None) -> None:
        self._result = result
