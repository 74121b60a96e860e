"""Batches of publishes.

A queue has one batch under way. What is published meanwhile forms the next
one. So a lone publish waits for no timer, and publishes keep their order.
"""

from __future__ import annotations

import asyncio
import atexit
import itertools
import os
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ._errors import ConflictError, UnavailableError, error_of
from ._host import PerProcess, at_exit
from ._http import back_off, in_halves
from ._loop import Mailbox, Reply, block_on, io_loop, is_running, kept, send_all, wait_for_courier
from ._values import JSON, to_json

_BATCH_JOBS_MAX = 1000
_BATCH_BYTES_MAX = 1 << 20
# The broker keeps a retry_id for 2 minutes. Longer retries need a real id.
_RETRY_ID_SECONDS = 90
# A job that a quota refuses fails the rest of its batch, so plain jobs travel apart.
_QUOTA_FIELDS = frozenset(("delay_ms", "at", "name", "id"))


@dataclass(slots=True)
class _Publish:
    line: bytes
    reply: Reply[Any]
    handle: Callable[[JSON], object]  # makes the reply of the answer
    began: float
    uses_quota: bool
    unknown: bool = False  # an earlier try may have stored it


class Publisher:
    """Publishes to one queue. `add` is for any thread; all else runs on the I/O loop."""

    def __init__(self, post: Callable[..., Awaitable[JSON]], timeout: float) -> None:
        self.outbox = _outboxes.get()
        self._post = post
        self._timeout = timeout
        self._id_field = "retry_id" if timeout <= _RETRY_ID_SECONDS else "id"
        self._id_prefix = os.urandom(12).hex()
        self._numbers = itertools.count()
        self._mailbox = Mailbox(io_loop(), self._take)
        self._waiting: deque[_Publish] = deque()
        self._batch: list[_Publish] = []  # under way
        self._task: asyncio.Task[None] | None = None
        self._served = 0.0  # when the broker last stored a job

    def add(self, line: JSON, reply: Reply[Any], handle: Callable[[JSON], object]) -> None:
        if "id" not in line:
            line[self._id_field] = f"{self._id_prefix}{next(self._numbers):x}"
        try:
            data = to_json(line).encode()
        except Exception:
            reply.send(None)  # gevent expects an answer to each
            raise
        uses_quota = not _QUOTA_FIELDS.isdisjoint(line)
        self._mailbox.put(_Publish(data, reply, handle, time.monotonic(), uses_quota))

    async def flush(self) -> None:
        """Wait for all publishes but those that were cancelled, as by Ctrl-C."""
        while self._task and not all(
            publish.reply.abandoned for publish in itertools.chain(self._batch, self._waiting)
        ):
            await asyncio.wait([self._task], timeout=0.1)

    def _take(self, publish: _Publish) -> None:
        self._waiting.append(publish)
        if self._task is None:
            self.outbox.busy.add(self)
            # Not `spawn`: its callback would compete for the GIL with the answered caller.
            self._task = asyncio.create_task(self._run())
            kept.add(self._task)

    def _deadline(self, publish: _Publish) -> float:
        # Waiting behind a flood that the broker is storing is no failure.
        began = publish.began if publish.unknown else max(publish.began, self._served)
        return began + self._timeout

    async def _run(self) -> None:
        failures = 0
        while self._waiting:
            self._batch = self._next_batch()
            again = await self._send(self._batch)
            self._waiting.extendleft(reversed(again))
            failures = failures + 1 if again else 0
            if again:
                await back_off(failures, self._deadline(again[0]))
        kept.discard(self._task)
        self._task, self._batch = None, []
        self.outbox.busy.discard(self)

    def _next_batch(self) -> list[_Publish]:
        batch: list[_Publish] = []
        size = 0
        while self._waiting and len(batch) < _BATCH_JOBS_MAX:
            size += len(self._waiting[0].line) + 1
            if batch and size > _BATCH_BYTES_MAX:
                break
            publish = self._waiting.popleft()
            if publish.reply.abandoned:
                publish.reply.send(None)
            else:
                batch.append(publish)
        return batch

    async def _post_batch(self, batch: list[_Publish]) -> list[JSON | Exception]:
        body = b"\n".join(publish.line for publish in batch)
        left = self._deadline(batch[0]) - time.monotonic()
        answer = await self._post(
            "/batch", body=body, timeout=left, items=[len(batch)], create=True
        )
        if answer["failed"] < len(batch):
            self._served = time.monotonic()
        return [error_of(item["error"]) if "error" in item else item for item in answer["items"]]

    async def _send(self, batch: list[_Publish]) -> list[_Publish]:
        """Send a batch, and return the publishes that are to be sent again."""
        if not batch:
            return []
        outcomes: Sequence[JSON | Exception]
        try:
            outcomes = await in_halves(batch, self._post_batch)
        except Exception as error:
            outcomes = [error] * len(batch)

        again = []
        ended = []
        behind_quota = False
        for publish, outcome in zip(batch, outcomes, strict=True):
            # A job that a quota refuses fails those behind it, also if they need none.
            if isinstance(outcome, ConflictError) and outcome.code == "QUOTA_EXCEEDED":
                behind_quota |= publish.uses_quota
                if behind_quota and not publish.uses_quota:
                    again.append(publish)
                    continue
            if isinstance(outcome, UnavailableError):
                if outcome.outcome_unknown and not publish.unknown:
                    publish.unknown, publish.began = True, max(publish.began, self._served)
                if time.monotonic() < self._deadline(publish):
                    again.append(publish)
                    continue
                outcome.outcome_unknown |= publish.unknown
            result = outcome if isinstance(outcome, Exception) else publish.handle(outcome)
            ended.append((publish.reply, result))
        send_all(ended)
        return again


class Outbox:
    """The publishes under way in one process, which a normal exit waits for."""

    def __init__(self) -> None:
        self.busy: set[Publisher] = set()
        self.exiting = False
        at_exit(_flush_at_exit)

    def flush(self) -> None:
        async def flush() -> None:
            for publisher in list(self.busy):
                await publisher.flush()

        if is_running():
            block_on(flush())
            wait_for_courier()


_outboxes = PerProcess(Outbox)


@atexit.register  # also here, in case the first publish comes from another such function
def _flush_at_exit() -> None:
    outbox = _outboxes.get()
    outbox.exiting = True
    outbox.flush()
