"""What the Python drivers of workflows have in common.

A driver starts and runs workflows of three steps in one process. With the arguments
`rate COUNT` it prints how many end in a second, and with `alone COUNT` the median
milliseconds from the start of one to its result.
"""

import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

UNDER_WAY = 64


def measure(start: Callable[[int], Callable[[], int]]) -> None:
    """`start` queues a workflow that adds 3, and returns a function that waits for it."""
    mode, count = sys.argv[1], int(sys.argv[2])

    def seconds(workflows: int) -> float:
        began = time.perf_counter()
        waits = list(threads.map(start, range(workflows)))
        results = list(threads.map(lambda wait: wait(), waits))
        assert results == list(range(3, workflows + 3))
        return time.perf_counter() - began

    with ThreadPoolExecutor(UNDER_WAY) as threads:
        seconds(UNDER_WAY)  # opens connections and starts threads
        if mode == "rate":
            print(count / seconds(count))
        else:
            print(1000 * statistics.median(seconds(1) for _ in range(count)))
