"""Calls the function of a step that has a timeout of its own."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from concurrent import futures
from functools import partial

from .._loop import Reply
from .run import Run, step_deadline

# How long a cancelled coroutine may clean up before the workflow goes on without it.
_CLEANUP_SECONDS = 1


class Timeout(Exception):
    """Its name becomes the `type` of the step's failure."""


async def call_with_timeout(run: Run, function: Callable[[], object], seconds: float) -> object:
    context, deadline = contextvars.copy_context(), run.now() + seconds
    context.run(step_deadline.set, deadline)
    call: asyncio.Future[object] | futures.Future[object]
    if run.is_awaited():
        call = task = context.run(asyncio.ensure_future, _call_async(function))
        try:
            await asyncio.wait([task], timeout=seconds)
        finally:
            is_late = task.cancel()
            if is_late:
                task.add_done_callback(lambda _: task.cancelled() or task.exception())
                await asyncio.wait([task], timeout=_CLEANUP_SECONDS)
    else:
        call = futures.Future()
        _start_thread(Reply(call), context, function)
        is_late = not futures.wait([call], seconds).done
    # A function that has seen `job.cancelled` may have returned a part of its result just now.
    if is_late or run.now() >= deadline:
        raise Timeout(f"timed out after {seconds:g}s")
    return call.result()


async def _call_async(function: Callable[[], object]) -> object:
    if inspect.iscoroutinefunction(function):
        return await function()
    # On the event loop, a function that blocks would block its own timer too.
    reply: Reply[object] = Reply(asyncio.get_running_loop().create_future())
    _start_thread(reply, contextvars.copy_context(), function)
    value = await reply.wait_async()
    return await value if inspect.isawaitable(value) else value


def _start_thread(
    reply: Reply[object], context: contextvars.Context, function: Callable[[], object]
) -> None:
    # Unlike an executor's, this thread lets the process exit if the function hangs.
    call = partial(reply.send_outcome, partial(context.run, function))
    threading.Thread(target=call, name="mortarmq-step", daemon=True).start()
