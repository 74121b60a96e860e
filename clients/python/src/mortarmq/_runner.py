"""Runs handlers, away from the I/O loop, and says how each has ended."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import logging
import queue
import threading
import traceback
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property
from typing import TypeAlias

from ._job import CancelReason, Job, JobCancelled, Reject, RetryLater
from ._loop import Mailbox, Post, log
from ._values import current_trace, to_bytes

Handler: TypeAlias = Callable[[Job], object]

_RESULT_BYTES_MAX = 64 << 10
# The broker cuts an error to 4 KiB. This only keeps the request small.
_ERROR_CHARS_MAX = 8192


@dataclass(frozen=True, slots=True)
class Nack:
    """The fields of a nack. Jobs with equal ones share a request."""

    text: str = ""
    delay: str = ""
    reject: bool = False
    release: bool = False


#: A nack, or an ack with or without a result.
Outcome: TypeAlias = Nack | bytes | None
Done: TypeAlias = Callable[[tuple[Job, Outcome]], None]

RELEASE = Nack(release=True)


def _error_text(text: str) -> str:
    if len(text) > _ERROR_CHARS_MAX:
        text = text[: _ERROR_CHARS_MAX // 2] + "\n...\n" + text[-_ERROR_CHARS_MAX // 2 :]
    return text.encode(errors="backslashreplace").decode()


def _log(level: int, error: BaseException, text: str, *args: object) -> None:
    # The job must be settled even if a handler or a filter of the log raises.
    try:
        log.log(level, text, *args, exc_info=error, stacklevel=2)
    except Exception:
        traceback.print_exc()


def _succeeded(job: Job, value: object) -> Outcome:
    if value is None:
        return None
    try:
        result = to_bytes(value)
        if len(result) > _RESULT_BYTES_MAX:
            raise ValueError(f"it has {len(result)} bytes, and may have {_RESULT_BYTES_MAX}")
    except Exception as error:
        # The work is done. To fail the job would repeat it, with the same end.
        _log(logging.ERROR, error, "job %s is done, but its result is dropped: %s", job.id, error)
        return None
    return result


def _describe(error: BaseException, reason: object = None) -> str:
    """Return the handler's own reason, or the traceback if that tells more."""
    if reason is not None and not error.__cause__:
        with contextlib.suppress(Exception):  # its __str__ may fail
            if str(reason) or not error.__context__:
                return _error_text(str(reason))
    # The first frame is the runner's own.
    frames = error.__traceback__ and error.__traceback__.tb_next
    return _error_text("".join(traceback.format_exception(type(error), error, frames)).rstrip())


def _failed(job: Job, error: BaseException) -> Outcome:
    if isinstance(error, Reject):
        _log(logging.ERROR, error, "job %s is rejected: %s", job.id, error)
        return Nack(_describe(error, error), reject=True)
    if isinstance(error, RetryLater):
        nack = Nack(_describe(error, error.reason), error.delay, release=not error.count_attempt)
    elif job.cancelled:
        # Libraries turn a cancel into errors of their own, which are not the job's fault.
        if not isinstance(error, (JobCancelled, asyncio.CancelledError)):
            _log(logging.WARNING, error, "job %s failed after it was told to stop", job.id)
        return RELEASE
    else:
        nack = Nack(_describe(error))

    # `attempt` also counts starts that did not fail. So this may come early, but never late.
    if 0 < job.max_attempts <= job.attempt and not nack.release:
        text = "job %s failed in attempt %d of %d"
        _log(logging.ERROR, error, text, job.id, job.attempt, job.max_attempts)
    elif not isinstance(error, RetryLater):
        _log(logging.WARNING, error, "job %s failed in attempt %d", job.id, job.attempt)
    return nack


def _enter_trace(job: Job) -> None:
    names = ("traceparent", "tracestate")
    current_trace.set({name: job.headers[name] for name in names if name in job.headers})


class Runner:
    """Calls a function in threads, and a coroutine function in tasks of `loop`.

    `start`, `cancel` and `close` are for the I/O loop. `done` is called from anywhere.
    Under gevent the threads are greenlets, which only `home` may start and wake.
    """

    def __init__(
        self,
        handler: Handler,
        loop: asyncio.AbstractEventLoop,
        home: Post,
        done: Done,
    ) -> None:
        self._handler = handler
        self._loop = loop
        self._home = home
        self._done = done
        self._context = contextvars.copy_context()
        self._is_async = inspect.iscoroutinefunction(handler)
        self._tasks: dict[Job, asyncio.Task[None]] = {}
        self._new_tasks = Mailbox(loop, self._start_task)
        self._threads = 0

    @cached_property
    def _jobs(self) -> queue.SimpleQueue[Job | None]:
        # It is made at home, because gevent ties a queue to the thread that makes it.
        return queue.SimpleQueue()

    def start(self, job: Job, running: int) -> None:
        """Start a job. `running` counts it and the others that have not ended."""
        if self._is_async:
            self._new_tasks.put((job, None))
        else:
            self._home(self._start_in_thread, job, running)

    def _start_in_thread(self, job: Job, running: int) -> None:
        jobs = self._jobs
        if self._threads < running:
            self._threads += 1
            # Unlike an executor's, these threads let the process exit if a handler hangs.
            threading.Thread(target=self._serve, name="mortarmq-handler", daemon=True).start()
        jobs.put(job)

    def cancel(self, job: Job, reason: CancelReason) -> None:
        """Tell the job's handler to stop, and cancel its task if it has one."""
        job.cancel_reason = reason
        self._home(job._wake)

        def cancel() -> None:
            if task := self._tasks.get(job):
                task.cancel()

        self._loop.call_soon_threadsafe(cancel)

    def close(self) -> None:
        for _ in range(self._threads):
            self._home(self._jobs.put, None)

    def _serve(self) -> None:
        while job := self._jobs.get():
            self._context.copy().run(self._call, job)

    def _call(self, job: Job) -> None:
        try:
            job.raise_if_cancelled()
            _enter_trace(job)
            value = self._handler(job)
            if inspect.isawaitable(value):  # from a lambda or a decorator
                self._new_tasks.put((job, value))
                return
        except BaseException as error:  # sys.exit in a handler fails its job, too
            self._done((job, _failed(job, error)))
        else:
            self._done((job, _succeeded(job, value)))

    def _start_task(self, start: tuple[Job, Awaitable[object] | None]) -> None:
        self._context.run(self._loop.create_task, self._await(*start))

    async def _await(self, job: Job, call: object) -> None:
        # Only now may it be cancelled: a task that never began could not report.
        task = asyncio.current_task()
        assert task
        self._tasks[job] = task
        try:
            job.raise_if_cancelled()
            _enter_trace(job)
            call = call or self._handler(job)
            assert inspect.isawaitable(call)
            value = await call
        except BaseException as error:
            self._done((job, _failed(job, error)))
            if isinstance(error, KeyboardInterrupt):
                raise
        else:
            self._done((job, _succeeded(job, value)))
        finally:
            del self._tasks[job]
