"""Workflows on Temporal. temporal_moved.py has the same ones, translated by the guide."""

import asyncio
import random
from datetime import timedelta
from typing import Any

from temporalio import activity, workflow
from temporalio.common import RetryPolicy
from temporalio.exceptions import ActivityError, ApplicationError, ChildWorkflowError

with workflow.unsafe.imports_passed_through():
    from notes import note, notes


@activity.defn
async def act(key: str, how: str) -> str:
    note(key, how)
    if how == "fail" or (how == "flaky" and len(notes(key)) < 3):
        raise OSError
    if how == "decline":
        raise ApplicationError("no funds", type="Declined", non_retryable=True)
    if how == "hang":
        await asyncio.Event().wait()
    return activity.info().task_queue


async def run(key: str, how: str = "ran", attempts: int = 0, queue: str = "default") -> str:
    return await workflow.execute_activity(
        act,
        args=[key, how],
        task_queue=queue,
        start_to_close_timeout=timedelta(seconds=3 if how == "hang" else 300),
        retry_policy=RetryPolicy(maximum_attempts=attempts),
    )


async def start(name: str, *args: object, **options: Any) -> Any:
    return await workflow.start_child_workflow(Flow.main, args=[name, args], **options)


def observe(key: str, value: object = "ran") -> int:
    """Write a note in each replay, and return how many there are."""
    with workflow.unsafe.sandbox_unrestricted():
        note(key, value)
        return len(notes(key))


def is_deployed(key: str) -> bool:
    with workflow.unsafe.sandbox_unrestricted():
        return notes(key)[-1:] == ["new"]


@workflow.defn
class Flow:
    """Runs one of its methods as the workflow."""

    def __init__(self) -> None:
        self.items: list[int] = []
        self.may_go = False
        self.current_stage: str | None = None

    @workflow.run
    async def main(self, name: str, args: list[Any]) -> Any:
        return await getattr(self, name)(*args)

    @workflow.signal
    def add(self, item: int) -> None:
        self.items.append(item)

    @workflow.signal
    def go(self, _: bool) -> None:
        self.may_go = True

    @workflow.query
    def stage(self) -> str | None:
        return self.current_stage

    async def pause(self) -> None:
        self.current_stage = "waiting"
        await workflow.wait_condition(lambda: self.may_go)
        self.current_stage = "resumed"

    async def attempt(self, key: str, how: str, attempts: int) -> str:
        try:
            await run(key, how, attempts)
        except ActivityError as error:
            return error.cause.type if isinstance(error.cause, ApplicationError) else "Timeout"
        return "done"

    async def elsewhere(self) -> str:
        return await run("elsewhere", queue="other")

    async def declined(self, in_activity: bool) -> None:
        if in_activity:
            await run("declined", "decline")
        raise ApplicationError("no funds", type="Declined")

    async def buggy(self) -> str:
        if observe("buggy") == 1:
            raise KeyError
        return "done"

    async def nest(self, depth: int) -> int:
        return 1 + await (await start("nest", depth - 1)) if depth else 0

    async def race(self) -> int:
        children = [await start("pause"), await start("nest", 1)]
        done, _ = await workflow.wait(children, return_when=asyncio.FIRST_COMPLETED)
        return await done[0]

    async def limit_child(self) -> str | None:
        try:
            return await (await start("pause", run_timeout=timedelta(seconds=1)))
        except ChildWorkflowError:
            return "stopped"

    async def child_error(self) -> list[object] | None:
        try:
            return await (await start("declined", False))
        except ChildWorkflowError as error:
            return [error.cause.type, "no funds" in error.cause.message]

    async def leave_child(self) -> None:
        observe("orphan", (await start("pause")).id)

    async def collect(self) -> list[int]:
        await self.pause()
        return self.items

    async def cancellable(self) -> None:
        try:
            await self.pause()
        except asyncio.CancelledError:
            await run("cleanup", "except")
            raise

    async def count_down(self, left: int) -> int:
        await run("count", str(left))
        if left:
            workflow.continue_as_new(args=["count_down", [left - 1]])
        return left

    async def poll(self) -> bool:
        began = workflow.now()
        for _ in range(3):
            await workflow.sleep(1)
        return workflow.now() - began > timedelta(seconds=2.9)

    async def stamps(self) -> None:
        observe("stamps", f"{workflow.now()} {workflow.uuid4()}")
        await self.pause()

    async def dice(self) -> None:
        try:
            observe("dice", random.random())
        except workflow.NondeterminismError:
            observe("dice", "rejected")
        await self.pause()

    async def guarded(self) -> None:
        try:
            await self.pause()
            await run("guarded", "body")
        finally:
            await run("guarded", "finally")

    async def shortened(self) -> None:
        if not is_deployed("removal"):
            await run("shortened", "audit")
        await self.pause()
        await run("shortened", "pay")

    async def patched(self) -> bool:
        is_new = is_deployed("patch") and workflow.patched("new-path")
        await run("patched")
        await self.pause()
        return is_new
