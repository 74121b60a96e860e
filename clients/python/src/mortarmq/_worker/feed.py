"""Where a worker gets jobs: a queue, or the group of a subscriber."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from .._tasks.subscription import Batching
from .._values import JSON


class SubscriberGroup(Protocol):
    """It must exist as it is declared, so no receive may create it."""

    topic: str
    #: The most calls that one worker may run concurrently, if the subscriber limits them.
    concurrency: int | None
    batch: Batching | None
    #: The last `prepare` has succeeded.
    is_ready: bool

    async def prepare(self) -> bool:
        """Add what is missing, and report whether the worker may receive."""

    async def check_owner(self) -> None:
        """Warn if the subscriber belongs to another app."""


@dataclass(frozen=True)
class Feed:
    """A topic, and the group in which a worker reads it. None is the default group."""

    topic: str
    group: str | None = None
    #: With "key", a receive asks for an ordered group.
    order: str | None = None
    subscriber: SubscriberGroup | None = None
    #: The most slots that it may take. A joint receive has one `max` for all its queues, so a
    #: feed with a limit has a receiver of its own.
    limit: int | None = None

    def entry(self) -> JSON:
        """Name it in a joint receive."""
        return {"topic": self.topic, "group": self.group} if self.group else {"topic": self.topic}

    def marks(self) -> JSON:
        """Return the fields that tell a handler where its job has come from."""
        if not self.subscriber:
            return self.entry()
        # The group decides what runs, whatever task the publisher has named.
        marks = self.entry() | {"task": self.group, "subscriber": self.group}
        # A job that is held ahead takes the next free slot, which would break the limit.
        return marks | {"may_wait": False} if self.limit else marks
