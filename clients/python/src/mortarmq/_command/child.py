"""A child process that runs jobs for the supervisor, which manages all their leases.

The supervisor sends        This process sends
  start NUMBER DELIVERY       ready TIMEOUTS CAN_INTERRUPT VERSION HAS_CALLBACKS
  cancel NUMBER REASON        done NUMBER OUTCOME NEEDS_RESULT HAS_SIGNALS
  settled DELIVERY OUTCOME    called RECEIPT
  past grace NUMBER           progress NUMBER JSON
  exit                        marks NUMBER OUTCOMES_BY_POSITION SUSPECTS
                              final timeout NUMBER
                              unrepeatable NUMBER BOOL
                              awaited step NUMBER NAME BOOL
                              failed step NUMBER BOOL
                              waits NUMBER BOOL
                              began NUMBER
                              calls NUMBER
                              renewed NUMBER
                              step NUMBER NAME FAILURES_AND_OPTIONS
                              log NUMBER LINE
                              stuck NUMBER ERROR OUTCOME
                              retire REASON
                              loaded TIMES_BY_FILE
                              alive
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import inspect
import io
import os
import signal
import socket
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import astuple, dataclass
from typing import Any

from .._host import is_green, start_thread, unpatched
from .._loop import (
    Post,
    Reply,
    io_loop,
    is_current,
    on_io_loop,
    spawn,
    to_caller,
    wait_for_courier,
)
from .._queues.held import HeldJob
from .._registry import Registry
from .._transport.dev import dev_url
from .._worker.batch_call import BatchCall
from .._worker.directory import directory
from .._worker.lifespan import in_new_thread
from .._worker.outcomes import Nack, Outcome, timed_out
from .._worker.output import drop_unread_output
from .._worker.runner import LocalRunner
from .._worker.worker import wait_awake
from .main_thread import MainThread
from .offspring import Offspring, wait_for_threads, watch
from .process import Link
from .reload import Imports
from .target import CommandError, describe_failure, load_or_exit, set_up_logging

#: The supervisor and its children measure their timeouts in ticks of this length. Unlike a clock,
#: the tick count does not advance while the process is suspended.
TICK_SECONDS = 0.25
#: The ticks that a cancelled handler gets to stop, and that a child may stay unresponsive.
STOP_TICKS = 12
# A child has 5 seconds to exit. It waits up to this long for threads that its jobs have started.
_THREADS_SECONDS = 3


def pack(outcome: Outcome) -> tuple[object, ...] | bytes | None:
    return astuple(outcome) if isinstance(outcome, Nack) else outcome


def unpack(plain: tuple[Any, ...] | bytes | None) -> Outcome:
    return Nack(*plain) if isinstance(plain, tuple) else plain


def _memory() -> int:
    """Return the resident bytes of this process, or their peak where there is no /proc."""
    try:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            return int(file.read(128).split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        import resource  # imported late: Windows lacks it, but loads this module for `sync`

        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak << 10


@dataclass(slots=True)
class _Reported:
    number: int
    offspring: Offspring
    progress: str | None = None
    ticks_cancelled: int = 0
    #: The outcome of a handler that was cancelled or has exceeded its `soft_timeout`. It is not
    #: reported while a thread, subprocess or asyncio task that the job has started is running.
    withheld: Nack | None = None


class _Child:
    """Runs the jobs that the supervisor sends, and reports their progress and outcomes.

    It is created on the handlers' event loop, and then does its work on the I/O loop.
    """

    #: True once this process itself has received SIGTERM or SIGINT.
    signalled = False

    def __init__(
        self,
        app: Registry,
        concurrency: int,
        max_memory: int | None,
        home: Post,
        main: MainThread | None,
        imports: Imports | None,
    ) -> None:
        self._imports = imports
        self._version = app.connection.version and str.__str__(app.connection.version)
        self._loop = asyncio.get_running_loop()
        self._io_loop = io_loop()
        self._home = home
        self._max_memory = max_memory
        self._main = main
        self._timeouts = {str(name): float(limit) for name, limit in app.timeouts().items()}
        route, in_thread = (main.route, main.post) if main else (app.route, None)
        self._runner = LocalRunner(
            app.connection, route, concurrency, self._loop, home, self._done, in_thread
        )
        self._backend = app.connection.backend()
        self._link = Link(self._take, self._exit)
        self._jobs: dict[HeldJob, _Reported] = {}
        self._callbacks = app.callbacks
        self._has_callbacks = bool(app.callbacks.functions)
        # Finished jobs by receipt. They keep their results and errors for the on_settled callbacks.
        self._unsettled: dict[str, HeldJob] = {}
        self._answered = True
        self._measuring = False
        self.ended: asyncio.Future[None] = self._loop.create_future()
        watch(self._loop, self._find_offspring)

    @property
    def is_idle(self) -> bool:
        return not self._jobs

    async def open(self, fd: int) -> None:
        await self._link.open(socket.socket(fileno=fd))
        self._link.send(
            "ready", self._timeouts, bool(self._main), self._version, self._has_callbacks
        )
        self._tick()

    def _take(self, messages: list[Any]) -> None:
        for message in messages:
            match message:
                case "start", number, item:
                    job = BatchCall(item) if "events" in item else HeldJob(item)
                    job.tell_supervisor = self._tell
                    self._jobs[job] = _Reported(number, Offspring(job))
                    self._backend.note_job()
                    self._runner.start(job)
                case "cancel", number, reason:
                    for job, reported in self._jobs.items():
                        if reported.number == number and not job.cancelled:
                            self._runner.cancel(job, reason)
                case "past grace", number:
                    for job, reported in self._jobs.items():
                        if reported.number == number:
                            self._runner.end_grace(job)
                case "settled", item, plain:
                    # The job may be unknown here, if the child that ran it has exited.
                    job = self._unsettled.pop(item["receipt"], HeldJob(item))
                    spawn(self._call_back(job, unpack(plain)))
                case ("exit",):
                    self._exit()

    async def _call_back(self, job: HeldJob, outcome: Outcome) -> None:
        try:
            await self._callbacks.call_in_worker(self._loop, self._home, job, outcome)
        finally:
            self._link.send("called", job.item["receipt"])

    def _tell(self, job: HeldJob, kind: str, *fields: object) -> None:
        """Send a message about `job` to the supervisor, from the handler's thread.

        It briefly blocks until the message is written, because the handler's next line may crash
        the process.
        """
        # The supervisor needs the open steps only when it kills a job for its timeout. A process
        # that a job has forked has no connection to the supervisor.
        if (kind == "step" and job.task not in self._timeouts) or not is_current(self._io_loop):
            return
        sent = unpatched("_thread", "allocate_lock")()
        sent.acquire()

        def send() -> None:
            if reported := self._jobs.get(job):
                self._link.send(kind, reported.number, *fields, now=True)
            sent.release()

        self._io_loop.call_soon_threadsafe(send)
        # A "waits" message need not block: the I/O loop sends it before the wait's own request.
        if kind != "waits" and asyncio._get_running_loop() is not self._io_loop:
            sent.acquire(timeout=TICK_SECONDS)

    def _find_offspring(self, job: HeldJob) -> Offspring | None:
        reported = self._jobs.get(job)
        # After the handler has ended, logging its outcome may start a thread, as Sentry does. That
        # thread does not belong to the job.
        return reported.offspring if reported and not job.has_run else None

    def _done(self, job: HeldJob, outcome: Outcome) -> None:
        reported = self._jobs[job]
        if (job.cancelled or job.has_soft_timed_out) and isinstance(outcome, Nack):
            comes_again = not (outcome.reject or outcome.suspended)
            if comes_again and reported.offspring.find_running():
                reported.withheld = outcome
                return
        if job.is_abandoned:
            self._link.send("retire", f"the handler of job {job.label} does not end")
        if (self._max_memory or len(self._jobs) > 1) and not self._measuring:
            # Check the process once for all jobs that end together. The resulting "retire" message
            # shares a frame with their "done" messages, so the supervisor sends no further job.
            self._measuring = True
            io_loop().call_soon(self._check_after_jobs)
        self._tell_of_imports()
        if isinstance(job, BatchCall):
            if job.outcomes:
                marks = {position: pack(each) for position, each in job.outcomes.items()}
                self._link.send("marks", reported.number, marks, job.suspects)
        elif self._has_callbacks:
            self._unsettled[job.item["receipt"]] = job
        del self._jobs[job]
        # Flush immediately if no other message could share the write.
        is_last = not self._jobs and not self._measuring
        fields = (reported.number, pack(outcome), job.needs_result, job.has_signals)
        self._link.send("done", *fields, now=is_last)

    def _tell_of_imports(self) -> None:
        if self._imports and (files := self._imports.take_new()):
            self._link.send("loaded", files)

    def _check_after_jobs(self) -> None:
        self._measuring = False
        self._check_memory()
        # The directory cannot be restored while other jobs run, so later jobs need a new process.
        if directory.get().is_changed():
            self._link.send("retire", "a job has changed its working directory")

    def _check_memory(self) -> None:
        if self._max_memory and (used := _memory()) > self._max_memory:
            self._link.send("retire", f"it uses {used >> 20} MiB, which is above --max-memory")

    def _tick(self) -> None:
        io_loop().call_later(TICK_SECONDS, self._tick)
        self._tell_of_imports()
        if self.signalled:
            self._link.send("retire", "it has received a signal")
        for job, reported in list(self._jobs.items()):
            if reported.withheld:
                self._done(job, reported.withheld)
        if not self._jobs:
            return
        self._check_memory()
        for job, reported in self._jobs.items():
            if job.progress != reported.progress:
                reported.progress = job.progress
                self._link.send("progress", reported.number, reported.progress)

        if not self._is_responsive():
            return
        self._link.send("alive")
        for job, reported in self._jobs.items():
            reported.ticks_cancelled += job.cancelled or bool(reported.withheld)
            if reported.ticks_cancelled == STOP_TICKS:
                # After a soft timeout, the handler's own error and delay decide about the retry.
                own = None if job.cancelled else pack(reported.withheld)
                self._link.send("stuck", reported.number, self._describe_stuck(job, reported), own)

    def _describe_stuck(self, job: HeldJob, reported: _Reported) -> str:
        if not reported.withheld:
            return self._runner.describe_stuck(job)
        what = reported.offspring.find_running() or "something"
        head = (
            f"{timed_out(self._timeouts.get(job.task, 0))}, and {what} that it started did not stop"
        )
        return "\n".join([head, *reported.withheld.text.splitlines()[1:]])

    def _is_responsive(self) -> bool:
        """Report whether the handlers' event loop has answered the last ping, and ping it again.

        While one handler blocks that loop or gevent's hub, the other handlers cannot stop.
        """
        if not self._answered:
            # A function on the main thread may block the loop, but then no other job is running.
            return bool(self._main and self._main.job)
        self._answered = False
        self._home(self._loop.call_soon_threadsafe, self._answer)
        return True

    def _answer(self) -> None:
        self._answered = True

    def _exit(self) -> None:
        self._runner.repeats.summarize()
        Reply(self.ended).send(None)


def _set_up_signals() -> None:
    def on_signal(*_: object) -> None:
        _Child.signalled = True

    def after_fork() -> None:
        for number in numbers:
            if signal.getsignal(number) is on_signal:
                signal.signal(number, signal.SIG_DFL)

    # systemd signals all processes of a service, and that must not kill running jobs. Install a
    # signal handler instead of SIG_IGN, which the programs that a job starts would inherit.
    numbers = (signal.SIGINT, signal.SIGTERM)
    for number in numbers:
        signal.signal(number, on_signal)
    os.register_at_fork(after_in_child=after_fork)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)
    if sys.stderr:
        faulthandler.enable()
        faulthandler.register(signal.SIGUSR2)


def _read_from_terminal() -> None:
    """Connect stdin to the terminal of stdout, so that a debugger can read from it.

    The command `dev` starts its worker without standard input.
    """
    with contextlib.suppress(OSError):  # stdout is not a terminal
        # Reading causes no SIGTTIN, because this process is not in the terminal's session.
        sys.stdin = os.fdopen(os.open(os.ttyname(1), os.O_RDONLY | os.O_NOCTTY))


def main(
    fd: int,
    target: str,
    concurrency: int,
    max_memory: int | None,
    level: str | None,
    reload: bool,
    subscribers: Sequence[str] = (),
    is_whole_app: bool = False,
) -> None:
    os.set_inheritable(fd, False)
    _set_up_signals()
    drop_unread_output()
    if dev_url():
        _read_from_terminal()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # a kill must not lose what was printed
    app = load_or_exit(target)
    set_up_logging(level)
    # Register the subscribers before the start hooks run, because a hook may publish an event.
    app.workers.on_start(app, app.groups(subscribers))
    app.workers.note_sources(app, app.sources(()), is_whole_app)
    home = to_caller()

    async def serve(main: MainThread | None) -> None:
        in_thread = main.post if main else in_new_thread(home)
        try:
            await app.lifespan.start(in_thread)
        except Exception as error:
            raise CommandError(f"a start hook has failed:\n{describe_failure(error)}") from None
        hooks = (*app.lifespan.on_start, *app.callbacks.functions)
        if main and any(map(inspect.iscoroutinefunction, hooks)):
            main.keep_loop_running()
        child = _Child(app, concurrency, max_memory, home, main, Imports() if reload else None)
        await on_io_loop(child.open(fd))
        await wait_awake(child.ended)
        deadline = time.monotonic() + _THREADS_SECONDS
        await app.lifespan.stop(in_thread)  # first, because a stop hook may end the jobs' threads
        if child.is_idle:  # waiting for the threads of a stuck job would only delay its retry
            await wait_for_threads(deadline)

    def run() -> None:
        # Avoid asyncio.run, which at exit would wait for a handler that does not stop.
        loop = asyncio.new_event_loop()
        main = MainThread(loop, app.route) if concurrency == 1 and not is_green() else None
        asyncio.set_event_loop(loop)
        if main:
            main.run_until(loop.create_task(serve(main)))
        else:
            loop.run_until_complete(serve(None))

    try:
        if is_green():
            ended: Reply[None] = Reply(Future())
            start_thread("mortarmq-worker", lambda: ended.send_outcome(run))
            ended.wait()
        else:
            run()
    except CommandError as error:
        raise SystemExit(f"mortarmq: {error}") from None
    wait_for_courier()
