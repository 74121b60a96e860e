"""One run of a workflow: its steps and waits, and how the run ends.

Each operation is written once, as a coroutine. A handler that is a coroutine
awaits it. For any other, `Workflow.io` blocks, so the coroutine ends without ever yielding.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import re
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from .._convert.converter import Converter, StepConverter
from .._durations import Duration, duration, seconds
from .._job import JobCancelled, Reject, Suspended
from .._queues.held import HeldJob
from .._values import JSON
from .children import ChildSet
from .results import Results, describe_failures, first_of
from .run import Run, running_step, step_name

_NOT_IN_A_NAME = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_NAME_BYTES_MAX = 255
_VALUE_BYTES_MAX = 64 << 10
_WAIT_DAYS_MAX = 400
_FINAL = ("done", "timed_out")
# Calls of one run may come from threads, greenlets and tasks, which share no kind of lock.
_POLL_SECONDS = 0.01


def _deadline(limit: Duration | datetime | None) -> JSON:
    if limit is None:
        return {}
    if isinstance(limit, datetime) and limit.utcoffset() is None:
        raise ValueError("the end of a wait needs a time zone, as in datetime.now(timezone.utc)")
    if isinstance(limit, timedelta):
        limit = limit.total_seconds()
    if isinstance(limit, (int, float)):
        limit = max(limit, 0)  # one that is computed from the clock is negative in a replay
    length = limit.timestamp() - time.time() if isinstance(limit, datetime) else seconds(limit)
    if length > _WAIT_DAYS_MAX * 86400:
        raise ValueError(f"a wait may end {_WAIT_DAYS_MAX} days ahead at most, not {limit}")
    if isinstance(limit, datetime):
        return {"until": limit.isoformat()}
    return {"timeout": duration(length)}


class Workflow(Run):
    """What a job knows of its steps in this run. It is made at the first use.

    1. Once `end` is set, it is the outcome of the run, whatever the handler catches.
    2. No wait is sent while a step or a spawn is under way, because it may void the receipt.
    """

    def __init__(self, job: HeldJob, owner: object) -> None:
        super().__init__(job)
        self._owner = owner  # the handler's Job
        self._saved: dict[str, JSON] | None = None if "workflow" in job.item else {}
        self._reading: asyncio.Lock | None = None
        self._names: set[str] = set()  # used in this run
        self._unfinished: set[str] = set()
        self._working: set[str] = set()
        self._has_failed = False

    def perform(self, operation: Callable[..., Awaitable[object]], name: str, *args: Any) -> Any:
        """Return the value of an operation, or a coroutine of it if the caller can await one."""
        is_text = isinstance(name, str) and not _NOT_IN_A_NAME.search(name)
        if not (is_text and 0 < len(name.encode()) <= _NAME_BYTES_MAX):
            raise ValueError(f"a step's name is 1 to {_NAME_BYTES_MAX} bytes of text: {name!r}")
        self._raise_if_ended()
        if outer := step_name(self._owner):
            raise RuntimeError(f"{name!r} is inside step {outer!r}, which a replay would skip")
        if name in self._names:
            advice = "in a loop, add a number to it, or give wait_for_signal a step"
            raise ValueError(f"the name {name!r} is used twice in this workflow: {advice}")
        self._names.add(name)
        self._unfinished.add(name)

        async def workflow_call() -> object:
            try:
                return await operation(name, *args)
            finally:
                self._unfinished.remove(name)

        if self.is_awaited():
            return workflow_call()
        try:
            workflow_call().send(None)
        except StopIteration as stop:
            return stop.value
        raise AssertionError("an operation has yielded outside an event loop")

    async def step(self, name: str, function: Callable[[], object]) -> object:
        converter = StepConverter(self.job.strictness, f"step {name!r}", function)
        with await self._work(name):
            if saved := await self._find(name, "step"):
                return converter.load(_value(saved))
            with self._inside(name):
                value = await self._execute(name, function)
            # A retry would only repeat the step's effect, with the same end.
            try:
                data = converter.dump(value)
            except TypeError as error:
                raise self.stop(Reject(str(error))) from None
            except Exception as error:  # of a validator
                raise self.stop(Reject(f"step {name!r}: its value is refused: {error!r}")) from None
            if len(data) > _VALUE_BYTES_MAX:
                size = f"its value has {len(data)} bytes, and may have {_VALUE_BYTES_MAX}"
                raise self.stop(Reject(f"step {name!r}: {size}"))
            if self.job.backend:  # or else its task is called in place
                item = self.body({"name": name}, value=data)
                save = partial(self.job.backend.save, self.job.queue, item)
                answer = await self.io(self.persist(save))
                self._reset_failures()
                if "step" in answer:
                    data = _value(answer["step"])
            # The first run gets the value as a replay will.
            return converter.load(data)

    async def _execute(self, name: str, function: Callable[[], object]) -> object:
        try:
            value = function()
            if not inspect.isawaitable(value):
                return value
            if self.is_awaited():
                return await value
            if inspect.iscoroutine(value):
                value.close()
            raise TypeError(f"step {name!r} is asynchronous, so its task must be an async def")
        except BaseException:
            self._names.remove(name)  # the handler may try it again
            raise

    @contextlib.contextmanager
    def _inside(self, name: str) -> Iterator[None]:
        token = running_step.set((self._owner, name))
        try:
            yield
        finally:
            running_step.reset(token)

    async def map(self, name: str, task: Any, items: Any, cursor: Any, allow: bool) -> Results[Any]:
        children = ChildSet(self, name, task)
        results = await self._join(children, partial(children.spawn, items, cursor), allow)
        if results and self.is_awaited():
            await first_of(results)  # so that a short set can be read without `async for`
        return results

    async def call(self, name: str, task: Any, args: Any, kwargs: Any) -> object:
        children = ChildSet(self, name, task)
        results = await self._join(children, partial(children.spawn_one, args, kwargs), False)
        return await first_of(results)

    async def _join(
        self, children: ChildSet, spawn: Callable[[JSON], Awaitable[None]], allow: bool
    ) -> Results[Any]:
        name = children.name
        with await self._work(name):
            saved = await self._find(name, "set")
            if not saved or saved["state"] == "spawning":
                with self._inside(name):  # a replay skips the items, as it does a step
                    await spawn(saved)
            if not saved:
                self._reset_failures()
        step = await self._wait(name, "set", {"allow_failures": allow})
        results: Results[Any] = Results(self, step, children.task, allow)
        if step["state"] == "failed":
            # A retry may change these outcomes, so the handler must not act on them.
            raise self.stop(Reject(await describe_failures(self, step)))
        return results

    async def wait(self, name: str, limit: Duration | datetime) -> None:
        await self._wait(name, "wait", _deadline(limit))

    async def wait_for_signal(
        self, name: str, signal: str, limit: Duration | datetime | None, hint: Any
    ) -> object:
        converter = Converter(self.job.strictness, f"signal {signal!r}", hint or Any)
        step = await self._wait(name, "signal", {"signal": signal, **_deadline(limit)})
        if step["state"] == "timed_out":
            return None
        value = converter.load(_value(step))
        return True if value is None else value  # None is the timeout

    async def _wait(self, name: str, kind: str, fields: JSON) -> JSON:
        step = await self._find(name, kind)
        if step.get("state") in _FINAL:
            return step
        if self.is_awaited():
            await asyncio.sleep(0)  # lets the other calls of a `gather` begin
        await self._until(lambda: not self._working and not self.job.may_suspend)
        body = self.body({"name": name, "kind": kind, **fields})
        self.job.set_may_suspend(True)
        try:
            answer = await self.io(self.request("POST", "/wait", body=body))
            if not step:
                self._reset_failures()
            if answer.get("suspended"):
                raise self.stop(Suspended(f"the job waits for {name!r}"))
        finally:
            if not self.is_suspended:
                self.job.set_may_suspend(False)
        return dict(answer["step"])

    def _reset_failures(self) -> None:
        # The broker does so for each new step, and `is_last_attempt` must follow.
        self.job.item["failures"] = 0

    async def _work(self, name: str) -> contextlib.AbstractContextManager[None]:
        """Wait for the answer to a wait under way, and return a block that holds back others."""
        await self._until(lambda: not self.job.may_suspend)
        return self._holding_waits(name)

    @contextlib.contextmanager
    def _holding_waits(self, name: str) -> Iterator[None]:
        self._working.add(name)
        try:
            yield
        finally:
            self._working.remove(name)

    async def _until(self, holds: Callable[[], bool]) -> None:
        while True:
            self._raise_if_ended()
            self.job.raise_if_cancelled()
            if holds():
                return
            await self.io(asyncio.sleep(_POLL_SECONDS))

    async def _find(self, name: str, kind: str) -> JSON:
        """Return what earlier runs have recorded under a name. It is empty for a new one."""
        if kind != "step" and not self.job.backend:
            raise RuntimeError(f"{name!r} needs a job: publish the task, or use app.testing()")
        saved = await self.io(self._read_steps()) if self._saved is None else self._saved
        step = saved.get(name, {})
        if step and step["kind"] != kind:
            raise ValueError(f"{name!r} was saved as a {step['kind']}: give this {kind} a new name")
        return step

    async def _read_steps(self) -> dict[str, JSON]:
        self._reading = self._reading or asyncio.Lock()
        async with self._reading:
            steps: dict[str, JSON] = {}
            after = None
            while self._saved is None:
                page = await self.read("/steps", {"after": after})
                steps |= {step["name"]: step for step in page["items"]}
                if not (after := page.get("next")):
                    self._saved = steps
            return self._saved

    def _raise_if_ended(self) -> None:
        if self.end:
            raise self.stop(self.end)
        if self._has_failed:
            raise JobCancelled("the run has ended")

    async def let_steps_end(self) -> None:
        """After a failure, wait for the other steps of a `gather`, or a retry would repeat them."""
        while self._working:
            self._has_failed = True
            await asyncio.sleep(_POLL_SECONDS)

    def finish(self, error: BaseException | None) -> BaseException | None:
        """Return the error of a run whose handler has raised `error`. A suspension is none."""
        if self.is_suspended:
            return None
        if self._unfinished and not error:
            name = min(self._unfinished)
            self.stop(RuntimeError(f"the handler has returned without awaiting {name!r}"))
        return self.end or error

    def close(self, error: BaseException | None) -> BaseException | None:
        """Like `finish`, for the worker. Calls that the handler has left behind go no further."""
        error = self.finish(error)
        self.stop(JobCancelled("the run has ended"))
        return error


def _value(step: JSON) -> bytes:
    return json.dumps(step.get("value")).encode()
