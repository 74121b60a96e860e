"""A worker's side of the protocol: receive, renew, settle. It runs on the I/O loop."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import re
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass

from ._errors import MortarMQError, UnavailableError, error_of
from ._http import back_off, log
from ._job import CancelReason, Job
from ._loop import Mailbox, io_loop, spawn
from ._runner import RELEASE, Handler, Nack, Outcome, Runner
from ._values import JSON, duration

_RECEIPTS_MAX = 1024
_RESULTS_BYTES_MAX = 4 << 20
# A cancel comes with the answer to a renewal, so even long leases are renewed this often.
_RENEWAL_SECONDS_MAX = 2
_RENEWAL_TIMEOUT_SECONDS = 8
# Nobody waits for a handler to end, on behalf of a suspect, for longer than so many leases.
_STUCK_LEASES = 10
# At a stop: the time for cancelled handlers to end, and then for the last answers.
_CLEANUP_SECONDS = 2
_SETTLE_SECONDS = 5


@dataclass(slots=True, eq=False)
class _Lease:
    receipt: str
    began: float
    lost: bool = False
    ended: bool = False  # its ack or nack is on its way


def _lease_asked(text: str | None) -> float:
    """Return the seconds of a lease in a simple form, or else of the broker's default."""
    simple = re.fullmatch(r"(\d+)(m?)s", text or "")
    return int(simple[1]) / (1000 if simple[2] else 1) if simple else 30


class Leases:
    """The jobs that one worker holds.

    A job is in `_held`, and is renewed, from its receive until the broker has
    answered its ack or nack. It is in `_running` while its handler runs. Only
    the broker says that a lease is lost, because leases stand still in an outage.
    """

    def __init__(
        self,
        post: Callable[..., Awaitable[JSON]],
        handler: Handler,
        loop: asyncio.AbstractEventLoop,
        concurrency: int,
        query: dict[str, str | None],
    ) -> None:
        self._post = post
        self._concurrency = concurrency
        self._query = query
        self._runner = Runner(handler, loop, Mailbox(io_loop(), self._on_outcome).put)
        self._held: dict[Job, _Lease] = {}
        self._running: set[Job] = set()
        self._ended: dict[Nack | None, list[tuple[Job, Outcome]]] = defaultdict(list)
        self._lease_seconds = _lease_asked(query["lease"])  # until a delivery tells
        self._receive_key = ""  # of a receive whose answer is outstanding
        self._watchers: list[tuple[Callable[[], object], asyncio.Future[None]]] = []
        self._may_create = True  # a queue that is deleted later stays deleted
        self._stops = 0
        self._failure: BaseException | None = None

    def stop(self, now: bool) -> None:
        """Take no more jobs. With `now`, do not wait for the running ones."""
        self._stops = max(self._stops, 2 if now else 1)
        self._changed()

    async def run(self, grace: float) -> None:
        """Work until `stop`, or until the broker refuses this worker."""
        receiver, renewer = self._spawn(self._receive()), self._spawn(self._renew())
        try:
            await self._until(lambda: self._stops)
            receiver.cancel()
            await asyncio.wait([receiver])
            for job, lease in self._held.items():
                if job not in self._running and not lease.ended:
                    self._settle(job, RELEASE)
            recall = self._spawn(self._recall())
            if self._running:
                log.warning("stopping: waiting up to %g s for running jobs", grace)

            await self._until(lambda: not self._running or self._stops > 1, grace)
            for job in self._running:
                self._cancel(job, "shutdown")
            await self._until(lambda: not self._running, _CLEANUP_SECONDS)
            for job in list(self._running):
                log.warning("job %s is given back, but its handler has not stopped", job.id)
                self._on_outcome((job, RELEASE))

            await recall
            if not await self._until(lambda: not self._held, _SETTLE_SECONDS):
                log.warning("%d jobs are not settled, and will run again", len(self._held))
        finally:
            self._held.clear()  # this ends the retries of acks and nacks
            renewer.cancel()
            self._runner.close()
        if self._failure:
            raise self._failure

    def _spawn(self, call: Awaitable[None]) -> asyncio.Task[None]:
        """Start a task whose failure stops the worker."""

        async def guard() -> None:
            try:
                await call
            except Exception as error:
                self._failure = self._failure or error
                self.stop(now=False)

        return spawn(guard())

    async def _until(self, holds: Callable[[], object], timeout: float | None = None) -> bool:
        if not holds():
            watcher = (holds, io_loop().create_future())
            self._watchers.append(watcher)
            try:
                await asyncio.wait([watcher[1]], timeout=None if timeout == math.inf else timeout)
            finally:
                self._watchers.remove(watcher)
        return bool(holds())

    def _changed(self) -> None:
        for holds, future in self._watchers:
            if not future.done() and holds():
                future.set_result(None)

    def _patience(self) -> float:
        """How long a node may be silent, so that another one can still save the lease."""
        return min(max(self._lease_seconds / 2, 1), 10)

    def _free_slots(self) -> int:
        # A slot is free before its ack is answered, but acks must not pile up.
        return min(self._concurrency - len(self._running), 2 * self._concurrency - len(self._held))

    async def _receive(self) -> None:
        wait = 0.0  # the first answer says at once that the queue exists
        while not self._stops:
            if not await self._until(lambda: self._free_slots() > 0):
                continue
            # With the same key, a repeat gets the jobs whose answer was lost.
            self._receive_key = self._receive_key or os.urandom(16).hex()
            asked = time.monotonic()
            try:
                jobs = await self._lease(self._free_slots(), wait)
            except UnavailableError:
                continue
            if jobs and time.monotonic() - asked > self._lease_seconds:
                # This process may have been suspended, and the jobs be with another worker.
                await self._extend(jobs)
            # A short poll ends before a lease that a frozen node has granted does.
            wait = min(self._lease_seconds / 3, 20)

            suspects = [job for job in jobs if job._item.get("suspect")]
            for job in jobs:
                if job not in suspects:
                    self._start(job)
            for job in suspects[1:]:
                self._settle(job, RELEASE)
            if suspects:
                await self._run_alone(suspects[0])

    async def _lease(self, most: int, wait: float, timeout: float | None = None) -> list[Job]:
        query = {**self._query, "max": min(most, _RECEIPTS_MAX), "wait": duration(wait)}
        answer = await self._post(
            "/receive",
            query,
            key=self._receive_key,
            wait=wait,
            patience=self._patience(),
            timeout=timeout,
            create=self._may_create and not self._stops,
        )
        self._receive_key = ""
        self._may_create = False
        now = time.monotonic()
        jobs = [Job(item) for item in answer["items"]]
        for job, item in zip(jobs, answer["items"], strict=True):
            self._lease_seconds = item["lease_ms"] / 1000
            self._held[job] = _Lease(item["receipt"], now)
        if jobs:
            self._changed()
        return jobs

    async def _recall(self) -> None:
        """Give back the jobs that were on their way when the last receive was abandoned."""
        if self._receive_key and not self._failure:
            with contextlib.suppress(MortarMQError):
                for job in await self._lease(self._concurrency, 0, _CLEANUP_SECONDS):
                    self._settle(job, RELEASE)

    async def _run_alone(self, suspect: Job) -> None:
        """Run a job that may kill the process, so that it costs no other job an attempt."""
        stuck = _STUCK_LEASES * self._lease_seconds
        await self._until(lambda: len(self._held) == 1, stuck)
        await self._until(lambda: len(self._running) < self._concurrency)
        self._start(suspect)
        await self._until(lambda: suspect not in self._held, stuck)

    def _start(self, job: Job) -> None:
        self._runner.start(job, len(self._running) + 1)
        self._running.add(job)

    def _cancel(self, job: Job, reason: CancelReason) -> None:
        if not job.cancelled:
            log.info("job %s is to stop: %s", job.id, reason)
            job._cancel(reason)
            self._runner.cancel(job)

    async def _renew(self) -> None:
        """Renew all leases in each period.

        A renewal that is late is not given up, because the broker may only be
        slow. But the next one goes to another address.
        """
        last: list[asyncio.Task[None]] = []
        while True:
            await self._until(lambda: self._held)
            period = min(self._lease_seconds / 4, _RENEWAL_SECONDS_MAX)
            await asyncio.sleep(period)
            old = time.monotonic() - period / 4
            due = [job for job, lease in self._held.items() if lease.began < old and not lease.lost]
            move_on = not all(task.done() for task in last)
            last = [
                self._spawn(self._extend(due[i : i + _RECEIPTS_MAX], move_on and i == 0))
                for i in range(0, len(due), _RECEIPTS_MAX)
            ]

    async def _extend(self, jobs: list[Job], move_on: bool = False) -> None:
        leases = {job: self._held[job] for job in jobs if job in self._held}
        body = {
            "receipts": [lease.receipt for lease in leases.values()],
            "lease": duration(self._lease_seconds),
        }
        errors = await self._post_receipts(
            "/extend", body, timeout=_RENEWAL_TIMEOUT_SECONDS, move_on=move_on
        )
        for (job, lease), error in zip(leases.items(), errors, strict=True):
            if error is None or isinstance(error, UnavailableError):
                continue
            if error.code == "JOB_CANCELLED":
                self._cancel(job, "cancelled")
            else:
                self._lose(job, lease, error)

    async def _post_receipts(
        self, path: str, body: JSON, **options: object
    ) -> list[MortarMQError | None]:
        """Return the error of each receipt."""
        try:
            answer = await self._post(path, body=body, **options)
        except MortarMQError as error:
            return [error] * len(body["receipts"])
        return [error_of(item["error"]) if "error" in item else None for item in answer["items"]]

    def _lose(self, job: Job, lease: _Lease, why: object) -> None:
        # Once the handler has ended, its own ack may be why a renewal fails.
        if not lease.lost and not lease.ended:
            log.warning("job %s has lost its lease: %s", job.id, why)
            self._cancel(job, "lease lost")
        lease.lost = True

    def _on_outcome(self, ended: tuple[Job, Outcome]) -> None:
        job, outcome = ended
        if job in self._running:  # or else it was given back at a stop
            self._running.remove(job)
            self._settle(job, outcome)
            self._changed()

    def _settle(self, job: Job, outcome: Outcome) -> None:
        self._held[job].ended = True
        kind = outcome if isinstance(outcome, Nack) else None
        if kind not in self._ended:
            self._spawn(self._settle_all(kind))
        self._ended[kind].append((job, outcome))

    async def _settle_all(self, nack: Nack | None) -> None:
        """Send the acks, or the nacks of one kind. Those that come meanwhile go together."""
        waiting = self._ended[nack]
        failures = 0
        while waiting and self._held:
            count = size = 0
            while count < min(len(waiting), _RECEIPTS_MAX) and size < _RESULTS_BYTES_MAX:
                outcome = waiting[count][1]
                size += len(outcome) if isinstance(outcome, bytes) else 0
                count += 1
            again = await self._send(nack, waiting[:count])
            waiting[:count] = again
            self._changed()
            failures = failures + 1 if again else 0
            if again:
                await back_off(failures)
        del self._ended[nack]

    async def _send(
        self, nack: Nack | None, batch: list[tuple[Job, Outcome]]
    ) -> list[tuple[Job, Outcome]]:
        """Settle jobs, and return those that are to be sent again."""
        receipts = [self._held[job].receipt for job, _ in batch]
        body: JSON = {"receipts": receipts, **(asdict(nack) if nack else {})}
        results = {
            receipt: b64encode(outcome).decode()
            for receipt, (_, outcome) in zip(receipts, batch, strict=True)
            if isinstance(outcome, bytes)
        }
        if results:
            body |= {"results": results, "results_encoding": "base64"}
        errors = await self._post_receipts(
            "/nack" if nack else "/ack", body, patience=self._patience()
        )

        again: list[tuple[Job, Outcome]] = []
        for (job, outcome), failure in zip(batch, errors, strict=True):
            if isinstance(failure, UnavailableError):
                again.append((job, outcome))
            elif failure and failure.code == "METADATA_READ_ONLY" and isinstance(outcome, bytes):
                log.error("job %s is done, but its result is dropped: %s", job.id, failure)
                again.append((job, None))
            else:
                # UNKNOWN_DELIVERY is also the answer to the repeat of an ack that counted.
                if failure and failure.code != "UNKNOWN_DELIVERY":
                    log.warning("job %s could not be settled: %s", job.id, failure)
                self._held.pop(job, None)
        return again
