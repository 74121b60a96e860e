"""Batches of publishes.

A queue has one batch under way. What is published meanwhile forms the next
one. So a lone publish waits for no timer, and publishes keep their order.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import itertools
import os
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeAlias

from ._errors import ConflictError, InvalidError, UnavailableError, error_of
from ._http import back_off
from ._loop import Mailbox, block_on, io_loop, is_current, is_running, spawn
from ._values import JSON, to_json

_BATCH_JOBS_MAX = 1000
_BATCH_BYTES_MAX = 1 << 20
# The broker keeps a retry_id for 2 minutes. Longer retries need a real id.
_RETRY_ID_SECONDS = 90
# A job that a quota refuses fails the rest of its batch, so plain jobs travel apart.
_QUOTA_FIELDS = frozenset(("delay_ms", "at", "name", "id"))

_Future: TypeAlias = "asyncio.Future[Any] | concurrent.futures.Future[Any]"

_busy: set[Publisher] = set()


@dataclass(slots=True)
class _Publish:
    line: bytes
    future: _Future
    handle: Callable[[JSON], object]  # makes the future's result of the answer
    began: float
    uses_quota: bool
    unknown: bool = False  # an earlier try may have stored it


def _complete(outcomes: list[tuple[_Publish, JSON | Exception]]) -> None:
    for publish, outcome in outcomes:
        try:
            if isinstance(outcome, Exception):
                publish.future.set_exception(outcome)
            else:
                publish.future.set_result(publish.handle(outcome))
        except (asyncio.InvalidStateError, concurrent.futures.InvalidStateError):
            continue  # its caller has stopped waiting


class Publisher:
    """Publishes to one queue. `add` is for any thread; all else runs on the I/O loop."""

    def __init__(self, post: Callable[[bytes, float], Awaitable[JSON]], timeout: float) -> None:
        self.loop = io_loop()
        self._post = post
        self._timeout = timeout
        self._id_field = "retry_id" if timeout <= _RETRY_ID_SECONDS else "id"
        self._id_prefix = os.urandom(12).hex()
        self._numbers = itertools.count()
        self._mailbox = Mailbox(self.loop, self._take)
        self._waiting: deque[_Publish] = deque()
        self._batch: list[_Publish] = []  # under way
        self._task: asyncio.Task[None] | None = None
        self._served = 0.0  # when the broker last stored a job

    def add(self, line: JSON, future: _Future, handle: Callable[[JSON], object]) -> None:
        if "id" not in line:
            line[self._id_field] = f"{self._id_prefix}{next(self._numbers):x}"
        data, uses_quota = to_json(line).encode(), not _QUOTA_FIELDS.isdisjoint(line)
        self._mailbox.put(_Publish(data, future, handle, time.monotonic(), uses_quota))

    async def flush(self) -> None:
        """Wait for all publishes but those that were cancelled, as by Ctrl-C."""
        while self._task and not all(
            publish.future.cancelled() for publish in itertools.chain(self._batch, self._waiting)
        ):
            await asyncio.wait([self._task], timeout=0.1)

    def _take(self, publish: _Publish) -> None:
        self._waiting.append(publish)
        if self._task is None:
            _busy.add(self)
            self._task = spawn(self._run())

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
                await back_off(failures)
        self._task, self._batch = None, []
        _busy.discard(self)

    def _next_batch(self) -> list[_Publish]:
        batch: list[_Publish] = []
        size = 0
        while self._waiting and len(batch) < _BATCH_JOBS_MAX:
            size += len(self._waiting[0].line)
            if batch and size > _BATCH_BYTES_MAX:
                break
            if not (publish := self._waiting.popleft()).future.cancelled():
                batch.append(publish)
        return batch

    async def _send(self, batch: list[_Publish]) -> list[_Publish]:
        """Send a batch, and return the publishes that are to be sent again."""
        if not batch:
            return []
        sent = time.monotonic()
        outcomes: list[JSON | Exception]
        try:
            body = b"\n".join(publish.line for publish in batch)
            answer = await self._post(body, self._deadline(batch[0]) - sent)
            outcomes = [error_of(i["error"]) if "error" in i else i for i in answer["items"]]
            if answer["failed"] < len(batch):
                self._served = time.monotonic()
        except InvalidError as error:
            # One malformed job refuses its whole batch. Only its caller may fail.
            if half := len(batch) // 2:
                return await self._send(batch[:half]) + await self._send(batch[half:])
            outcomes = [error]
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
            ended.append((publish, outcome))
        self._report(ended)
        return again

    @staticmethod
    def _report(ended: list[tuple[_Publish, JSON | Exception]]) -> None:
        by_loop = defaultdict(list)
        for pair in ended:
            future = pair[0].future
            by_loop[future.get_loop() if isinstance(future, asyncio.Future) else None].append(pair)
        for loop, pairs in by_loop.items():
            if loop is None:
                _complete(pairs)
                continue
            try:
                loop.call_soon_threadsafe(_complete, pairs)
            except RuntimeError:
                continue  # that loop has ended


@atexit.register
def _flush_at_exit() -> None:
    if not is_running():
        return

    async def flush() -> None:
        for publisher in list(_busy):
            if is_current(publisher.loop):
                await publisher.flush()

    block_on(flush())
