"""Our workflows. BENCH_ADDR is the broker's HTTP address."""

import os

import mortarmq
from workflows import UNDER_WAY, measure

app = mortarmq.App(os.environ["BENCH_ADDR"], strict=True, check_replay=True)


def add_one(n: int) -> int:
    return n + 1


@app.task
def three_steps(n: int) -> int:
    for name in "abc":
        n = mortarmq.current_job().step(name, add_one, n)
    return n


with app.worker(concurrency=UNDER_WAY):
    measure(lambda n: three_steps.publish(n).result)
