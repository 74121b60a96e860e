"""The workflows of main.go, in the queue "a.python"."""

import os

import mortarmq

app = mortarmq.App()


def work(n: int, name: str) -> str:
    os.write(1, f"ran {n} {name}\n".encode())
    return "x" * 100_000


def hoard(n: int) -> int:
    for name in "abcd":
        mortarmq.current_job().step(name, work, n, name)
    return n


app.task("patient", queue="a.python")(hoard)
app.task("hasty", queue="a.python", timeout="8s")(hoard)
