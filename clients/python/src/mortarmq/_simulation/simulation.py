"""What a scenario can do."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeVar, cast

from .._durations import Duration, seconds
from .._registry import Registry
from .._tasks.task import Task, sender_of
from .._testing.job import RecordedJob
from .scheduler import Scheduler
from .service import wrap_service

T = TypeVar("T")


class _App(Protocol):
    _registry: Registry


class Simulation:
    """One run of a scenario. `App.simulate` makes a new one for each plan."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    @property
    def jobs(self) -> list[RecordedJob]:
        """All jobs in the order of their publishes, including children and hooks."""
        return list(self._scheduler.broker.jobs)

    def service(
        self,
        target: T,
        name: str | None = None,
        *,
        may_stay_down: bool | Sequence[str] = False,
        error: Callable[[str], Exception] = ConnectionError,
    ) -> T:
        """Wrap a fake, so that a job's calls of it can fail before or after their effect.

        Args:
            target: A function, or an object whose public methods are the calls.
            name: Its name in plans. The default is that of the function or the class.
            may_stay_down: True, or the names of the methods that may also fail permanently.
            error: Makes the exception of a failed call from a message.
        """
        return cast(T, wrap_service(self._scheduler, target, name, may_stay_down, error))

    def eventually(self, name: str, action: Callable[[], object]) -> None:
        """Add an event that happens once: at any point, and at the latest when no job can run.

        Args:
            name: Its name in plans.
            action: Does what the outside world would, such as sending a signal.
        """
        self._scheduler.events.add(name, action, is_certain=True)

    def maybe(self, name: str, action: Callable[[], object]) -> None:
        """Add an event that happens once at any point, or not at all.

        Args:
            name: Its name in plans.
            action: Does what the outside world would, such as cancelling a job.
        """
        self._scheduler.events.add(name, action, is_certain=False)

    def deploy(self, app: _App) -> None:
        """Add the event "deploy", after which jobs run under new code.

        Args:
            app: An `App` with the new versions of the tasks, under the same names.
        """
        registry = app._registry  # noqa: SLF001
        self._scheduler.connect(registry)
        self.eventually("deploy", lambda: self._scheduler.broker.deploy(registry))

    def fire(self, task: Task[..., Any]) -> None:
        """Publish a job as a task's schedule would. Schedules do not fire by themselves.

        Args:
            task: A task with `cron` or `every`.
        """
        declared = sender_of(task).task.declared
        if not (declared.get("cron") or declared.get("every")):
            raise ValueError(f"task {task.name} has no schedule: publish it instead")
        task.options(unique=f"schedule {task.name}").publish()

    def happened(self, name: str) -> bool:
        """Report whether an event has happened, and did not come too late for its job.

        Args:
            name: The name of the event.
        """
        return self._scheduler.events.has_happened(name)

    def run(self, *, may_wait: bool = False, until: Duration | None = None) -> None:
        """Run jobs, events and timers until nothing more can happen.

        It fails if a job has diverged or does not end. A dead job is not a failure by itself.

        Args:
            may_wait: Allows jobs to be left waiting, for example for a signal.
            until: Stops after this much virtual time, and implies `may_wait`.
        """
        __tracebackhide__ = True
        self._scheduler.run(None if until is None else seconds(until))
        self._scheduler.check_ends(may_wait or until is not None)
