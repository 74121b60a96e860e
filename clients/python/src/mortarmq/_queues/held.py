"""A job as the worker that holds it sees it. Its handler gets a `Job`, which wraps this."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Container, Coroutine, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from .._clock import virtual_time
from .._edition import Rule, Rules
from .._host import lazy
from .._job import JobCancelled, Reject, is_among, is_mistake, is_plain_failure, retry_cautions
from .._strict import Strictness
from .._values import JSON
from .backend import Backend
from .clock import RunClock
from .facts import Notes
from .log import RunLog
from .saved import Saved
from .timeout import Timeout
from .writer import StreamWriter

if TYPE_CHECKING:
    from .._convert.stable import Load

CancelReason: TypeAlias = Literal["cancelled", "lease lost", "shutdown", "timeout"]
#: Takes a job whose lease has ended, and its outcome, or RELEASE if the broker has stored none.
AfterSettle: TypeAlias = Callable[..., Coroutine[Any, Any, None]]

#: The job of the task whose function is running.
running_task: ContextVar[HeldJob | None] = ContextVar("mortarmq_task", default=None)


def check_effect(effect: str) -> None:
    """Let the caller's workflow, if any, object to an effect such as "publishes a job"."""
    job = running_task.get()
    if check := job and job.check_effect:
        check(effect)


class HeldJob:
    """One delivery of a job."""

    # These are set only when needed, so that other jobs pay nothing.
    #: It is None in a supervisor, and for a task that is called in place.
    backend: Backend | None = None
    #: That of its task, once the handler has begun.
    strictness = Strictness()
    #: The errors that its task does not retry.
    reject_on: tuple[type[Exception], ...] = ()
    #: The only errors that it retries.
    retry_on: tuple[type[Exception], ...] | None = None
    #: It has a timeout that `retry_on` does not list.
    is_timeout_final = False
    #: A step has counted a failure that is not caught yet, so a nack costs the job no attempt.
    #: It is None until the broker has answered, and stays so if that wait is interrupted.
    has_failed_step: bool | None = False
    at_most_once = False
    #: Its start is recorded, and its function has not asked for another run.
    is_unrepeatable = False
    #: The request to /step that removes that record.
    start_withdrawal = ""
    #: Its App has `on_settled`. Only then is `raised` kept, which is the error of its run.
    has_callbacks = False
    raised: BaseException | None = None
    after_settle: AfterSettle | None = None
    #: The deliveries of its events, if it is a call of a batch subscriber.
    events: Sequence[JSON] = ()
    #: What its task's function has returned, for middleware.
    returned: object = None
    #: A wait is sent, so the broker may have voided the receipt.
    may_suspend = False
    #: It takes the job, and a message as in _command/child.py.
    tell_supervisor: Callable[..., None] | None = None
    #: Converts the arguments of its task, for a restart.
    dump_arguments: Callable[[Sequence[object], Mapping[str, object]], str] | None = None
    #: That of its workflow, until the handler ends.
    check_effect: Callable[[str], None] | None = None
    #: The function of its task.
    function: Callable[..., object] | None = None
    #: Loads its arguments again, to note their defaults if it becomes a workflow.
    unnoted_arguments: Load | None = None
    #: The asyncio task of its handler.
    root_task: asyncio.Task[Any] | None = None
    #: The number of its handler's thread, if that is no coroutine.
    root_thread: int | None = None
    #: These three are options of its task.
    checks_replay = False
    retired_patches: frozenset[str] = frozenset()
    retired_calls: Sequence[str] = ()
    #: The seconds that a new call waits for slow branches of a replay. Each hold doubles them.
    patience = 1.0
    #: The run only tries whether it gets back to its place, and ends there.
    is_trial = False
    #: Its backend is that of `App.simulate`, which answers on the caller's thread.
    is_simulated = False
    #: While a checked run replays, the calls that would write its lines of `job.log`.
    withheld: deque[Callable[[], None]] | None = None
    #: A checked run is suspended, and its handler has not ended yet.
    is_unwinding = False
    #: Its handler has made a call of a workflow.
    step_began = False
    #: The run has changed its workflow or its stream, which its ack tells the broker.
    made_calls = False
    #: Without its result, it is dead instead of done.
    needs_result = False
    #: It may end with untaken signals.
    has_signals = False
    #: The size of the values of steps that this run has fetched or saved.
    value_bytes = 0
    log: RunLog | None = None
    timeout: Timeout | None = None
    writer: StreamWriter | None = None
    #: The task or thread that has last written a chunk outside steps, and when.
    last_write: tuple[object, float] | None = None
    #: Those that its handler has reported in this run.
    costs: list[int] | None = None
    #: It has written a chunk, finished a metered step, or had a step time out.
    may_have_spent = False
    #: The level from which the application's own lines enter `log`.
    capture_level: int | None = None
    #: The asyncio task of a test that calls a plain handler.
    outer_task: object = None
    #: The version of the code that its receive has named, and that the history will show.
    version: str | None = None
    #: Describes the first call whose arguments differ from the recorded ones.
    changed_arguments = ""
    #: `App.testing` runs it, so the rule replay_in_tests applies.
    is_tested = False
    #: It runs within its publish, beside the other threads of the application.
    is_eager = False
    #: The steps that have seen the reason to stop. "" stands for the code outside steps.
    interrupted: Container[str] = frozenset()
    #: The worker has cancelled the asyncio task of its handler.
    is_task_cancelled = False
    #: Raises JobCancelled in a plain function. That is possible only on the main thread.
    interrupt: Callable[[], None] | None = None
    #: Has a signal handler call something inside that function.
    call_in_signal: Callable[[Callable[[], None]], None] | None = None
    #: Settles the job although its handler still runs. It is for the I/O loop.
    abandon: Callable[[HeldJob], None] | None = None
    is_abandoned = False
    #: Its function has ended, and only the outcome is left to work out.
    has_run = False
    #: As JSON. The worker polls it.
    progress: str | None = None
    cancel_reason: CancelReason | None = None
    _woken: threading.Event | None = None

    def __init__(self, item: JSON) -> None:
        self.item = item
        self.id: str = item["job"]
        self.queue: str = item.get("topic", "")
        self.task: str = item.get("task", "")
        self.max_attempts: int = item["max_attempts"]

    @property
    def group(self) -> str:
        """The group that has received it. It is empty for a queue's default group."""
        return str(self.item.get("group", ""))

    @property
    def source(self) -> str:
        """The name of its queue or subscriber, within which its id is unique."""
        return str(self.item.get("subscriber", self.queue))

    def need_default_group(self, call: str) -> None:
        """Refuse a call before it has an effect, if the broker could not store its outcome."""
        if self.group:
            problem = f"needs a queue's default group, but this job is of the group {self.group}"
            raise Reject(f"{call!r} {problem}: publish a task that does it")

    @property
    def label(self) -> str:
        """Its name in a log."""
        task = self.task if self.task.isprintable() else repr(self.task)
        others = f" (and {len(self.events) - 1} more)" if len(self.events) > 1 else ""
        return f"{self.id}{others} of task {task}" if task else self.id

    @property
    def names(self) -> dict[str, str]:
        """The attributes of its log records, and its tags in Sentry."""
        return {"mortarmq_job": self.id, "mortarmq_queue": self.queue, "mortarmq_task": self.task}

    @lazy
    def saved(self) -> Saved:
        return Saved()

    @lazy
    def clock(self) -> RunClock:
        """Only a timeout reads it, so that other jobs need none."""
        return RunClock()

    @lazy
    def open_steps(self) -> dict[str, tuple[int, JSON]]:
        """The earlier failures and the options of the steps that count their own attempts.

        A step is here while its function runs, and stays if its failure ends the run.
        """
        return {}

    @lazy
    def warnings(self) -> dict[str, str]:
        """What a trial has found that does not stop the job, each with its advice."""
        return {}

    @lazy
    def notes(self) -> Notes:
        return Notes(self.saved)

    @property
    def rules(self) -> Rules:
        return self.strictness.rules

    @property
    def keeps_place(self) -> bool:
        """Whether its broker has format version 8."""
        return "keeps_place" in self.item

    def limit_for(self, size: int, old: int, new: int) -> int:
        """Return its broker's limit in bytes. Only a value above the old one costs a request."""
        is_old = size > old and self.backend and not self.backend.has_large_values(self.queue)
        return old if is_old else new

    @property
    def offer_patience(self) -> float:
        """`patience`, as the holds have doubled it."""
        return self.patience * self.saved.patience_factor

    def set_offer_patience(self, seconds: float) -> None:
        self.patience = seconds / self.saved.patience_factor

    @property
    def workflow_id(self) -> str:
        return str(self.item.get("workflow", self.id))

    @property
    def failures(self) -> int:
        return int(self.item.get("failures", self.item["attempt"] - 1))

    def attempts_of(self, step: str) -> tuple[int, int]:
        """Return the failures and their limit: those of an open step, or else the job's."""
        failures, options = self.open_steps.get(step, (self.failures, {}))
        return failures, options.get("attempts", self.max_attempts)

    @property
    def cancelled(self) -> bool:
        return self.cancel_reason is not None

    def rejects(self, error: BaseException) -> bool:
        """Report whether an error is not retried. A timeout or a stop may cause any error."""
        if self.cancelled:
            return False
        if is_among(error, self.reject_on):
            return True
        if self.is_unlisted(error) and not self.open_steps:  # a failed step decides for itself
            return True
        if self.max_attempts == 1 and "reject_mistakes" not in self.rules:
            return False
        return is_mistake(error) and self._applies(
            "reject_mistakes", f"job {self.id} is retried, though no retry can fix this: {error}"
        )

    def is_unlisted(self, error: BaseException) -> bool:
        """Report whether `retry_on` makes the error of the job or of a step final."""
        if self.retry_on is None:
            return False
        return is_plain_failure(error) and not is_among(error, self.retry_on)

    def warn_of_retries(self, error: BaseException) -> None:
        for caution in retry_cautions(error):
            self.strictness.warn(*caution)

    def set_timeout_final(self) -> None:
        self.is_timeout_final = True
        self._tell("final timeout")

    def set_has_failed_step(self, has_failed_step: bool | None) -> None:
        if has_failed_step != self.has_failed_step:
            self.has_failed_step = has_failed_step
            self._tell("failed step", has_failed_step)

    def set_unrepeatable(self, is_unrepeatable: bool) -> None:
        self.is_unrepeatable = is_unrepeatable
        self._tell("unrepeatable", is_unrepeatable)

    def note_interruption(self, step: str) -> None:
        if self.cancelled:
            vars(self).setdefault("interrupted", set()).add(step)  # threads may race

    def raise_if_interrupted(self, step: str) -> None:
        """Discard the result of a function that has seen a stop, since it may be only a part."""
        if step in self.interrupted and self.cancel_reason in ("shutdown", "timeout"):
            what = f"step {step!r} of job {self.id}" if step else f"job {self.id}"
            problem = f"{what} has returned after a {self.cancel_reason}, perhaps half a result"
            if self._applies("discard_interrupted", problem):
                raise JobCancelled(self.cancel_reason)

    def _applies(self, rule: Rule, problem: str) -> bool:
        """Report whether a rule is on. If not, a strict task is told what it has missed."""
        if rule not in self.rules and self.strictness.is_strict:
            self.strictness.warn(f"rule {rule} is off", problem, 'edition="0.9" turns it on')
        return rule in self.rules

    def raise_if_cancelled(self) -> None:
        if self.cancel_reason:
            raise JobCancelled(self.cancel_reason)

    def sleep(self, seconds: float) -> None:
        # The event is made late, because most handlers never need it.
        woken = self._woken = self._woken or threading.Event()
        self.raise_if_cancelled()
        if virtual := virtual_time.get():
            virtual.sleep(seconds)
        else:
            woken.wait(seconds)
        self.raise_if_cancelled()

    def wake(self) -> None:
        woken, self._woken = self._woken, None  # after a soft timeout it may sleep again
        if woken:
            woken.set()

    def set_may_suspend(self, may: bool) -> None:
        self.may_suspend = may
        self._tell("waits", may)

    def set_step_began(self) -> None:
        self.step_began = True
        if not self.saved.steps:
            self._tell("began")

    def set_made_calls(self) -> None:
        if not self.made_calls:
            self.made_calls = True
            if not self.saved.steps:  # or else the broker knows that the job is a workflow
                self._tell("calls")

    def set_open_step(self, name: str, step: tuple[int, JSON] | None) -> None:
        if step:
            self.open_steps[name] = step
        else:
            self.open_steps.pop(name, None)
        if self.tell_supervisor:
            self._tell("step", str.__str__(name), step)  # a StrEnum could not be marshalled

    def timing_step(self, name: str) -> AbstractContextManager[None]:
        """Surround the function of a step."""
        return self._timing_step(name, self.timeout) if self.timeout else nullcontext()

    @contextmanager
    def _timing_step(self, name: str, timeout: Timeout) -> Iterator[None]:
        timeout.begin_step(name, self.strictness)
        self._tell_of_renewal(timeout)
        try:
            yield
        finally:
            timeout.end_step(name)
            self._tell_of_renewal(timeout)

    def waiting_for_broker(self) -> AbstractContextManager[None]:
        """Surround what the handler waits for, so that an outage does not use up a timeout."""
        if "clock" not in vars(self) or self.is_simulated:
            return nullcontext()
        return self.clock.waiting(self._tell_of_standstill)

    def _tell_of_standstill(self) -> None:
        if self.timeout and not self.cancelled:
            self._tell("renewed")

    def renew_timeout(self) -> None:
        if self.timeout:
            self.timeout.renew()
            self._tell("renewed")

    def _tell_of_renewal(self, timeout: Timeout) -> None:
        if timeout.is_per_step and not self.cancelled:
            self._tell("renewed")

    def add_to_log(self, line: bytes) -> None:
        log = self.log or vars(self).setdefault("log", RunLog())  # threads may race
        log.add(line)
        self._tell("log", line)

    def open_writer(self) -> StreamWriter:
        assert self.backend
        if not self.writer:
            self.set_made_calls()
            writer = StreamWriter(self.backend, self.item, lambda: self.cancelled)
            vars(self).setdefault("writer", writer)  # threads may race
        assert self.writer
        return self.writer

    def _tell(self, *message: object) -> None:
        if self.tell_supervisor:
            self.tell_supervisor(self, *message)
