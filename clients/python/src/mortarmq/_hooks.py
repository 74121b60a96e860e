"""The tasks that the broker starts when a job is dead or cancelled."""

from __future__ import annotations

from typing import Any, Protocol
from urllib.parse import quote

HOOKS = ("on_dead", "on_cancel")


class Ended:
    """The argument of a hook: the job that has ended. A test may make one itself.

    If the worker could not read `error` and `steps`, they raise the reason.
    """

    def __init__(
        self,
        *,
        job: str = "",
        queue: str = "",
        task: str = "",
        state: str = "dead",
        reason: str = "",
        arguments: dict[str, Any] | None = None,
        error: str | Exception | None = None,
        steps: dict[str, Any] | Exception | None = None,
    ) -> None:
        self.job = job
        """Its id."""
        self.queue = queue
        self.task = task
        self.state = state
        """"dead" or "cancelled"."""
        self.reason = reason
        """As in a lookup, such as "rejected"."""
        self.arguments = arguments or {}
        """By name, as its function got them.

        They are plain JSON if this app cannot convert them.
        """
        self._error = error
        self._steps = steps or {}

    @property
    def error(self) -> str | None:
        """The error of its last attempt, if any."""
        if isinstance(self._error, Exception):
            raise self._error
        return self._error

    @property
    def steps(self) -> dict[str, Any]:
        """The values of the steps that have succeeded, as plain JSON, by name."""
        if isinstance(self._steps, Exception):
            raise self._steps
        return self._steps

    def __repr__(self) -> str:
        return f"<Ended {self.job} of task {self.task}, {self.state}>"


class Hook(Protocol):
    """A task that takes an `Ended`."""

    def __call__(self, ended: Ended, /) -> object: ...
    def _hook_text(self) -> str: ...


def hook_text(hook: Hook | str) -> str:
    """Return a task, or the name of one in the job's own queue, as the broker takes it."""
    if isinstance(hook, str):
        return quote(hook, safe="")
    if not hasattr(hook, "_hook_text"):
        raise TypeError(f"a hook is a task or the name of one, not {hook!r}: add @app.task to it")
    return hook._hook_text()  # noqa: SLF001
