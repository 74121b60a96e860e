"""Publishes that wait for room in a limit of the broker, while others overtake them.

The broker refuses such a job at once, with one of the reasons below. One up to 0.5.0
gives no reason, and holds the whole batch instead.
"""

from __future__ import annotations

import json
import time
from base64 import b64decode
from dataclasses import dataclass, field
from datetime import datetime
from typing import Generic, TypeVar

from .._errors import ConflictError, MortarMQError, UnavailableError, reason_of

_DELAY_REASONS = ("delayed_room", "delayed_key_room")
_REASONS = (*_DELAY_REASONS, "id_room", "name_room", "cancel_room")
_WAIT_SECONDS = 15  # as long as the broker would hold it
_PAUSE_SECONDS = 0.25
# A try that the timeout cuts off would turn a refusal into an unknown outcome.
_LAST_TRY_SECONDS = 1


@dataclass(slots=True, eq=False)
class Line:
    """A job of a batch."""

    line: bytes
    number: int  # in the order of the calls
    uses_quota: bool
    waits_until: float = field(default=0, kw_only=True)
    marks: dict[str, str] | None = field(default=None, kw_only=True)


L = TypeVar("L", bound=Line)


def _marks(job: Line) -> dict[str, str]:
    """Return the properties by which a job keeps its order with those that share one."""
    if job.marks is None:
        item = json.loads(job.line)
        key = item.get("key", "")
        is_ahead = "at" in item and datetime.fromisoformat(item["at"]).timestamp() > time.time()
        marks = {
            "key": b64decode(key) if "key_encoding" in item else key.encode(),
            "name": item.get("name"),
            "id": item.get("id"),
            "delayed": is_ahead or item.get("delay_ms", "0ms") != "0ms",
        }
        job.marks = {kind: repr(value) for kind, value in marks.items() if value}
    return job.marks


def lacks_room(error: MortarMQError) -> bool:
    return reason_of(error) in _REASONS


class WaitingRoom(Generic[L]):
    """Holds the refused jobs of a queue between their tries, and those that must stay behind."""

    def __init__(self, timeout: float) -> None:
        self.jobs: set[L] = set()
        self._is_hasty = timeout <= _WAIT_SECONDS
        self._refusals: dict[tuple[str, str], MortarMQError] = {}  # by mark
        self._retry_at = 0.0

    def refusal_ahead(self, job: L) -> MortarMQError | None:
        """Return the refusal of a waiting job that this one must not overtake."""
        if self._refusals:
            for mark in _marks(job).items():
                if mark in self._refusals:
                    return self._refusals[mark]
        return None

    def add(self, job: L, refusal: MortarMQError, deadline: float) -> MortarMQError:
        """Keep a job unless its wait is over. Return its error for that case."""
        now = time.monotonic()
        job.waits_until = job.waits_until or min(now + _WAIT_SECONDS, deadline - _LAST_TRY_SECONDS)
        # A job that needs no room goes on when those ahead of it have ended.
        if now < job.waits_until or not job.uses_quota:
            self._keep(job, refusal)
        if self._is_hasty:  # the full wait might have found room
            return UnavailableError(refusal.message, "BACKPRESSURE", 503)
        return ConflictError(refusal.message, refusal.code)

    def _keep(self, job: L, refusal: MortarMQError) -> None:
        if not self.jobs:
            self._retry_at = time.monotonic() + _PAUSE_SECONDS
        self.jobs.add(job)
        marks = dict(_marks(job))
        if reason_of(refusal) not in _DELAY_REASONS:
            marks.pop("delayed", None)
        elif reason_of(refusal) == "delayed_room" and "delayed" in marks:
            marks.pop("key", None)  # later jobs of its key overtake a delayed one anyway
        self._refusals.update(dict.fromkeys(marks.items(), refusal))

    def seconds_left(self) -> float:
        return self._retry_at - time.monotonic()

    def take_due(self) -> list[L]:
        """Return all jobs, in their order, if it is time for their next try."""
        if not self.jobs or self.seconds_left() > 0:
            return []
        jobs = sorted(self.jobs, key=lambda job: job.number)
        self.jobs.clear()
        self._refusals.clear()
        return jobs
