"""Runs handlers, away from the I/O loop, and says how each has ended."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import logging
import queue
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Protocol, TypeAlias

from .._errors import MortarMQError, UnavailableError
from .._job import Decline, JobCancelled, Reject, RetryLater, deciding_error
from .._loop import Mailbox, Post, block_on, io_loop, log, note
from .._queues.backend import Backend
from .._queues.held import CancelReason, HeldJob
from .._values import current_trace, to_bytes
from .._workflows import strays
from .._workflows.job import Job, running_job, workflow_of

Handler: TypeAlias = Callable[[Job], object]
#: Returns a job's handler, whether that is a coroutine function, and its timeout in seconds.
Router: TypeAlias = Callable[[HeldJob], tuple[Handler, bool, float | None]]

RESULT_BYTES_MAX = 64 << 10
# The broker cuts an error to 4 KiB. This only keeps the request small.
_ERROR_CHARS_MAX = 8192
_LOOKUP_SECONDS = 10


@dataclass(frozen=True, slots=True)
class Nack:
    """The fields of a nack. Jobs with equal ones share a request."""

    text: str = ""
    delay: str = ""
    reject: bool = False
    release: bool = False
    decline: bool = False
    #: The broker has taken the job back already, so nothing is sent.
    suspended: bool = False
    #: The job is a workflow, even if it has saved no step.
    step_began: bool = False


#: A nack, or an ack with or without a result.
Outcome: TypeAlias = Nack | bytes | None
Done: TypeAlias = Callable[[HeldJob, Outcome], None]

RELEASE = Nack(release=True)
SUSPENDED = Nack(suspended=True)


class Abandoned(BaseException):
    """Ends a function whose process is about to exit. The supervisor settles its job."""


def _error_text(text: str) -> str:
    if len(text) > _ERROR_CHARS_MAX:
        text = text[: _ERROR_CHARS_MAX // 2] + "\n...\n" + text[-_ERROR_CHARS_MAX // 2 :]
    return text.encode(errors="backslashreplace").decode()


def timed_out(seconds: float) -> str:
    return f"timed out after {seconds:g}s"


def tell_sentry(error: BaseException, tags: dict[str, str]) -> None:
    # Sentry may not listen to the log. If it does, it drops the second report of an exception.
    if sentry := sys.modules.get("sentry_sdk"):
        sentry.capture_exception(error, tags=tags)


def _names(job: HeldJob) -> dict[str, str]:
    return {"mortarmq_job": job.id, "mortarmq_queue": job.queue, "mortarmq_task": job.task}


def _sentry_scope(job: HeldJob) -> contextlib.AbstractContextManager[object]:
    """Keep the user, tags and breadcrumbs of one job out of the reports of others."""
    isolate = job.task and getattr(sys.modules.get("sentry_sdk"), "isolation_scope", None)
    if not isolate:
        return contextlib.nullcontext()
    stack = contextlib.ExitStack()
    scope = stack.enter_context(isolate())
    scope.clear_breadcrumbs()
    for name, value in _names(job).items():
        scope.set_tag(name, value)
    return stack


def _log(level: int, job: HeldJob, error: BaseException | None, text: str, *args: object) -> None:
    names = _names(job)
    # The job must be settled even if a handler or a filter of the log raises.
    try:
        if job.task and error and level >= logging.ERROR:
            tell_sentry(error, names)
        text = "job %s " + text
        log.log(level, text, job.label, *args, exc_info=error, extra=names, stacklevel=2)
    except Exception:
        traceback.print_exc()


def log_failure(job: HeldJob, error: BaseException, level: int = logging.WARNING) -> None:
    """Log a failed attempt. The last one is always an error."""
    attempt = job.failures + 1
    if job.is_last_attempt:
        _log(logging.ERROR, job, error, "failed in attempt %d of %d", attempt, job.max_attempts)
    elif not isinstance(error, RetryLater):
        _log(level, job, error, "failed in attempt %d", attempt)


def drop_result(job: HeldJob, error: Exception) -> None:
    """Give up a result that cannot be stored. Raise Reject if that must not go unnoticed."""
    if job.strictness.is_strict:
        raise Reject(f"the task has run, but its result is refused: {error}") from None
    assert job.backend
    # A delivery does not name the parent, because only this rare case needs it.
    lookup = job.backend.call(job.queue, "GET", f"/jobs/{job.id}", timeout=_LOOKUP_SECONDS)
    try:
        if "parent" in block_on(lookup):
            raise Reject(f"its result cannot be given to its parent: {error}") from None
    except MortarMQError as failure:
        if job.task and isinstance(failure, UnavailableError):
            raise Reject(f"its result cannot be stored, and it may be a child: {error}") from None
    # The work is done. To fail the job would repeat it, with the same end.
    _log(logging.ERROR, job, error, "is done, but its result is dropped: %s", error)


def _outcome(run: _Run, value: object, error: BaseException | None = None) -> Outcome:
    job = run.job
    job.has_run = True
    if workflow := workflow_of(run.view):
        error = workflow.close(error)
        if isinstance(workflow.end, RetryLater):
            _log(logging.WARNING, job, None, "waits for room: %s", workflow.end.reason)
        if workflow.is_suspended:
            return SUSPENDED
    try:
        outcome = _succeeded(job, value) if error is None else _failed(job, error, run.timeout)
    except Reject as rejection:
        outcome = _failed(job, rejection)
    if workflow and isinstance(outcome, Nack) and not outcome.release:
        return replace(outcome, step_began=True)
    return outcome


def _succeeded(job: HeldJob, value: object) -> Outcome:
    if value is None:
        return None
    try:
        result = to_bytes(value)
        if len(result) > RESULT_BYTES_MAX:
            raise ValueError(f"it has {len(result)} bytes, and may have {RESULT_BYTES_MAX}")
    except Exception as error:
        drop_result(job, error)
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


def _failed(job: HeldJob, error: BaseException, timeout: float | None = None) -> Outcome:
    error = deciding_error(error)
    if isinstance(error, Reject):
        _log(logging.ERROR, job, error, "is rejected: %s", error)
        return Nack(_describe(error, error), reject=True)
    if isinstance(error, Decline):
        reason = _describe(error, error)
        _log(logging.WARNING, job, None, "is left to another worker: %r", reason)
        return Nack(reason, decline=True)
    if isinstance(error, RetryLater):
        nack = Nack(_describe(error, error.reason), error.delay, release=not error.count_attempt)
    elif timeout and job.cancel_reason == "timeout":
        nack = Nack(f"{timed_out(timeout)}\n{_describe(error)}")
        cause, error = error, TimeoutError(timed_out(timeout))
        error.__cause__ = cause
    elif job.cancelled:
        # Libraries turn a cancel into errors of their own, which are not the job's fault.
        if not isinstance(error, (JobCancelled, asyncio.CancelledError)):
            _log(logging.WARNING, job, error, "failed after it was told to stop")
        return RELEASE
    else:
        nack = Nack(_describe(error))

    if not nack.release:
        log_failure(job, error)
    return nack


def _enter(job: Job) -> None:
    job.raise_if_cancelled()
    running_job.set(job)
    names = ("traceparent", "tracestate")
    current_trace.set({name: job.headers[name] for name in names if name in job.headers})


def _raise(error: Exception, _: Job) -> None:
    raise error


class Runner(Protocol):
    """Runs jobs, and reports the outcome of each. All of that happens on the I/O loop."""

    def open(self) -> None:
        """Get ready for jobs."""

    def free(self) -> int:
        """Return how many more jobs could start now."""

    def start(self, job: HeldJob) -> None:
        """Start a job. Its outcome is never reported before this returns."""

    def cancel(self, job: HeldJob, reason: CancelReason) -> None:
        """Tell the job's handler to stop. The job need not have started."""

    async def close(self) -> None:
        """Stop what can be stopped. No job starts afterwards. It may be called again."""


@dataclass(slots=True, eq=False)
class _Run:
    job: HeldJob
    view: Job  # what the handler gets
    handler: Handler
    timeout: float | None
    timer: asyncio.TimerHandle | None = None
    thread: int = 0
    task: asyncio.Task[None] | None = None


class LocalRunner:
    """Calls a function in threads of this process, and a coroutine function in tasks of `loop`.

    Under gevent the threads are greenlets, which only `home` may start and wake.
    It is made where the handlers shall get their context from.
    With `in_thread`, it starts no threads, and posts each function there.
    """

    def __init__(
        self,
        backend: Backend,
        route: Router,
        concurrency: int,
        loop: asyncio.AbstractEventLoop,
        home: Post,
        done: Done,
        in_thread: Post | None = None,
    ) -> None:
        self._backend = backend
        self._route = route
        self._concurrency = concurrency
        self._loop = loop
        self._home = home
        self._done = done
        self._in_thread = in_thread
        self._context = contextvars.copy_context()
        self._runs: dict[HeldJob, _Run] = {}
        self._new_tasks = Mailbox(loop, self._start_task)
        self._ended = Mailbox(io_loop(), self._end)
        self._threads = 0

    @cached_property
    def _jobs(self) -> queue.SimpleQueue[_Run | None]:
        # It is made at home, because gevent ties a queue to the thread that makes it.
        return queue.SimpleQueue()

    def open(self) -> None:
        pass  # threads start when jobs need them

    def free(self) -> int:
        return self._concurrency - len(self._runs)

    def start(self, job: HeldJob) -> None:
        job.backend = self._backend
        try:
            handler, is_async, timeout = self._route(job)
        except Exception as error:
            handler, is_async, timeout = partial(_raise, error), False, None
        run = self._runs[job] = _Run(job, Job(job.item, job), handler, timeout)
        strays.running.add(job)
        if timeout:
            run.timer = io_loop().call_later(timeout, self._time_out, job, timeout)
        if is_async:
            self._new_tasks.put((run, None))
        elif self._in_thread:
            self._in_thread(partial(self._call_here, run))
        else:
            self._home(self._start_in_thread, run, len(self._runs))

    def _start_in_thread(self, run: _Run, running: int) -> None:
        jobs = self._jobs
        if self._threads < running:
            self._threads += 1
            # Unlike an executor's, these threads let the process exit if a handler hangs.
            threading.Thread(target=self._serve, name="mortarmq-handler", daemon=True).start()
        jobs.put(run)

    def _time_out(self, job: HeldJob, timeout: float) -> None:
        if not job.cancelled:
            note(logging.WARNING, "job %s is to stop: %s", job.label, timed_out(timeout))
            self.cancel(job, "timeout")

    def cancel(self, job: HeldJob, reason: CancelReason) -> None:
        job.cancel_reason = reason
        self._home(job.wake)
        if run := self._runs.get(job):
            self._loop.call_soon_threadsafe(lambda: run.task and run.task.cancel())

    def describe_stuck(self, job: HeldJob) -> str:
        """Return the error of a job that ignores its timeout, with the place where it hangs."""
        run = self._runs[job]
        lines = [timed_out(run.timeout or 0), ", and did not stop\n"]
        if not run.task and (frame := sys._current_frames().get(run.thread)):
            stack = traceback.extract_stack(frame)
            own = [index for index, entry in enumerate(stack) if entry.filename == __file__]
            lines += traceback.format_list(stack[max(own, default=-1) + 1 :])
        return _error_text("".join(lines).rstrip())

    async def close(self) -> None:
        for run in self._runs.values():
            strays.running.discard(run.job)
            if run.timer:
                run.timer.cancel()
        for _ in range(self._threads):
            self._home(self._jobs.put, None)
        self._threads = 0

    def _serve(self) -> None:
        while run := self._jobs.get():
            self._call_here(run)

    def _call_here(self, run: _Run) -> None:
        run.thread = threading.get_ident()
        self._context.copy().run(self._call, run)

    def _call(self, run: _Run) -> None:
        job = run.job
        with _sentry_scope(job):
            try:
                _enter(run.view)
                value = run.handler(run.view)
                if value is not None and inspect.isawaitable(value):  # from a lambda or a decorator
                    self._new_tasks.put((run, value))
                    return
            except Abandoned:
                raise
            except BaseException as error:  # sys.exit in a handler fails its job, too
                self._ended.put((job, _outcome(run, None, error)))
            else:
                self._ended.put((job, _outcome(run, value)))

    def _start_task(self, start: tuple[_Run, Awaitable[object] | None]) -> None:
        self._context.run(self._loop.create_task, self._await(*start))

    async def _await(self, run: _Run, call: object) -> None:
        # Only now may it be cancelled: a task that never began could not report.
        job, run.task = run.job, asyncio.current_task()
        with _sentry_scope(job):
            try:
                _enter(run.view)
                call = call or run.handler(run.view)
                assert inspect.isawaitable(call)
                value = await call
            except BaseException as error:
                self._ended.put((job, _outcome(run, None, error)))
                if isinstance(error, KeyboardInterrupt):
                    raise
            else:
                self._ended.put((job, _outcome(run, value)))

    def _end(self, ended: tuple[HeldJob, Outcome]) -> None:
        strays.running.discard(ended[0])
        if timer := self._runs.pop(ended[0]).timer:
            timer.cancel()
        self._done(*ended)
