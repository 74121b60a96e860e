"""What the Python drivers of workflows have in common.

A driver starts and runs workflows of three steps in one process. For a line
`rate COUNT` it prints how many end in a second, and for `alone COUNT` the median
milliseconds from the start of one to its result. For `loop TURNS` it prints the
milliseconds of the loop that loop.go describes.
"""

import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

UNDER_WAY = 64
VALUE = "x" * 4000

# Queues a workflow, and returns a function that waits for it.
Start = Callable[[int], Callable[[], int]]


def measure(start: Start, start_loop: Start) -> None:
    """The workflow of `start` adds 3, and that of `start_loop` counts its bytes."""

    def seconds(workflows: int) -> float:
        began = time.perf_counter()
        waits = list(threads.map(start, range(workflows)))
        last = waits.pop()()  # many callers that poll would slow DBOS down
        results = [*threads.map(lambda wait: wait(), waits), last]
        assert results == list(range(3, workflows + 3))
        return time.perf_counter() - began

    with ThreadPoolExecutor(UNDER_WAY) as threads:
        for mode, count in map(str.split, sys.stdin):
            if mode == "rate":
                figure = int(count) / seconds(int(count))
            elif mode == "loop":
                began = time.perf_counter()
                assert start_loop(int(count))() == 2 * int(count) * len(VALUE)
                figure = 1000 * (time.perf_counter() - began)
            else:
                figure = 1000 * statistics.median(seconds(1) for _ in range(int(count)))
            print(figure, flush=True)
