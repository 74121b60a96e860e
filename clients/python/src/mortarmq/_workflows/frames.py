"""Finds the frames of a running handler, and of the helpers that it is in."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

from .._queues.held import HeldJob

# The frames above these modules belong to whoever runs the job.
_RUNNERS = ("mortarmq._worker", "asyncio.")


def _is_runner(frame: FrameType) -> bool:
    return bool(frame.f_globals.get("__name__", "").startswith(_RUNNERS))


def _frames_above(frame: FrameType | None) -> Iterator[FrameType]:
    while frame and not _is_runner(frame):
        yield frame
        frame = frame.f_back


def _handler_frames(job: HeldJob) -> Iterator[FrameType]:
    """Yield the frames of the calling branch, and those of the handler's own branch."""
    yield from _frames_above(inspect.currentframe())
    if job.root_task:
        coroutine: Any = job.root_task.get_coro()
        frames: list[FrameType] = []
        while frame := getattr(coroutine, "cr_frame", None):
            frames = [] if _is_runner(frame) else [*frames, frame]
            coroutine = coroutine.cr_await
        yield from frames
    elif job.root_thread:
        yield from _frames_above(sys._current_frames().get(job.root_thread))


def own_frames(job: HeldJob) -> Iterator[FrameType]:
    """Like `_handler_frames`, without the frames of this library."""
    for frame in _handler_frames(job):
        if not frame.f_globals.get("__name__", "").startswith("mortarmq."):
            yield frame


def is_handler_variable(job: HeldJob, name: str) -> bool:
    """Report whether the handler, or a function that it is in, shares `name` with a closure."""
    return any(name in frame.f_code.co_cellvars for frame in _handler_frames(job))


def is_literal(job: HeldJob, name: str) -> bool:
    """Report whether `name` is written out in the handler, or in a helper that is running."""
    return any(name in frame.f_code.co_consts for frame in own_frames(job))
