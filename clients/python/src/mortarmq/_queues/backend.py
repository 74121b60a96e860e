"""What the library asks of a broker."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeVar

from .._info import JobInfo
from .._loop import Reply
from .._transport.events import EventSource
from .._transport.lineages import Lineages
from .._values import JSON

T = TypeVar("T")


class Backend(Protocol):
    """A cluster, or the fake of `App.testing`. Requests and answers are those of the HTTP API."""

    #: Seconds for which a call is retried.
    timeout: float
    #: A fake has no relay for the outbox, and raises what a worker would only log.
    is_fake: bool
    #: The addresses of its nodes. A fake has none.
    urls: Sequence[str] = ()
    #: What it knows of their lineages. A fake has none.
    lineages: Lineages | None = None
    #: The seconds by which a fake's clock is ahead.
    skipped: float = 0
    #: Takes the option `outbox`, the queue and the job, if a simulation follows transactions.
    fake_outbox: Callable[[object, str, JSON], None] | None = None

    def skipped_for(self, queue: str, id: str) -> float:
        """Return the seconds by which the clock of a job is ahead."""
        return self.skipped

    def publish(self, queue: str, line: JSON, handle: Callable[[JSON], T]) -> T:
        """Store a job, and return what `handle` makes of the answer. It blocks."""

    def submit(self, queue: str, line: JSON, reply: Reply[T], handle: Callable[[JSON], T]) -> None:
        """Like `publish`, but return at once, and send the outcome to `reply`."""

    async def call(
        self,
        queue: str,
        method: str,
        tail: str = "",
        query: JSON | None = None,
        body: JSON | bytes | None = None,
        **options: Any,
    ) -> JSON:
        """Send a request about a queue. `tail` follows the queue's name in the path."""

    async def list_queues(self) -> list[str]:
        """Return the names of the queues that the caller may see. A fake has none."""
        return []

    def has_large_values(self, queue: str) -> bool:
        """Report whether the limits of format version 9 apply. It may block."""
        return True

    def save(self, queue: str, item: bytes, reply: Reply[JSON]) -> None:
        """Save the value of a step. Return at once, and send the outcome to `reply`."""

    def write(self, queue: str, item: bytes, reply: Reply[JSON]) -> None:
        """Like `save`, for the chunks of a stream."""

    async def follow(self, queue: str, tail: str, cursor: str) -> EventSource | None:
        """Try to open the live events of a stream. It is for the I/O loop."""

    def current_url(self) -> str:
        """Return the address of the node that has last served."""

    async def wait(self, queue: str, id: str, timeout: float | None) -> JobInfo:
        """Wait until a job has ended. It is for the I/O loop."""

    async def close(self) -> None:
        """Wait for the publishes under way, and close the connections."""
