"""An application's tasks, queues and middleware."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, ParamSpec, Protocol, TypeVar, cast, overload

from typing_extensions import Unpack

from ._cluster import Cluster
from ._declared import DeclaredQueue
from ._http import ClientOptions
from ._job import Decline, Job
from ._loop import block_on, wait_for_courier
from ._middleware import Chain, process_span, send_span
from ._recorder import FakeCluster, Recorder
from ._sync import Client
from ._task import AsyncTask, Call, Task, TaskOptions
from ._values import JSON, seconds
from ._worker import Worker, WorkerOptions, task_worker

P = ParamSpec("P")
R = TypeVar("R")
AroundPublish = TypeVar("AroundPublish", bound=Callable[[Call], Iterator[None]])
AroundRun = TypeVar("AroundRun", bound=Callable[[Job], Iterator[None]])


class Route(NamedTuple):
    """How a worker runs the jobs of one task."""

    #: A function or a coroutine function. It returns the result's JSON, or None.
    handler: Callable[[Job], Any]
    #: In seconds.
    timeout: float | None


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> AsyncTask[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


def _default_name(function: Callable[..., object]) -> str:
    name = function.__module__
    if name in ("__main__", "__mp_main__"):
        # A script must publish under the name that a worker gets by importing it.
        main = sys.modules[name]
        name = main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", name)).stem
    return f"{name}.{function.__name__}"


class App:
    """Holds an application's tasks. It takes the arguments of `Client`, and connects at first use.

    `name` marks its schedules, so that `sync` can tell them from those of other applications.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        *,
        name: str | None = None,
        **options: Unpack[ClientOptions],
    ) -> None:
        self.name = name
        self.client = Client(url, **options)
        self.client._async._own.new_queue = lambda queue: self._declared(queue).spec()
        self._tasks: dict[str, Task[..., Any]] = {}
        self._routes: dict[str, Route] = {}  # of the tasks that have a body
        self._settings: dict[str, JSON] = {}
        self._around_publish = Chain(send_span)
        self._around_run = Chain(process_span)

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> AsyncTask[P, R]: ...
    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def task(self, /, name: str | None = None, **options: Unpack[TaskOptions]) -> _Decorator: ...
    def task(self, /, name: Any = None, **options: Unpack[TaskOptions]) -> Any:
        """Make the decorated function a task. Its name is `module.function` unless one is given."""
        if callable(name):
            return self._define(None, options, True, name)
        return partial(self._define, name, options, True)

    def declare(self, name: str, **options: Unpack[TaskOptions]) -> _Decorator:
        """Declare a task that another program runs. The function only gives the signature."""
        if not isinstance(name, str):
            raise TypeError('declare needs the name of the task, as in @app.declare("mail.send")')
        if "timeout" in options:
            raise TypeError(f"task {name}: a timeout belongs to the program that runs the task")
        return cast(_Decorator, partial(self._define, name, options, False))

    def _define(
        self, name: str | None, options: TaskOptions, has_body: bool, function: Callable[..., Any]
    ) -> Task[..., Any]:
        name = _default_name(function) if name is None else name
        kind = AsyncTask if inspect.iscoroutinefunction(function) else Task
        task: Task[..., Any] = kind(self, name, function, options)
        task._has_body = has_body
        # An annotation may name a class further down. A worker checks again when it starts.
        with contextlib.suppress(NameError):
            task._check()
        if other := self._tasks.get(name):
            both = f"{_default_name(other._function)} and {_default_name(function)}"
            raise ValueError(f"two tasks have the name {name}: {both}")
        self._tasks[name] = task
        if has_body:
            timeout = options.get("timeout")
            handler = task._run_async if kind is AsyncTask else task._run
            self._routes[name] = Route(handler, seconds(timeout) if timeout else None)
        return task

    def queue(self, name: str, /, **settings: object) -> None:
        """Declare a queue of tasks, with the settings that `Queue.create` takes."""
        declared = self._settings.setdefault(self.client.queue(name).name, {})
        for setting, value in settings.items():
            if declared.setdefault(setting, value) != value:
                raise ValueError(f"queue {name}: {setting} is declared with two values")

    def around_publish(self, middleware: AroundPublish) -> AroundPublish:
        """Wrap each publish in the decorated function. It gets the `Call`, and yields once."""
        self._around_publish.add(middleware)
        return middleware

    def around_run(self, middleware: AroundRun) -> AroundRun:
        """Wrap each attempt in the decorated function. It gets the `Job`, and yields once."""
        self._around_run.add(middleware)
        return middleware

    def worker(self, *queues: str, **options: Unpack[WorkerOptions]) -> Worker:
        """Make a worker for this process that does not run yet, by default for all queues."""
        self._check()
        if not self._routes:
            raise ValueError("the app has no task to run: import the modules that define them")
        return task_worker(self, list(queues) or self._queues(), options)

    def work(self, *queues: str, **options: Unpack[WorkerOptions]) -> None:
        """Run tasks in this process until SIGTERM or Ctrl-C. Here a timeout can only ask."""
        self.worker(*queues, **options).run()

    def sync(self, prune: bool = False) -> list[str]:
        """Overwrite the declared settings and schedules, and return a line for each change.

        `prune` removes from the app's queues the schedules that it no longer declares.
        """
        if prune and not self.name:
            raise ValueError(
                "to prune, the app needs a name that tells its schedules from those of others:"
                ' App(name="shop"), or in Django MORTARMQ = {"name": "shop"}'
            )
        self._check()
        queues = sorted({task.queue for task in self._tasks.values()}.union(self._settings))
        changes = [line for q in queues for line in block_on(self._declared(q).sync(prune))]
        wait_for_courier()
        return changes

    @contextlib.contextmanager
    def testing(self) -> Iterator[Recorder]:
        """Record the publishes of all threads for the length of a block, without a broker."""
        recorder = Recorder(self)
        client = self.client._async
        before, client._fake = client._fake, cast(Cluster, FakeCluster(recorder))
        try:
            yield recorder
        finally:
            client._fake = before

    def _declared(self, name: str) -> DeclaredQueue:
        queue = DeclaredQueue(self.client._async.queue(name), self.name)
        queue.settings = self._settings.get(name, {})
        for task in list(self._tasks.values()):
            if task.queue == name and (task._declared.get("cron") or task._declared.get("every")):
                queue.add_schedule(task.name, task._declared)
        return queue

    def _check(self) -> None:
        for task in self._tasks.values():
            task._check()

    def _queues(self) -> list[str]:
        """Return the queues of a worker: all but those whose tasks only other programs run."""
        own = {task.queue for task in self._tasks.values() if task._has_body}
        foreign = {task.queue for task in self._tasks.values()} - own
        return sorted(own | (self._settings.keys() - foreign))

    def _timeouts(self) -> dict[str, float]:
        return {name: route.timeout for name, route in self._routes.items() if route.timeout}

    async def _prepare(self, queues: Sequence[str]) -> None:
        """Add the missing settings and schedules for a worker that starts, on the I/O loop."""
        for name in queues:
            await self._declared(name).prepare()

    def _route(self, job: Job) -> Route:
        if route := self._routes.get(job.task):
            return route
        raise Decline(f"unknown task {job.task}" if job.task else "the job has no task")

    def _finish(self, call: Coroutine[Any, Any, R]) -> R:
        """Run a task's coroutine from a thread that has no event loop."""
        return asyncio.run(call)

    async def _in_thread(self, handler: Callable[[Job], R], job: Job) -> R:
        """Run a task's function from the event loop of a test."""
        return await asyncio.to_thread(handler, job)
