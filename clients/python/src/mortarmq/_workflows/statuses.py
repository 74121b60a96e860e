"""Orders the values of a job's status across its runs.

The calls of a key are counted, and the broker keeps the value with the highest count. Branches
replay in any order. So what is newer than a stored value waits until its calls are repeated.
"""

from __future__ import annotations

import json
import time
from collections import Counter

from .._values import JSON
from .branches import BRANCH_SECONDS, Branches
from .run import Run, counted

_THIS_RUN = "~"  # sorts after every time


class Statuses:
    """Tells the calls of `set_status` that a run repeats from the new ones."""

    def __init__(self, run: Run, branches: Branches) -> None:
        self._run = run
        self._branches = branches
        self._calls: Counter[str] = Counter()  # outside steps
        self._stored = dict(run.job.saved.status)
        self._repeated: set[str] = set()  # the keys whose stored value this run has set again
        # When each key was stored whose calls this run has yet to repeat.
        self._behind: dict[str, str] = {
            key: status.get("time", _THIS_RUN)
            for key, status in self._stored.items()
            if status["version"] > 1
        }
        self._held: list[str] = []
        self._deadline = time.monotonic() + BRANCH_SECONDS

    def next_version(self, key: str, data: bytes, is_in_step: bool) -> int | None:
        """Count a call. Return None if it only repeats what an earlier run has done."""
        # A replay skips the calls inside steps, so those lie between the counted ones.
        self._calls[key] += not is_in_step
        version = 2 * self._calls[key] + is_in_step
        stored = self._stored.get(key)
        if not stored or version > stored["version"]:
            return version
        if version + 1 >= stored["version"] and not is_in_step:
            self._behind.pop(key, None)
        if _has_value(stored, data):
            self._repeated.add(key)
        # A retry that never sets the stored value has taken another path, and replaces it.
        is_new = version == stored["version"] and (is_in_step or key not in self._repeated)
        return version if is_new else None

    async def catch_up(self, saved: JSON) -> None:
        """Let the other branches repeat the calls that came before the end of a step or wait."""
        if not self._behind:
            return
        run = self._run
        is_final = saved.get("state") in ("done", "timed_out", "caught")
        ended = str(saved.get("ended", saved.get("time", ""))) if is_final else _THIS_RUN

        def is_early() -> bool:
            return any(stored <= ended for stored in self._behind.copy().values())

        def is_stuck() -> bool:
            if len(run.calls) > len(run.resting) + len(self._held) or ended > min(self._held):
                return False
            return time.monotonic() > self._deadline or not self._branches.any_is_busy()

        if not (is_early() and run.is_awaited()):
            return
        self._held.append(ended)
        try:
            with counted(run.working):
                while is_early() and not await run.stays(is_stuck):
                    await run.until(lambda: not is_early() or is_stuck())
        finally:
            self._held.remove(ended)
        if not is_final:  # the replay is over, even if a deploy has removed some calls
            self._behind.clear()


def _has_value(stored: JSON, data: bytes) -> bool:
    if "preview" in stored:
        return data.startswith(stored["preview"].removesuffix("…").encode())
    return bool(stored.get("value") == json.loads(data))
