"""The Python side of the tests across languages, in cmd/mortarmqd/clients_test.go."""

import asyncio
import os
import sys

import mortarmq

mode, name, *args = sys.argv[1:]
queue = mortarmq.Client().queue(name)


def note(what: str, job: mortarmq.Job) -> None:
    os.write(diary, f"{what} {job.text.split()[0]} {os.getpid()}\n".encode())


def begin(job: mortarmq.Job) -> None:
    if job.text.endswith("retry") and job.attempt == 1:
        raise mortarmq.RetryLater(0.1)
    note("start", job)


def outcome(job: mortarmq.Job) -> str | None:
    if job.text.endswith("reject"):
        raise mortarmq.Reject(job.text)
    return job.text if job.text.endswith("result") else None


def in_thread(job: mortarmq.Job) -> str | None:
    begin(job)
    try:
        job.sleep(int(job.text.split()[1]) / 1e9)
    finally:
        note("canceled" if job.cancelled else "end", job)
    return outcome(job)


async def in_task(job: mortarmq.Job) -> str | None:
    begin(job)
    try:
        await asyncio.sleep(int(job.text.split()[1]) / 1e9)
    finally:
        note("canceled" if job.cancelled else "end", job)
    return outcome(job)


def echo(job: mortarmq.Job) -> object:
    return job.json() if job.headers.get("content-type") == "application/json" else job.bytes


if mode == "diary":
    diary = os.open(args[0], os.O_WRONLY | os.O_APPEND)
    handler = in_task if os.getpid() % 2 else in_thread
    queue.work(handler, concurrency=int(args[1]), lease=args[2] + "ms")
elif mode == "echo":
    queue.work(echo)
else:
    numbers = {"max": 2**64 - 1, "min": -(2**63), "odd": 2**53 + 1}
    for value in (bytes(range(256)), "grüße 🧱", numbers):
        print(queue.publish(value, key="k", priority="high", headers={"tenant": "a"}).id)
