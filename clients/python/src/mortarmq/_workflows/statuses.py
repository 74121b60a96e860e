"""Stores the values of a job's status, except for those that a replay only repeats.

The place tells which those are, unless asyncio tasks replay in the order of the code. Then the
calls of a key are counted, and what is newer than a stored value waits until they are repeated.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from .._values import JSON
from .branches import BRANCH_SECONDS
from .replay import Replay
from .run import Run, counted

_THIS_RUN = "~"  # sorts after every time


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
        self._stored: dict[str, int] = {
            key: status["version"] for key, status in run.job.saved.status.items()
        }
        self._calls: Counter[str] = Counter()  # outside steps
        self._unsent: dict[str, _Status] = {}
        self._sending: dict[str, object] = {}
        # The last value of each key in the replay. Its branch may have been killed before it.
        self._doubtful: dict[str, _Status] = {}
        # The last value of each key that is a repeat by its count, but has come after the place.
        self._skipped: dict[str, _Status] = {}
        # The values that an unchecked replay has changed, such as the number of the attempt.
        self._changed: dict[str, _Status] = {}
        self._repeated: set[str] = set()  # the keys whose stored value this run has set again
        self._repeated_in_pool: set[str] = set()  # by another thread than the handler's
        self._replaced: set[str] = set()  # those that it has sent
        self._held: list[str] = []  # when each step or wait has ended that is held back
        self._latest_end = ""  # among those that have gone on
        self._deadline = time.monotonic() + BRANCH_SECONDS

    def set(self, key: str, data: bytes, is_in_step: bool) -> None:
        self._calls[key] += not is_in_step
        status = _Status(data, 2 * self._calls[key] + is_in_step, self._run.branch())
        self._doubtful.pop(key, None)
        self._skipped.pop(key, None)
        self._changed.pop(key, None)
        if is_in_step or key not in self._stored or key in self._replaced:
            self._unsent[key] = status
            return
        run = self._run
        is_stored = _has_value(run.job.saved.status[key], data)
        if is_stored:
            self._repeated.add(key)
        has_branches = run.branches.are_many or status.branch != run.branches.root
        if has_branches and not run.is_checked and run.is_awaited():
            self._set_by_count(key, status, is_stored)
        elif not run.is_checked and self._note_repeat(key, status, is_stored):
            return
        elif not self._replay.is_replaying:
            self._unsent[key] = status
        elif not (run.is_checked or is_stored) and self._replaces_stored(key, status):
            self._changed[key] = status
        elif status.version >= self._stored[key]:
            self._doubtful[key] = status

    def _replaces_stored(self, key: str, status: _Status) -> bool:
        """Report whether this is the call that stored the value, or a later one."""
        stored = self._stored[key]
        # No call of a replay stands for a value from a step (odd), or from forgotten steps (0).
        if stored % 2 or not stored:
            return False
        return status.version > stored or (status.version == stored and key not in self._repeated)

    def _note_repeat(self, key: str, status: _Status, is_stored: bool) -> bool:
        """Report whether a thread only repeats a call, though another may have passed the place."""
        stored = self._stored[key]
        if status.version > stored or key in self._unsent:
            return False
        if status.branch == self._run.branches.root:
            return is_stored or key in self._repeated_in_pool
        if is_stored:
            self._repeated_in_pool.add(key)
        return status.version < stored or key in self._repeated

    def _set_by_count(self, key: str, status: _Status, is_stored: bool) -> None:
        stored = self._stored[key]
        # A retry that never sets the stored value has taken another path, and replaces it.
        if status.version > stored or (status.version == stored and key not in self._repeated):
            self._unsent[key] = status
            return
        # After a retry or a deploy with fewer calls, the count stays too low for a new value.
        # Beside another branch, the latest end may be that branch's, and prove nothing.
        is_later = not self._run.calls and self._time_of(key) < self._latest_end
        may_be_new = self._lacks_calls(key) or is_later
        if may_be_new and not is_stored and not self._replay.is_replaying:
            self._skipped[key] = status

    async def catch_up(self, saved: JSON) -> None:
        """Let the other branches repeat the calls that came before the end of a step or wait."""
        if self._run.is_checked or not self._run.is_awaited():
            return
        is_final = saved.get("state") in ("done", "timed_out", "caught")
        ended = str(saved.get("ended", saved.get("time", ""))) if is_final else _THIS_RUN
        await self._hold(ended)
        self._latest_end = max(self._latest_end, ended)

    async def _hold(self, ended: str) -> None:
        run = self._run

        def is_early() -> bool:
            if self._latest_end == _THIS_RUN:  # even if a deploy has removed some calls
                return False
            return any(self._lacks_calls(k) and self._time_of(k) <= ended for k in self._stored)

        def is_stuck() -> bool:
            if len(run.calls) > len(run.resting) + len(self._held) or ended > min(self._held):
                return False
            return time.monotonic() > self._deadline or not run.branches.any_task_is_busy()

        if not is_early():
            return
        self._held.append(ended)
        try:
            with counted(run.working):
                while is_early() and not await run.stays(is_stuck):
                    await run.until(lambda: not is_early() or is_stuck())
        finally:
            self._held.remove(ended)

    def confirm(self) -> None:
        """This branch has got further in an earlier run, so it has only repeated its values."""
        for statuses in self._doubtful, self._skipped:
            for key, status in list(statuses.items()):
                branch = self._run.branch()
                if status.branch == branch and self._run.branches.is_one_branch(branch):
                    statuses.pop(key, None)

    def is_behind(self) -> bool:
        return any(map(self._lacks_calls, self._stored))

    def _lacks_calls(self, key: str) -> bool:
        return 2 * self._calls[key] + 1 < self._stored[key]

    def _time_of(self, key: str) -> str:
        return str(self._run.job.saved.status[key].get("time", _THIS_RUN))

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent or self._doubtful or self._skipped or self._changed)

    async def send_changed(self) -> None:
        """Send the changed values, once no later call of the replay can supersede them."""
        changed, self._changed = self._changed, {}
        if changed:
            self._unsent.update(changed)
            await self.send()

    def is_unsent(self, key: str) -> bool:
        return key in self._unsent

    async def send_all(self) -> None:
        """Also send the skipped values, once the other branches have had time to replace them."""
        if self._skipped and self._run.is_awaited():
            await self._hold(_THIS_RUN)
        skipped, self._skipped = self._skipped, {}
        self._unsent.update(skipped)
        await self.send_changed()
        await self.send()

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
                self._replaced.add(key)
                await self._prepare()
                version = max(status.version, self._stored.get(key, 0))
                fields = {"action": "status", "name": key, "version": version}
                await run.post("/step", fields, value=status.data)
                # Only now, so that its branch waits for it even if another one sends it.
                if self._unsent.get(key) is status:
                    del self._unsent[key]
        finally:
            del self._sending[key]


def _has_value(stored: JSON, data: bytes) -> bool:
    if "preview" in stored:
        return data.startswith(stored["preview"].removesuffix("…").encode())
    return bool(stored.get("value") == json.loads(data))
