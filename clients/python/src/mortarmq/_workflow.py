"""One run of a workflow: its steps and waits, and how the run ends.

Each operation is written once, as a coroutine. A handler that is a coroutine
awaits it. For any other, `Workflow.io` blocks, so the coroutine ends without ever yielding.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import logging
import re
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypeVar

from ._children import ChildSet
from ._errors import MortarMQError, UnavailableError
from ._http import back_off, segment
from ._job import Job, JobCancelled, Reject, RetryLater, Suspended, running_step
from ._loop import block_on, on_io_loop
from ._results import Results
from ._runner import _log
from ._saves import TRY_SECONDS
from ._signature import converter_of, return_type
from ._values import JSON, Duration, duration, seconds, to_json

T = TypeVar("T")

_NOT_IN_A_NAME = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_NAME_BYTES_MAX = 255
_VALUE_BYTES_MAX = 64 << 10
_WAIT_DAYS_MAX = 400
_FINAL = ("done", "timed_out")
_NO_ROOM = ("QUOTA_EXCEEDED", "STORAGE_HIGH_WATERMARK", "BACKPRESSURE", "RATE_LIMITED")
# How long a job that has found no room leaves its slot to others, which may free some.
_NO_ROOM_SECONDS = 10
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


class Workflow:
    """What a job knows of its steps in this run. It is made at the first use.

    1. Once `end` is set, it is the outcome of the run, whatever the handler catches.
    2. No wait is sent while a step or a spawn is under way, because it may void the receipt.
    """

    def __init__(self, job: Job) -> None:
        self.job = job
        self.end: BaseException | None = None
        self._saved: dict[str, JSON] | None = None if "workflow" in job._item else {}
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
        if outer := self.job._step_name():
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

    def is_awaited(self) -> bool:
        loop = asyncio._get_running_loop()
        return bool(loop) and asyncio.current_task(loop) not in (None, self.job._outer_task)

    async def io(self, call: Coroutine[Any, Any, T]) -> T:
        return await on_io_loop(call) if self.is_awaited() else block_on(call)

    async def step(self, name: str, function: Callable[[], object]) -> object:
        converter = converter_of(f"step {name!r}: value", return_type(function))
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
            if len(data) > _VALUE_BYTES_MAX:
                size = f"its value has {len(data)} bytes, and may have {_VALUE_BYTES_MAX}"
                raise self.stop(Reject(f"step {name!r}: {size}"))
            if self.job._cluster:  # or else its task is called in place
                saves = self.job._cluster.saves(self.job.queue)
                item = self.body({"name": name}, value=data)
                answer = await self.io(self.persist(partial(saves.save, item)))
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
        token = running_step.set((self.job, name))
        try:
            yield
        finally:
            running_step.reset(token)

    async def map(self, name: str, task: Any, items: Any, cursor: Any, allow: bool) -> Results[Any]:
        children = ChildSet(self, name, task)
        results = await self._join(children, partial(children.spawn, items, cursor), allow)
        if results and self.is_awaited():
            await results._get(0)  # so that a short set can be read without `async for`
        return results

    async def call(self, name: str, task: Any, args: Any, kwargs: Any) -> object:
        children = ChildSet(self, name, task)
        results = await self._join(children, partial(children.spawn_one, args, kwargs), False)
        return await results._get(0)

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
            raise self.stop(Reject(await results._describe_failures()))
        return results

    async def wait(self, name: str, limit: Duration | datetime) -> None:
        await self._wait(name, "wait", _deadline(limit))

    async def wait_for_signal(
        self, name: str, signal: str, limit: Duration | datetime | None, hint: Any
    ) -> object:
        converter = converter_of(f"signal {signal!r}: value", hint or Any)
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
        await self._until(lambda: not self._working and not self.job._may_suspend)
        body = self.body({"name": name, "kind": kind, **fields})
        self.job._set_may_suspend(True)
        try:
            answer = await self.io(self.request("POST", "/wait", body=body))
            if not step:
                self._reset_failures()
            if answer.get("suspended"):
                raise self.stop(Suspended(f"the job waits for {name!r}"))
        finally:
            if not self.job.suspended:
                self.job._set_may_suspend(False)
        return dict(answer["step"])

    def _reset_failures(self) -> None:
        # The broker does so for each new step, and `is_last_attempt` must follow.
        self.job._item["failures"] = 0

    async def _work(self, name: str) -> contextlib.AbstractContextManager[None]:
        """Wait for the answer to a wait under way, and return a block that holds back others."""
        await self._until(lambda: not self.job._may_suspend)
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
        if kind != "step" and not self.job._cluster:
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

    def body(self, fields: JSON, **encoded: bytes) -> bytes:
        """Return a JSON object of the receipt, `fields`, and values that are JSON already."""
        head = to_json({"receipt": self.job._item["receipt"], **fields}).encode()
        rest = (b',"%b":%b' % (name.encode(), value) for name, value in encoded.items())
        return head[:-1] + b"".join(rest) + b"}"

    async def read(self, tail: str, query: JSON) -> JSON:
        return await self.request("GET", f"/jobs{segment(self.job.id)}{tail}", query)

    async def request(self, *args: Any, **options: Any) -> JSON:
        assert self.job._cluster
        call = partial(self.job._cluster.call, self.job.queue, timeout=TRY_SECONDS)
        return await self.persist(partial(call, *args, **options))

    async def persist(self, send: Callable[[], Awaitable[JSON]]) -> JSON:
        """Repeat a request through an outage, in which leases stand still."""
        began, failures = time.monotonic(), 0
        while True:
            try:
                return await send()
            except MortarMQError as error:
                if end := self._end_for(error, time.monotonic() - began):
                    raise self.stop(end) from None
                if error.code not in _NO_ROOM and not isinstance(error, UnavailableError):
                    raise
            self.job.raise_if_cancelled()
            failures += 1
            await back_off(failures)

    def _end_for(self, error: MortarMQError, waited: float) -> BaseException | None:
        """Return the end of the run that a refusal means, if any."""
        if error._reason == "workflow_limit":
            return Reject(error.message)
        if error.code in _NO_ROOM and waited >= TRY_SECONDS:
            return RetryLater(_NO_ROOM_SECONDS, error.message, count_attempt=False)
        if error.code in ("UNKNOWN_DELIVERY", "STALE_OWNER", "JOB_CANCELLED"):
            self.job.cancel_reason = "cancelled" if error.code == "JOB_CANCELLED" else "lease lost"
            return JobCancelled(self.job.cancel_reason)
        return None

    def stop(self, end: BaseException) -> BaseException:
        """Fix the outcome of the run, and return what to raise. `except Exception` lets it pass."""
        self.end = self.end or end
        return (Suspended if self.job.suspended else JobCancelled)(str(self.end))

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
        if self.job.suspended:
            return None
        if self._unfinished and not error:
            name = min(self._unfinished)
            self.stop(RuntimeError(f"the handler has returned without awaiting {name!r}"))
        return self.end or error

    def close(self, error: BaseException | None) -> BaseException | None:
        """Like `finish`, for the worker. Calls that the handler has left behind go no further."""
        error = self.finish(error)
        if isinstance(self.end, RetryLater):
            _log(logging.WARNING, self.job, None, "waits for room: %s", self.end.reason)
        self.stop(JobCancelled("the run has ended"))
        return error


def _value(step: JSON) -> bytes:
    return json.dumps(step.get("value")).encode()
