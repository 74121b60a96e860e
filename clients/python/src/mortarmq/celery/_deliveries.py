"""The jobs that a channel has leased. The library's `Leases` receive, renew and settle them."""

from __future__ import annotations

import asyncio
import logging
import math
import os
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from celery.worker.state import revoked

from .._errors import MortarMQError
from .._loop import Mailbox, Reply, io_loop, note, spawn
from .._queues.held import CancelReason, HeldJob
from .._transport.http import WORKFLOWS_HEADER
from .._values import JSON, to_json
from .._worker.joint import Joint, check_order
from .._worker.outcomes import RELEASE, Nack, Outcome, error_text
from .._worker.slots import Slots
from .._worker.worker import call_for_leases
from ._broker import Broker
from ._messages import TaskId
from ._room import Unsent, unsent_step

# Celery's prefetch count of 0 means no limit, which would lease a whole queue.
_PREFETCH_MAX = 10_000
_CLOSE_SECONDS = 10
# A worker takes no more jobs while this many finished tasks wait for a full broker to accept their
# follow-up tasks.
_WAITING_MAX = 1000
# A job that may crash workers runs alone only after this many of its workers have died. The
# threshold is high because each kill of a worker counts against all its tasks, and deploys kill
# workers that have long tasks.
_LOSSES_UNTIL_ALONE = 5


@dataclass(eq=False)
class Delivery:
    """A job between its receive and its outcome."""

    job: HeldJob
    queue: str  # as Celery names it
    slots: Slots
    task_id: TaskId | None = None
    #: An earlier delivery has recorded that the task started.
    has_begun: bool = False
    #: The number of earlier deliveries that timed out while recording the task's start.
    postponements: int = 0
    counts_in_chord: bool = False
    #: Identifies the follow-up tasks: this task's own id, for a retry, and the names of the tasks
    #: that Celery may publish after it.
    sequels: frozenset[str] = frozenset()
    #: The follow-up tasks that a full broker has rejected. The job is settled once they are
    #: published.
    unsent: list[Unsent] = field(default_factory=list)
    #: Asks the pool to stop the task. It is set when the task enters Celery's pool, which from then
    #: on decides the outcome.
    stop: Callable[[], None] | None = None
    #: Reports whether the pool is running the task.
    is_active: Callable[[], bool] = lambda: False

    @property
    def tag(self) -> str:
        return str(self.job.item["receipt"])


class Deliveries:
    """Receives jobs for a channel, and tracks them until they are settled.

    Only the I/O loop changes its state. Any thread may call its synchronous public methods.
    """

    def __init__(
        self,
        broker: Broker,
        offer: Callable[[Delivery], None],
        fail: Callable[[Exception], None],
    ) -> None:
        self.by_tag: dict[str, Delivery] = {}
        self.name = f"{socket.gethostname()}:{os.getpid()}"
        #: Returns the size of the pool, if prefetching is disabled.
        self.pool_size: Callable[[], int] | None = None
        self._broker = broker
        self._offer = offer
        self._fail = fail
        self._calls: Mailbox[Callable[[], None]] = Mailbox(io_loop(), lambda call: call())
        self._unacked: set[Delivery] = set()
        # Finished tasks whose follow-up tasks are waiting for space in the broker.
        self._waiting: dict[Delivery, tuple[Outcome, asyncio.Task[None]]] = {}
        self._publishing = asyncio.Lock()
        self._prefetch = _PREFETCH_MAX
        self._queues: dict[str, str] = {}  # maps MortarMQ's queue names to Celery's
        self._slots: Slots | None = None
        self._runs: set[asyncio.Task[None]] = set()

    def serve(self, queues: dict[str, list[str]], prefetch: int) -> None:
        names = {name: queue for queue, stored in queues.items() for name in stored}
        check_order(self._broker.settings.queue_order, names)
        self._calls.put(partial(self._serve, names, prefetch or _PREFETCH_MAX))

    def ack_early(self, delivery: Delivery) -> None:
        """Stop counting a task as prefetched. Its lease is kept, so that it can report an error."""
        self._calls.put(partial(self._make_room, delivery))

    def end(self, delivery: Delivery, outcome: Outcome) -> None:
        """Settle a job, unless it has an outcome already."""
        self._calls.put(partial(self._end, delivery, outcome))

    def abandon(self) -> None:
        """Release all jobs, with a delay in which the processes that still run them can end."""
        for delivery in self.by_tag.copy().values():
            self.end(delivery, Nack(release=True, delay="10s"))

    async def close(self) -> None:
        """Release the jobs that are not running. Running ones continue, as Celery may reconnect."""
        self._serve({}, 0)
        await asyncio.gather(*map(self._hand_over, list(self._waiting)))
        for delivery in list(self.by_tag.values()):
            if not delivery.is_active():
                delivery.job.cancel_reason = "shutdown"
                self._end(delivery, RELEASE)
                if delivery.stop:
                    delivery.stop()
        if self._runs:
            await asyncio.wait(self._runs, timeout=1 if self.by_tag else _CLOSE_SECONDS)

    def _serve(self, queues: dict[str, str], prefetch: int) -> None:
        self._prefetch = prefetch
        if queues != self._queues:
            if self._slots:
                self._slots.stop(now=False)  # the old `Slots` still renews and settles its jobs
            self._queues = queues
            self._slots = self._start_slots() if queues else None
        if self._slots:
            self._slots.changed()

    def _start_slots(self) -> Slots:
        cluster = self._broker.cluster
        call = partial(call_for_leases, cluster.call, WORKFLOWS_HEADER)
        calls = {queue: partial(call, queue) for queue in self._queues}
        receive = partial(call_for_leases, cluster.receive, WORKFLOWS_HEADER)
        joint = Joint(receive, cluster.create_queue, self._broker.settings.queue_order)
        query = {"lease": self._broker.settings.lease, "worker": self.name}
        runner = partial(_Runner, self._free, partial(self._take, self._queues), self._cancel)
        slots = Slots(calls, runner, self._prefetch, query, work_ahead=False, joint=joint)
        slots.logs_stop = False  # a `Slots` also stops when the worker only changes its queues
        slots.suspect_after = _LOSSES_UNTIL_ALONE
        run = spawn(self._run(slots))
        self._runs.add(run)
        run.add_done_callback(self._runs.discard)
        return slots

    async def _run(self, slots: Slots) -> None:
        try:
            await slots.run(math.inf, None)
        except Exception as error:
            self._fail(error)

    def _free(self) -> int:
        if len(self._waiting) >= _WAITING_MAX:
            return 0
        if self.pool_size:
            return self.pool_size() - len(self.by_tag)
        return self._prefetch - len(self._unacked)

    def _take(self, queues: dict[str, str], slots: Slots, job: HeldJob) -> None:
        delivery = Delivery(job, queues[job.queue], slots)
        self.by_tag[delivery.tag] = delivery
        self._unacked.add(delivery)
        if job.cancelled or slots.stopping:
            self.end(delivery, RELEASE)
            return
        if job.item.get("suspect"):
            text = "job %s has lost %d workers, so it runs alone: cancel it if it kills them"
            note(logging.WARNING, text, job.label, job.item["failures"])
        self._offer(delivery)

    def _cancel(self, job: HeldJob) -> None:
        if delivery := self.by_tag.get(job.item["receipt"]):
            if delivery.stop:
                delivery.stop()
            elif delivery.task_id not in revoked:  # Celery discards a revoked task itself
                self.end(delivery, RELEASE)

    def _make_room(self, delivery: Delivery) -> None:
        self._unacked.discard(delivery)
        if self._slots:
            self._slots.changed()

    def _end(self, delivery: Delivery, outcome: Outcome) -> None:
        if self.by_tag.pop(delivery.tag, None):
            self._make_room(delivery)
            if not delivery.unsent:
                delivery.slots.on_outcome(delivery.job, outcome)
                return
            if not self._waiting:
                text = "the broker has no room for retries and chains, which wait in this worker"
                note(logging.WARNING, f"{text}: free some space, or raise max_stored_bytes")
            self._waiting[delivery] = outcome, spawn(self._publish_unsent(delivery, outcome))

    async def _publish_unsent(self, delivery: Delivery, outcome: Outcome) -> None:
        try:
            async with self._publishing:  # only one delivery at a time retries a full broker
                while delivery.unsent:
                    await self._broker.store(*delivery.unsent[0])
                    del delivery.unsent[0]
        except MortarMQError as error:
            outcome = Nack(error_text(f"its next task cannot be published: {error}"), reject=True)
        del self._waiting[delivery]
        self._make_room(delivery)
        delivery.slots.on_outcome(delivery.job, outcome)

    async def _hand_over(self, delivery: Delivery) -> None:
        """Save the unpublished follow-up tasks as a step of the job, for the next worker."""
        if not (waiting := self._waiting.pop(delivery, None)):
            return
        job, (outcome, publishing) = delivery.job, waiting
        publishing.cancel()
        value = {
            "unsent": delivery.unsent,
            "error": outcome.text if isinstance(outcome, Nack) else "",
        }
        name = f"{unsent_step(job.id)}, attempt {job.item['attempt']}"
        item = {"receipt": delivery.tag, "name": name, "value": value}
        reply: Reply[JSON] = Reply(io_loop().create_future())
        self._broker.cluster.save(job.queue, to_json(item).encode(), reply)
        try:
            await reply.wait_async()
        except MortarMQError as error:
            note(logging.ERROR, "the next tasks of job %s may be lost: %s", job.label, error)
        delivery.slots.on_outcome(job, RELEASE)


@dataclass
class _Runner:
    """Implements `Runner` by passing each job to Celery, which runs it in its own pool."""

    count_free: Callable[[], int]
    take: Callable[[Slots, HeldJob], None]
    on_cancel: Callable[[HeldJob], None]
    slots: Slots

    def open(self) -> None:
        pass

    def free(self) -> int:
        return self.count_free()

    def version(self) -> None:
        return None

    def start(self, job: HeldJob) -> None:
        self.take(self.slots, job)

    def cancel(self, job: HeldJob, reason: CancelReason) -> None:
        job.cancel_reason = reason
        self.on_cancel(job)

    def end_grace(self, job: HeldJob) -> None:
        pass

    async def close(self) -> None:
        pass
