"""A task: its options, how a call of it becomes a job, and the handles of such jobs."""

from __future__ import annotations

import contextlib
import contextvars
import copy
import functools
import inspect
from collections.abc import Callable, Coroutine, Generator, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, cast, get_args

from typing_extensions import Self, Unpack

from ._async import AsyncJobHandle
from ._errors import NotFoundError
from ._http import segment
from ._job import Ending, Job
from ._loop import block_on
from ._outbox import Database, Row, make_row
from ._runner import drop_result
from ._sync import JobHandle
from ._values import (
    JSON,
    Duration,
    JobOptions,
    Priority,
    PublishOptions,
    Value,
    check_options,
    publish_line,
    seconds,
)

if TYPE_CHECKING:
    from ._app import App
    from ._signature import Signature

P = ParamSpec("P")
R = TypeVar("R")

_NAME_BYTES_MAX = 255
_ATTEMPTS_MAX = 1000


class TaskOptions(JobOptions, total=False):
    """The options of a task."""

    #: The default is "default".
    queue: str
    #: How long one attempt may run.
    timeout: Duration | None
    cron: str | None
    tz: str | None
    every: Duration | None


class CallOptions(JobOptions, total=False):
    """The options of one publish. They replace those of the task."""

    queue: str
    delay: Duration | None
    at: datetime | None
    key: str | bytes | None
    #: The broker's `name`: of the jobs with one such text, only one waits.
    unique: str | None
    replace: bool
    id: str | None
    headers: Mapping[str, str] | None
    #: The alias of the Django database whose commit `publish_on_commit` waits for.
    using: str | None
    #: A connection or session of PostgreSQL, in whose transaction the job is inserted.
    outbox: object


def check_values(options: Mapping[str, Any], known: frozenset[str]) -> None:
    """Refuse bad options where they are written, and not at some later publish."""
    check_options(options, known)
    for name, value in options.items():
        if name == "queue":
            segment(value or "")
        elif value is None:
            continue
        elif name == "priority" and value not in get_args(Priority):
            raise ValueError(f"priority is one of {', '.join(get_args(Priority))}, not {value!r}")
        elif name == "attempts" and not (type(value) is int and 0 <= value <= _ATTEMPTS_MAX):
            raise ValueError(f"attempts is 1 to {_ATTEMPTS_MAX}, or 0 for no end, not {value!r}")
        elif name in ("delay", "backoff"):
            seconds(value)
        elif name in ("timeout", "every", "expires", "backoff_max") and not seconds(value):
            raise ValueError(f"{name} must be longer than 0, or None")


@dataclass
class Call:
    """A call of a task on its way to the broker. Middleware may change headers and options."""

    task: str
    queue: str
    #: The arguments by name, as the text of a JSON object.
    value: str
    headers: dict[str, str]
    options: CallOptions
    #: The job's id, once it is published.
    id: str = ""

    def _database(self) -> Database | None:
        given = self.options.get("outbox")
        return None if given is None else Database(given)

    def _line(self) -> JSON:
        """Describe the job as an item of a batch."""
        if self.options.get("replace") and not self.options.get("unique"):
            raise ValueError("replace needs unique, which says what job to replace")
        options = {n: v for n, v in self.options.items() if n in PublishOptions.__optional_keys__}
        options["task"] = self.task
        options["name"] = self.options.get("unique")
        options["headers"] = {"content-type": "application/json", **self.headers}
        return publish_line(self.value, cast(PublishOptions, options))


class Arguments:
    """The arguments of one child of `Job.map`. Get them from `Task.arguments`."""

    def __init__(self, value: str) -> None:
        self._value = value


class Task(Generic[P, R]):
    """A function that a worker runs. Make one with `App.task`. Calling it runs it in place."""

    def __init__(
        self, app: App, name: str, function: Callable[P, Any], options: TaskOptions
    ) -> None:
        check_values(options, TaskOptions.__optional_keys__)
        if not (name.isprintable() and 0 < len(name.encode()) <= _NAME_BYTES_MAX):
            raise ValueError(f"a task's name is 1 to {_NAME_BYTES_MAX} bytes of text: {name!r}")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"task {name}: a generator cannot be a task")
        functools.update_wrapper(self, function, updated=())
        self.name = name
        self._app = app
        self._function: Callable[..., Any] = function
        self._declared = options
        self._has_body = True
        inherited = {n: v for n, v in options.items() if n in CallOptions.__optional_keys__}
        self._options = cast(CallOptions, inherited)
        # The copies that `options` makes share it.
        self._signature = functools.cache(self._read_signature)

    def _read_signature(self) -> Signature:
        from ._signature import Signature

        return Signature(self.name, self._function)

    def _check(self) -> None:
        """Raise what would otherwise fail each job."""
        cron, every = self._declared.get("cron"), self._declared.get("every")
        # `cron=None` switches a schedule off, whatever its zone.
        stray_zone = self._declared.get("tz") and (every or "cron" not in self._declared)
        if (cron and every) or stray_zone:
            raise ValueError(f"task {self.name}: a schedule has either cron and tz, or every")
        signature = self._signature()
        if cron or every:
            try:
                signature.load({})
            except TypeError as error:
                raise TypeError(f"{error}: a schedule gives none, so it needs a default") from None

    @property
    def queue(self) -> str:
        return self._options.get("queue", "default")

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        if not self._has_body:
            raise TypeError(f"task {self.name} is only declared here: publish it")
        return cast(R, self._function(*args, **kwargs))

    def options(self, **options: Unpack[CallOptions]) -> Self:
        """Return a copy that publishes with these options."""
        check_values(options, CallOptions.__optional_keys__)
        task = copy.copy(self)
        task._options = self._options | options
        return task

    def arguments(self, /, *args: P.args, **kwargs: P.kwargs) -> Arguments:
        """Return an item for `Job.map` that has several arguments."""
        return Arguments(self._signature().dump(args, kwargs))

    def publish(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]:
        """Publish a call, and return once it is durable. A wrong argument is a TypeError."""
        return self._send(self._signature().dump(args, kwargs))

    async def apublish(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTaskHandle[R]:
        """Like `publish`, for asyncio."""
        with self._publishing(self._signature().dump(args, kwargs)) as call:
            database = call._database()
            if database and not self._app.client._async._fake:
                await database.ainsert(self._row(call))
            else:
                job = await self._app.client._async.queue(call.queue)._send(call._line())
                call.id = job.id
        return AsyncTaskHandle(self._job_in_outbox() if database else job, self)

    def publish_on_commit(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Check the arguments now, and publish when Django's transaction has committed."""
        from django.db import transaction

        value = self._signature().dump(args, kwargs)
        if self._options.get("outbox") is not None:  # a later insert would miss the transaction
            self._send(value)
            return
        # Middleware must see the caller's span or tenant, which may be gone at the commit.
        context = contextvars.copy_context()
        transaction.on_commit(lambda: context.run(self._send, value), self._options.get("using"))

    def _send(self, value: str) -> TaskHandle[R]:
        with self._publishing(value) as call:
            database = call._database()
            if database and not self._app.client._async._fake:
                database.insert(self._row(call))
            else:
                job = self._app.client.queue(call.queue)._send(call._line())
                call.id = job.id
        return TaskHandle(self._job_in_outbox() if database else job._async, self)

    def _row(self, call: Call) -> Row:
        return make_row(call.queue, call._line(), self._app._declared(call.queue).spec())

    def _job_in_outbox(self) -> AsyncJobHandle:
        job = self.ajob("")
        job._is_in_outbox = True
        return job

    @contextlib.contextmanager
    def _publishing(self, value: str) -> Iterator[Call]:
        options = self._options.copy()
        queue = options.pop("queue", "default")
        call = Call(self.name, queue, value, dict(options.pop("headers", None) or ()), options)
        with self._app._around_publish.enter(call):
            yield call
            return
        raise RuntimeError(f"a publish of {self.name} has failed, and middleware hid the error")

    def job(self, id: str) -> TaskHandle[R]:
        """Refer to a job of this task by its id."""
        return TaskHandle(self.ajob(id), self)

    def ajob(self, id: str) -> AsyncTaskHandle[R]:
        """Like `job`, with methods that are awaited."""
        return AsyncTaskHandle(self._app.client._async.queue(self.queue).job(id), self)

    def _run(self, job: Job) -> bytes | None:
        signature = self._signature()
        given = signature.parse(job.bytes)
        result = None  # if middleware swallows an error
        with self._app._around_run.enter(job), Ending(job):
            result = self._function(**signature.load(given))
            if inspect.iscoroutine(result):  # a plain decorator hides a coroutine function
                result = self._app._finish(result)
        return self._dump_result(job, result)

    async def _run_async(self, job: Job) -> bytes | None:
        signature = self._signature()
        given = signature.parse(job.bytes)
        result = None
        with self._app._around_run.enter(job):
            async with Ending(job):
                result = await self._function(**signature.load(given))
        return self._dump_result(job, result)

    def _dump_result(self, job: Job, result: object) -> bytes | None:
        if result is None or job.suspended:
            return None
        try:
            return self._signature().result.dump(result)
        except TypeError as error:
            if self._app.client._async._fake:
                raise
            drop_result(job, error)
            return None

    def _load_result(self, id: str, result: Value) -> R:
        try:
            return cast(R, self._signature().result.load(result.bytes or b"null"))
        except TypeError:
            if result.bytes:
                raise
            text = f"job {id} is done without a result: it was None, was dropped, or has expired"
            raise NotFoundError(text) from None

    def __repr__(self) -> str:
        return f"<Task {self.name}>"


class AsyncTask(Task[P, R]):
    """A task whose function is a coroutine function."""

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]: ...  # type: ignore[override]


class TaskHandle(JobHandle, Generic[R]):
    """Refers to a job of a task."""

    def __init__(self, job: AsyncJobHandle, task: Task[..., R]) -> None:
        super().__init__(job)
        self._task = task

    def result(self, timeout: float | None = None) -> R:  # type: ignore[override]
        """Wait for what the function returns. Raise JobFailedError unless the job is done."""
        value = block_on(AsyncJobHandle.result(self._async, timeout))
        return self._task._load_result(self.id, value)


class AsyncTaskHandle(AsyncJobHandle, Generic[R]):
    """Refers to a job of a task. `await job` is short for `await job.result()`."""

    def __init__(self, job: AsyncJobHandle, task: Task[..., R]) -> None:
        super().__init__(job._queue, job.id, job.deduplicated)
        self._is_in_outbox = job._is_in_outbox
        self._task = task

    async def result(self, timeout: float | None = None) -> R:  # type: ignore[override]
        """Wait for what the function returns. Raise JobFailedError unless the job is done."""
        return self._task._load_result(self.id, await super().result(timeout))

    def __await__(self) -> Generator[Any, None, R]:  # type: ignore[override]
        return self.result().__await__()
