"""The workflows of DBOS, through its queue. BENCH_ADDR is the URL of a PostgreSQL."""

import os
from functools import partial

from dbos import DBOS
from workflows import UNDER_WAY, measure

# DBOS polls once a second by default, which is all that one would measure.
QUEUE_POLL_SECONDS = 0.01
RESULT_POLL_SECONDS = 0.005

URL = os.environ["BENCH_ADDR"]
DBOS(config={"name": "bench", "system_database_url": URL, "log_level": "WARNING"})


@DBOS.step()
def add_one(n: int) -> int:
    return n + 1


@DBOS.workflow()
def three_steps(n: int) -> int:
    return add_one(add_one(add_one(n)))


DBOS.launch()
queue = DBOS.register_queue(
    "jobs", worker_concurrency=UNDER_WAY, polling_interval_sec=QUEUE_POLL_SECONDS
)
measure(
    lambda n: partial(
        queue.enqueue(three_steps, n).get_result,
        polling_interval_sec=RESULT_POLL_SECONDS,
    )
)
DBOS.destroy()
