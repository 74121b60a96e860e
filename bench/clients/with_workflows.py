"""Our workflows. BENCH_ADDR is the broker's HTTP address."""

import os

import mortarmq
from workflows import UNDER_WAY, measure

VARIANT = os.environ.get("BENCH_VARIANT")
rules = (
    {"strict": True, "check_replay": True}
    if VARIANT == "before"
    else {"edition": "0.8"}
)
app = mortarmq.App(os.environ["BENCH_ADDR"], **rules)


def add_one(n: int) -> int:
    return n + 1


@app.task
def undo(ended: mortarmq.Ended) -> None:
    raise AssertionError(f"no workflow should die: {ended}")


@app.task(on_dead=undo if VARIANT == "hook" else None)
def three_steps(n: int) -> int:
    for name in "abc":
        n = mortarmq.current_job().step(name, add_one, n)
    return n


with app.worker(concurrency=UNDER_WAY):
    measure(lambda n: three_steps.publish(n).result)
