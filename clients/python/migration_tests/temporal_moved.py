"""The workflows of temporal_original.py, translated by the guide."""

import random
from datetime import timedelta

from guide import Guide
from notes import note, notes

import mortarmq
from mortarmq import current_job

app = Guide("from-temporal.md").app()


class Declined(mortarmq.Reject):
    pass


def act(key: str, how: str = "ran") -> str:
    note(key, how)
    if how == "fail" or (how == "flaky" and len(notes(key)) < 3):
        raise OSError
    if how == "decline":
        raise Declined("no funds")
    if how == "hang":
        current_job().sleep("1h")
    return current_job().queue


act_elsewhere = app.task(queue="other")(act)


def run(key: str, how: str = "ran") -> None:
    current_job().step(how, act, key, how)


def is_deployed(key: str) -> bool:
    return notes(key)[-1:] == ["new"]


@app.task
def pause() -> None:
    job = current_job()
    job.set_status("stage", "waiting")
    job.wait_for_signal("go")
    job.set_status("stage", "resumed")


@app.task
def attempt(key: str, how: str, attempts: int) -> str:
    options: mortarmq.StepOptions = {"timeout": 3 if how == "hang" else 300}
    if attempts:
        options |= {"at_most_once": True} if attempts == 1 else {"attempts": attempts}
    try:
        current_job().options(**options).step("act", act, key, how)
    except mortarmq.StepFailed as error:
        return error.type
    return "done"


@app.task
def elsewhere() -> str:
    return current_job().call("act", act_elsewhere, "elsewhere")


@app.task
def declined(in_activity: bool) -> None:
    if in_activity:
        run("declined", "decline")
    raise Declined("no funds")


@app.task
def buggy() -> str:
    note("buggy")
    if len(notes("buggy")) == 1:
        raise KeyError
    return "done"


@app.task
def nest(depth: int) -> int:
    return 1 + current_job().call("child", nest, depth - 1) if depth else 0


@app.task
def race() -> int:
    job = current_job()
    return job.first("race", job.start("slow", pause), job.start("fast", nest, 1)).value


@app.task
def limit_child() -> str | None:
    child = current_job().start("child", pause)
    if not current_job().first("limit", child, timeout=1):
        child.cancel()
    try:
        return child.result()
    except mortarmq.ChildFailed:
        return "stopped"


@app.task
def child_error() -> tuple[str, bool] | None:
    try:
        return current_job().call("child", declined, False)
    except mortarmq.ChildFailed as error:
        return f"{error.type}", "no funds" in error.message


@app.task
def orphan() -> None:
    note("orphan", current_job().id)
    pause()


@app.task
def leave_child() -> None:
    current_job().start("child", orphan)


@app.task
def collect() -> list[int]:
    pause()
    return list(iter(lambda: current_job().wait_for_signal("add", timeout=0), None))


@app.task
def clean_up(ended: mortarmq.Ended) -> None:
    note("cleanup", "hook")


@app.task(on_cancel=clean_up)
def cancellable() -> None:
    try:
        pause()
    except mortarmq.JobCancelled:
        note("cleanup", "except")
        raise


@app.task
def count_down(left: int) -> int:
    run("count", str(left))
    if left:
        current_job().restart(left - 1)
    return left


@app.task
def poll() -> bool:
    job = current_job()
    began = job.now()
    for _ in range(3):
        job.wait("pause", 1)
    return job.now() - began > timedelta(seconds=2.9)


@app.task
def stamps() -> None:
    note("stamps", f"{current_job().now()} {current_job().uuid('order')}")
    pause()


@app.task
def dice() -> None:
    note("dice", random.random())
    pause()


@app.task
def guarded() -> None:
    try:
        pause()
        run("guarded", "body")
    finally:
        run("guarded", "finally")


@app.task
def shortened() -> None:
    if not is_deployed("removal"):
        run("shortened", "audit")
    pause()
    run("shortened", "pay")


@app.task
def patched() -> bool:
    is_new = is_deployed("patch") and current_job().patched("new-path")
    run("patched")
    pause()
    return is_new
