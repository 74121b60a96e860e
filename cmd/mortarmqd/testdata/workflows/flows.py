"""The workflow of main.go, in the queue "python"."""

import os
import uuid

import mortarmq

app = mortarmq.App()


@app.task("double", queue="python")
def double(n: int) -> int:
    return 2 * n


def charge(n: int) -> str:
    os.write(1, f"ran {n}\n".encode())
    return uuid.uuid4().hex


@app.task("fulfil", queue="python")
def fulfil(n: int, other: str) -> int:
    job = mortarmq.current_job()
    os.write(1, f"told {n} {job.step('charge', charge, n)}\n".encode())
    child = double.options(queue=other)
    labels = job.map("labels", child, [1, 2, 3])
    invoice = job.call("invoice", child, n)
    last = job.wait_for_signal("delivered", timeout="1h")
    job.wait("cool-off", "100ms")
    return int("".join(map(str, [invoice, *labels, last])))
