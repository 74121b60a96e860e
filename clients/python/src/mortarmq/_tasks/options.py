"""The options of tasks and of their calls."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from inspect import iscoroutinefunction
from typing import Any, Literal, TypedDict, cast, get_args

from .._durations import Duration, seconds
from .._transport.http import segment
from .._values import (
    ATTEMPTS_MAX,
    JobOptions,
    Priority,
    check_options,
    convert_option,
    cost_fields,
    whole_number,
)

# Other job queues accept these as options of a task. Here they belong to a queue, and the error
# message says so.
_LIMITS = frozenset(("rate_limit", "max_rate", "concurrency", "max_running"))
_SWITCHES = (
    "strict",
    "at_most_once",
    "ignore_result",
    "compare",
    "numbered",
    "metered",
)
_POSITIVE_DURATIONS = ("timeout", "soft_timeout", "every", "expires", "backoff_max")

type ErrorClasses = type[Exception] | Sequence[type[Exception]]


class TaskDefaults(TypedDict, total=False):
    """The options that an App can give all its tasks. They mean the same as in `TaskOptions`."""

    queue: str
    priority: Priority | None
    attempts: int | None
    backoff: Duration | None
    backoff_max: Duration | None
    expires: Duration | None
    timeout: Duration | None
    reject_on: ErrorClasses | None
    retry_on: ErrorClasses | None
    at_most_once: bool
    ignore_result: bool
    soft_timeout: Duration | None
    timeout_per_step: bool
    inherit_key: bool | None


class TaskOptions(JobOptions, total=False):
    """The options of a task."""

    queue: str
    """The queue that gets the task's jobs. The default is "default"."""
    timeout: Duration | None
    """How long one attempt may run. In a workflow, it restarts whenever a step starts or ends."""
    timeout_per_step: bool
    """False makes all steps of a run share the `timeout`."""
    reject_on: ErrorClasses | None
    """Exceptions of these classes are not retried. They act as `Reject` does."""
    retry_on: ErrorClasses | None
    """Only exceptions of these classes are retried, so an empty list means none. None means all.

    Listing TimeoutError covers `timeout` and `soft_timeout`. `RetryLater` and a lost worker are
    always retried, and `reject_on` takes precedence.
    """
    at_most_once: bool
    """Makes a job dead, instead of running it again, if a crash or a shutdown interrupts its run.

    Unless you also set `retry_on`, it implies `retry_on=[]`. It costs a write before each run. A
    task with this option cannot wait, restart or have children.
    """
    ignore_result: bool
    """What the function returns is neither checked nor stored. Callers and parents get None."""
    soft_timeout: Duration | None
    """After this time, `SoftTimeout` is raised in the function, which must not be an async def.

    A blocking call is interrupted only under the worker command with --concurrency 1, or under
    gevent. In a thread, the exception is raised only after the blocking call returns.
    """
    cron: str | None
    """A schedule such as "0 2 * * *", on which the broker publishes jobs without arguments."""
    tz: str | None
    """The time zone of `cron` and of `Task.schedule`, such as "Europe/Berlin". Default UTC."""
    every: Duration | None
    """A schedule with a fixed interval, in place of `cron`."""
    former_names: Sequence[str]
    """The task's names before a rename.

    Jobs with those names run as this task, and workflows that started them do not diverge.
    """
    shared_with: Sequence[str]
    """Other tasks that deliberately use the same `id`, `unique` or schedule names as this one.

    It may also name other apps that declare this task or its schedule differently.
    """
    strict: bool | None
    """False sends a value that JSON changes, instead of raising. The default is the App's."""
    retired_patches: Sequence[str]
    """The names of patches whose `Job.patched` call and old code path you have removed."""
    retired_calls: Sequence[str]
    """The names of steps, children and waits that were removed. `*` matches any text.

    A replay does not require these calls, and a job whose code still makes one of them is held.
    """
    restart_for_signals: bool
    """Restarts a job, instead of ending it, if it has consumed a signal and more are waiting."""


class StepOptions(TypedDict, total=False):
    """The options of a step. They replace those of the job."""

    attempts: int | None
    """How often the step may fail before it raises StepFailed. 0 means unlimited attempts."""
    backoff: Duration | None
    """The pause before the first retry. It doubles up to `backoff_max`."""
    backoff_max: Duration | None
    """The longest pause between two attempts."""
    timeout: Duration | None
    """How long one attempt of the step may take. It then fails with the type "Timeout".

    A coroutine is cancelled. A plain function runs in a thread of its own, which cannot be killed:
    the function sees `job.cancelled`, and its result is ignored. Inside a Django transaction, the
    function stays on the caller's thread, so the step fails only when the function returns.
    """
    at_most_once: bool
    """Records the step's start first, and never runs its function twice.

    After a failure or an interruption the step raises StepFailed: see its `outcome_unknown`.
    """
    input: object
    """What a replay compares in place of the arguments, such as the item that a closure uses.

    Only plain data and models of up to 64 KiB are compared, and the order within a set is ignored.
    Of a Django model instance, only the primary key is compared.
    """
    compare: bool
    """False lets the arguments differ in a replay, unless they have moved to another call."""
    metered: bool
    """Before the step runs, suspends the job while a rate limit of its key or queue is in debt."""
    numbered: bool
    """Adds "#1", "#2" and so on to the step's name. Calls of one name must not run concurrently.

    If they do, the job is dead. Branches that take turns behind a lock need their own names too,
    although the library cannot detect that mistake.
    """
    encode: Callable[[Any], object]
    """Turns the function's value into plain JSON, for a type that you cannot annotate."""
    decode: Callable[[Any], object]
    """Reverses `encode`. The step always returns what this returns, also in its first run.

    If it raises, the value stays saved, so a fixed decoder does not repeat the step.
    """


class CallOptions(JobOptions, total=False):
    """The options of one publish. They replace those of the task."""

    queue: str
    """The queue that gets the job."""
    delay: Duration | None
    """How long the job waits before it may start."""
    at: datetime | None
    """When the job may start. It needs a time zone."""
    key: str | bytes | None
    """Groups jobs for order, fairness and limits, for example by customer."""
    unique: str | None
    """A unique name, which the broker calls `name`. At most one job with this name is waiting."""
    replace: bool
    """If a job with the same `unique` is waiting, replaces that job instead of keeping it."""
    if_running: Literal["join", "cancel"] | None
    """If an unfinished job has the same `unique`, "join" returns it and "cancel" cancels it."""
    signal: tuple[str, object] | None
    """The name and value of a signal for the job that is started or joined."""
    id: str | None
    """A second publish with this id is not stored, within the queue's `dedup_window_ms`."""
    headers: Mapping[str, str] | None
    """Text headers that are sent with the value."""
    parent_stream: bool
    """Makes a child's `write` go to its parent's stream, instead of its own."""
    compare: bool
    """False lets a child's arguments differ in a replay, unless they have moved to another call."""
    using: str | None
    """The alias of the Django database whose commit `publish_on_commit` waits for."""
    outbox: object
    """A PostgreSQL connection or session. The job goes into the outbox, in that transaction."""


def check_switch(name: str, value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{name} is True or False, not {value!r}")


def with_defaults(options: TaskOptions, defaults: TaskDefaults) -> TaskOptions:
    merged = cast(TaskOptions, {**defaults, **options})
    if "retry_on" in options:
        return merged
    if options.get("at_most_once"):
        merged["retry_on"] = ()
    elif merged.get("at_most_once"):
        merged.setdefault("retry_on", ())
    return merged


def error_classes(
    given: ErrorClasses | None, option: str = "reject_on"
) -> tuple[type[Exception], ...]:
    """Return the value of `reject_on` or `retry_on` as `isinstance` takes it."""
    if given is None:
        return ()
    classes = tuple(given) if isinstance(given, Sequence) else (given,)
    if not all(isinstance(each, type) and issubclass(each, Exception) for each in classes):
        raise TypeError(f"{option} takes subclasses of Exception, such as KeyError, not {given!r}")
    return classes


def _is_list_of_text(value: object) -> bool:
    is_list = isinstance(value, list | tuple | set | frozenset)
    return is_list and all(isinstance(each, str) for each in cast(Sequence[object], value))


def app_names(option: str, given: Sequence[str] | None) -> tuple[str, ...]:
    if given is not None and not (_is_list_of_text(given) and all(given)):
        raise TypeError(f'{option} is a list of the names of apps, as ["shop"], not {given!r}')
    return tuple(given or ())


def check_values(options: Mapping[str, Any], known: frozenset[str]) -> None:
    """Validate options when they are set, so that a bad one does not fail a later publish."""
    if limits := (options.keys() - known) & _LIMITS:
        cure = 'limits belong to a queue, as in app.queue("api", max_rate="5/s", max_running=2)'
        raise TypeError(f"unknown option {min(limits)!r}: {cure}")
    check_options(options, known)
    cost_fields(options)
    for name, value in options.items():
        if name == "queue":
            convert_option(name, segment, value or "")
        elif value is None:
            continue
        elif name == "priority" and value not in get_args(Priority):
            raise ValueError(f"priority is one of {', '.join(get_args(Priority))}, not {value!r}")
        elif name == "attempts" and whole_number(value, 0, ATTEMPTS_MAX) is None:
            raise ValueError(f"attempts is 1 to {ATTEMPTS_MAX}, or 0 for no end, not {value!r}")
        elif name == "timeout_per_step" and not isinstance(value, bool):
            raise TypeError(
                f"timeout_per_step is True or False, not {value!r}: timeout has the time"
            )
        elif name in ("retired_patches", "retired_calls") and not _is_list_of_text(value):
            raise TypeError(f'{name} is a list of names, as ["new-tax"], not {value!r}')
        elif name == "former_names" and not _is_list_of_text(value):
            raise TypeError(f'former_names is a list of names, as ["mail.send"], not {value!r}')
        elif name == "shared_with" and not _is_list_of_text(value):
            raise TypeError(f'shared_with is a list of names, as ["billing"], not {value!r}')
        elif name in _SWITCHES:
            check_switch(name, value)
        elif name in ("encode", "decode") and (iscoroutinefunction(value) or not callable(value)):
            raise TypeError(f"{name} is a plain function of one value, not {value!r}")
        elif name in ("reject_on", "retry_on"):
            error_classes(value, name)
        elif name in ("delay", "backoff"):
            convert_option(name, seconds, value)
        elif name in _POSITIVE_DURATIONS and not convert_option(name, seconds, value):
            raise ValueError(f"{name} must be longer than 0, or None")
