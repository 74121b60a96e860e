"""Calls the function of a step that has a timeout of its own."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import sys
import threading
from collections.abc import Callable
from concurrent import futures
from functools import partial
from typing import Any

from .._clock import virtual_time
from .._loop import Reply
from .._tasks.transactions import is_atomic
from .run import Run, step_deadline

# How long a cancelled coroutine may clean up before the workflow goes on without it.
_CLEANUP_SECONDS = 1
# A timer of an event loop may fire so much too early.
_TICK_SECONDS = 0.001


class Timeout(Exception):
    """Its name becomes the `type` of the step's failure."""


async def call_with_timeout(run: Run, function: Callable[[], object], seconds: float) -> object:
    clock, context = run.job.clock, contextvars.copy_context()
    deadline = clock.now() + seconds
    context.run(step_deadline.set, (clock, deadline))
    call: asyncio.Future[object] | futures.Future[object]
    if run.is_awaited():
        call = task = context.run(asyncio.ensure_future, _call_async(function))
        try:
            await asyncio.wait([task], timeout=seconds)
            while not task.done() and (left := clock.seconds_until(deadline)) > _TICK_SECONDS:
                await asyncio.wait([task], timeout=left)
        finally:
            is_late = task.cancel()
            if is_late:
                task.add_done_callback(lambda _: task.cancelled() or task.exception())
                await asyncio.wait([task], timeout=_CLEANUP_SECONDS)
    else:
        call = futures.Future()
        if virtual_time.get() or _must_stay_on_thread(run):
            Reply(call).send_outcome(partial(context.run, function))
        else:
            _start_thread(Reply(call), context, function)
        while not call.done() and (left := clock.seconds_until(deadline)) > 0:
            futures.wait([call], left)
        is_late = not call.done()
    # A function that has seen `job.cancelled` may have returned a part of its result just now.
    if is_late or clock.now() >= deadline:
        run.job.may_have_spent = True
        raise Timeout(f"timed out after {seconds:g}s")
    return call.result()


def _must_stay_on_thread(run: Run) -> bool:
    """Another thread would have another connection, outside the caller's transaction."""
    atomic = [each for each in django_connections() if each.in_atomic_block]
    if any(map(is_atomic, atomic)):
        problem = "inside transaction.atomic() the workflow must wait until the function returns"
        cure = "begin the transaction inside the step"
        run.job.strictness.warn("the timeout of a step", problem, cure)
    return bool(atomic)


def django_connections() -> list[Any]:
    """Return those that this thread has used."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    return list(connections.all(initialized_only=True))


async def _call_async(function: Callable[[], object]) -> object:
    if inspect.iscoroutinefunction(function):
        return await function()
    # On the event loop, a function that blocks would block its own timer too.
    if virtual_time.get():  # a simulation must know of the thread
        value = await asyncio.to_thread(function)
    else:
        reply: Reply[object] = Reply(asyncio.get_running_loop().create_future())
        _start_thread(reply, contextvars.copy_context(), function)
        value = await reply.wait_async()
    return await value if inspect.isawaitable(value) else value


def _start_thread(
    reply: Reply[object], context: contextvars.Context, function: Callable[[], object]
) -> None:
    def call() -> None:
        reply.send_outcome(partial(context.run, function))
        for connection in django_connections():
            connection.close()

    # Unlike an executor's, this thread lets the process exit if the function hangs.
    threading.Thread(target=call, name="mortarmq-step", daemon=True).start()
