"""Stores the values of a job's status, except for those that a replay only repeats."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from .replay import Replay
from .run import Run, counted


class _Status(NamedTuple):
    data: bytes
    #: What a worker of 0.6.0 would send. Beside those, a lower one would lose later values.
    version: int
    branch: object


class Statuses:
    """Sends the values of each key in the order of their calls."""

    def __init__(self, run: Run, replay: Replay, prepare: Callable[[], Awaitable[None]]) -> None:
        self._run = run
        self._replay = replay
        self._prepare = prepare
        self._stored = {key: status["version"] for key, status in run.job.saved.status.items()}
        self._calls: Counter[str] = Counter()  # outside steps
        self._unsent: dict[str, _Status] = {}
        self._sending: dict[str, object] = {}
        # The last value of each key in the replay. Its branch may have been killed before it.
        self._doubtful: dict[str, _Status] = {}

    def set(self, key: str, data: bytes, is_in_step: bool) -> None:
        self._calls[key] += not is_in_step
        status = _Status(data, 2 * self._calls[key] + is_in_step, self._run.branch())
        self._doubtful.pop(key, None)
        if is_in_step or not self._replay.is_replaying or key not in self._stored:
            self._unsent[key] = status
        elif status.version >= self._stored[key]:
            self._doubtful[key] = status

    def confirm(self) -> None:
        """This branch has got further in an earlier run, so it has only repeated its values."""
        for key, status in list(self._doubtful.items()):
            branch = self._run.branch()
            if status.branch == branch and self._run.branches.is_one_branch(branch):
                self._doubtful.pop(key, None)

    def is_behind(self) -> bool:
        return any(2 * self._calls[key] + 1 < version for key, version in self._stored.items())

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent or self._doubtful)

    async def send(self, is_in_step: bool = False) -> None:
        run = self._run
        if self._replay.is_held_back or run.job.is_trial:
            return
        if not self._replay.is_replaying:
            doubtful, self._doubtful = self._doubtful, {}
            # The stored number may belong to another value: after a missed place, or if a slow
            # branch has repeated an earlier call after its replay. Without the check, branches
            # need not repeat their values in order.
            may_differ = self._replay.has_missed_place or (run.is_checked and run.branches.are_many)
            for key, status in doubtful.items():
                if status.version > self._stored[key] or may_differ:
                    self._unsent.setdefault(key, status)
        for key in list(self._unsent):
            # A running step goes on to its end, even if a failure beside it has ended the run.
            with counted(run.working) if is_in_step else await run.work():
                await self._send(key)

    async def _send(self, key: str) -> None:
        run, mine = self._run, object()
        # An equal version replaces the value, so the requests of a key must not overtake.
        while self._sending.setdefault(key, mine) is not mine:
            await run.pause()
        try:
            if status := self._unsent.get(key):
                await self._prepare()
                version = max(status.version, self._stored.get(key, 0))
                fields = {"action": "status", "name": key, "version": version}
                await run.post("/step", fields, value=status.data)
                # Only now, so that its branch waits for it even if another one sends it.
                if self._unsent.get(key) is status:
                    del self._unsent[key]
        finally:
            del self._sending[key]
