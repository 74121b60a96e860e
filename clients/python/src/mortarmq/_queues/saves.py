"""Batches of steps' values. It runs on the I/O loop.

As with publishes, a queue has one batch under way, and what comes meanwhile forms the next.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

from .._errors import error_of
from .._loop import spawn
from .._transport.http import in_halves
from .._values import JSON

#: How long a request of a workflow is repeated before its job decides whether to go on.
TRY_SECONDS = 10
#: The limits of one request. It stays below 1 MiB, the default limit of nginx.
BATCH_ITEMS_MAX = 1000
BATCH_BYTES_MAX = 512 << 10


class Saves:
    """Saves the steps of all jobs of one queue."""

    def __init__(self, post: Callable[..., Awaitable[JSON]]) -> None:
        self._post = post
        self._waiting: deque[tuple[bytes, asyncio.Future[JSON | Exception]]] = deque()
        self._is_sending = False

    async def save(self, item: bytes) -> JSON:
        future: asyncio.Future[JSON | Exception] = asyncio.get_running_loop().create_future()
        self._waiting.append((item, future))
        if not self._is_sending:
            self._is_sending = True
            spawn(self._run())
        answer = await future
        if isinstance(answer, Exception):
            raise answer
        if "error" in answer:
            raise error_of(answer["error"])
        return answer

    async def _run(self) -> None:
        while self._waiting:
            batch = [self._waiting.popleft()]
            size = len(batch[0][0])
            while self._waiting and len(batch) < BATCH_ITEMS_MAX:
                size += len(self._waiting[0][0])
                if size > BATCH_BYTES_MAX:
                    break
                batch.append(self._waiting.popleft())
            answers: Sequence[JSON | Exception]
            try:
                answers = await in_halves([item for item, _ in batch], self._send)
            except Exception as error:
                answers = [error] * len(batch)
            for (_, future), answer in zip(batch, answers, strict=True):
                if not future.cancelled():
                    future.set_result(answer)
        self._is_sending = False

    async def _send(self, items: list[bytes]) -> list[JSON]:
        body = b'{"items":[%b]}' % b",".join(items)
        answer = await self._post("/save", body=body, items=[len(items)], timeout=TRY_SECONDS)
        return list(answer["items"])
