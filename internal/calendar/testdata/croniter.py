"""Prints random lines of cron, each with a start and its next five times by croniter.

A line that croniter refuses, or that never fires, has only its start.

    pip install croniter
    python3 -P croniter.py 200 > croniter.txt
"""
import random
import sys
from datetime import datetime, timezone

from croniter import CroniterError, croniter

MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split()
DAYS = "sun mon tue wed thu fri sat sun".split()
r = random.Random(1)
plain = "--all" not in sys.argv


def field(low, high, names=None):
    def text(n):
        return names[n - low] if names and n < len(names) and r.random() < 0.3 else str(n)

    def part():
        a, b = sorted(r.randint(low, high) for _ in range(2))
        forms = [text(a), text(b), f"*/{r.randint(2, high)}"]
        if a != b or not plain:
            forms += [f"{text(a)}-{text(b)}", f"{a}-{b}/{r.randint(1, 9)}"]
        return r.choice(forms)

    return "*" if r.random() < 0.35 else ",".join(part() for _ in range(r.choice([1, 1, 1, 2, 3])))


for _ in range(int(sys.argv[1])):
    line = " ".join([field(0, 59), field(0, 23), field(1, 31), field(1, 12, MONTHS), field(0, 7, DAYS[:7])])
    if r.random() < 0.01:
        line = r.choice("@hourly @daily @midnight @weekly @monthly @yearly @annually".split())
    times = [r.randint(1_700_000_000, 2_200_000_000)]
    try:
        c = croniter(line, datetime.fromtimestamp(times[0], timezone.utc))
        times += [int(c.get_next(float)) for _ in range(5)]
    except CroniterError:
        pass
    print(line, " ".join(map(str, times)), sep="\t")
