"""The cluster that a client talks to, and its replacement in a test."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from ._errors import NotFoundError
from ._host import PerProcess
from ._http import ClientOptions, Http, segment
from ._loop import on_io_loop
from ._publisher import Publisher
from ._saves import Saves
from ._values import JSON
from ._waits import Waits


class Cluster:
    """The requests about queues, and each process's batches of publishes and of waits."""

    def __init__(self, url: str | Sequence[str] | None, options: ClientOptions) -> None:
        self._http = Http(url, options)
        self.timeout = self._http.timeout
        self._publishers: PerProcess[dict[str, Publisher]] = PerProcess(dict)
        self._saves: PerProcess[dict[str, Saves]] = PerProcess(dict)
        self.waits = PerProcess(partial(Waits, self._http))
        #: Returns the body of the request that creates a missing queue.
        self.new_queue: Callable[[str], JSON] = lambda _: {"queue": True}

    async def call(
        self,
        queue: str,
        method: str,
        tail: str = "",
        *args: Any,
        create: bool = False,
        timeout: float | None = None,
        **options: Any,
    ) -> JSON:
        """Send a request. With `create`, make the queue if it is missing, in the same timeout."""
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        request = partial(self._http.request, method, segment(queue) + tail, *args, **options)
        try:
            return await request(timeout=timeout)
        except NotFoundError as error:
            if not create or error.code != "UNKNOWN_TOPIC":
                raise
        body = self.new_queue(queue)
        await self.call(queue, "PUT", body=body, timeout=deadline - time.monotonic())
        return await request(timeout=deadline - time.monotonic())

    def publisher(self, queue: str) -> Publisher:
        publishers = self._publishers.get()
        if queue not in publishers:
            post = partial(self.call, queue, "POST")
            post_directly = partial(self._http.post_directly, segment(queue) + "/batch")
            publishers.setdefault(queue, Publisher(post, post_directly, self.timeout))
        return publishers[queue]

    def saves(self, queue: str) -> Saves:
        saves = self._saves.get()
        if queue not in saves:
            saves.setdefault(queue, Saves(partial(self.call, queue, "POST")))
        return saves[queue]

    async def close(self) -> None:
        for publisher in list(self._publishers.get().values()):
            await on_io_loop(publisher.flush())
        await self._http.close()


class Redirect:
    """Sends the clients that were made earlier, and without a URL, to the broker of a test.

    What is under way stays with the cluster where it began. So a test's job or
    worker never reaches the real broker, not even after the test.
    """

    current: Redirect | None = None

    def __init__(self, url: str) -> None:
        self._url = url
        self.stand_ins: dict[Cluster, Cluster] = {}

    def stand_in(self, real: Cluster) -> Cluster:
        if real not in self.stand_ins:
            cluster = Cluster(self._url, {"timeout": real.timeout})
            cluster.new_queue = real.new_queue
            self.stand_ins.setdefault(real, cluster)
        return self.stand_ins[real]
