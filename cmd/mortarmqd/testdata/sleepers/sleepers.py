"""The workflows of main.go, in the queue "python"."""

import itertools
import os
import sys
import threading
import time
import uuid

import mortarmq

app = mortarmq.App()


def note(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def noted_step(n: int, name: str) -> None:
    def run() -> str:
        note(f"ran {n} {name}")
        return uuid.uuid4().hex

    note(f"told {n} {name} {mortarmq.current_job().step(name, run)}")


@app.task("sleeper", queue="python")
def sleeper(n: int) -> None:
    job = mortarmq.current_job()
    noted_step(n, "first")
    job.wait("nap", "1s")
    noted_step(n, "second")
    if n % 10 == 0:
        job.wait_for_signal("wake", timeout="1d")
    note(f"done {n}")


def publish(pause_ms: int) -> None:
    for n in itertools.count():
        sleeper.options(unique=str(n)).publish(n)
        note(f"published {n} {time.time_ns() // 1_000_000}")
        time.sleep(pause_ms / 1000)


def end_with_input() -> None:
    os.read(0, 1)
    os._exit(0)


threading.Thread(target=end_with_input, daemon=True).start()
if sys.argv[1] == "publish":
    publish(int(sys.argv[2]))
else:
    app.work(concurrency=8)
