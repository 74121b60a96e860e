"""A worker does no harm after a freeze, at a stop, after a crash, or after a job's chdir."""

import io
import logging
import os
import signal
import threading
from collections import Counter
from pathlib import Path

import pytest
from conftest import Command, Spawn, output, until

import mortarmq
from mortarmq._worker import leases
from mortarmq.testing import Broker

# With SUSPENDS, the monotonic clock stands still during the freeze, as on a suspended machine.
FROZEN = """
import signal
lost = 0
time.monotonic = lambda real=time.monotonic: real() - lost
sys.setswitchinterval(1)  # the handler continues before the I/O loop can learn anything

def handle(job):
    global lost
    job.step("pack", print, "runs")
    began = time.monotonic()
    signal.raise_signal(signal.SIGSTOP)  # after os.kill, this thread could run on briefly
    lost = (time.monotonic() - began) * SUSPENDS
    try:
        job.step("ship", print, "ships")
    finally:
        print("ends")

queue.work(handle, lease="500ms")
"""

APP = """
import os, pathlib, time, mortarmq
app = mortarmq.App(defaults={"attempts": 1})

def wait_for(file):
    while not pathlib.Path(file).exists():
        time.sleep(0.02)

@app.on_settled
def report(run):
    time.sleep(0.1)  # time for the next job to crash this process
    print("settled", run.task, run.state)

@app.task("crashes")
def crashes():
    os._exit(3)

@app.task("long", queue="jobs")
def long():
    time.sleep(1.2)
    return mortarmq.current_job().step("a", lambda: mortarmq.current_job().attempt)

@app.task("where")
def where(then: str = "", until: str = "/") -> str:
    before = os.getcwd()
    os.chdir(then or before)
    wait_for(until)
    return before
"""

STEPS = """
import pathlib, mortarmq
app = mortarmq.App(defaults={"queue": "jobs"})

def send(name):
    pathlib.Path(name).touch()
    while not pathlib.Path("go").exists():
        mortarmq.current_job().sleep(0.02)

@app.task("pays", timeout=OF_TASK)
def pays():
    for name in "ab":
        mortarmq.current_job().options(at_most_once=True, timeout=OF_STEP).step(name, send, name)

@app.task("endless")
def endless():
    mortarmq.current_job().options(at_most_once=True).step("c", send, "endless")

def work():
    app.work(concurrency=2)
"""


@pytest.mark.parametrize("suspends", [False, True])
def test_thawed_worker_begins_no_step(queue: mortarmq.Queue, spawn: Spawn, suspends: bool) -> None:
    job = queue.publish("1")
    frozen = spawn(f"SUSPENDS = {suspends}\n{FROZEN}")
    assert frozen.stdout.readline() == "runs\n"
    with queue.worker(lambda job: [job.step(name, print) for name in ("pack", "ship")]):
        assert job.wait().state == "done"
    frozen.send_signal(signal.SIGCONT)
    assert frozen.stdout.readline() == "ends\n"


def test_long_job_keeps_its_lease_in_a_child(command: Command, queue: mortarmq.Queue) -> None:
    """Goal: a child, which does not see the renewals, continues after it has confirmed a lease."""
    Path("shop.py").write_text(APP)
    job = queue.publish({}, task="long")
    command("worker shop --lease 1s")
    assert job.result().json() == 1


@pytest.mark.parametrize(("grace", "state"), [(None, "done"), (0, "dead")])
def test_stop_waits_for_at_most_once(
    mortarmq_broker: Broker, monkeypatch: pytest.MonkeyPatch, grace: int | None, state: str
) -> None:
    """Goal: only a job with a timeout outlasts the grace, and only if that is the default."""
    monkeypatch.setattr(leases, "GRACE_SECONDS", 0)
    app, began, go = mortarmq.App(), threading.Barrier(3), threading.Event()

    def work() -> None:
        began.wait()
        while not go.is_set():
            mortarmq.current_job().sleep(0.02)

    timed = app.task("timed", at_most_once=True, timeout="1h")(work).publish()
    endless = app.task("endless", at_most_once=True, queue="other")(work).publish()
    with app.worker(concurrency=2, grace=grace) as worker:
        began.wait()
        worker.stop()
        assert endless.wait().state == "dead"
        go.set()
    assert timed.wait().state == state


@pytest.mark.parametrize("timeouts", ['"1h", None', 'None, "1h"'])
@pytest.mark.parametrize("is_supervised", [False, True])
def test_stop_waits_for_at_most_once_step(
    command: Command, spawn: Spawn, queue: mortarmq.Queue, timeouts: str, is_supervised: bool
) -> None:
    """Goal: a step with a time limit outlasts the grace, and the next one is left unbegun."""
    Path("shop.py").write_text(f"OF_TASK, OF_STEP = {timeouts}\n{STEPS}")
    pays, endless = (queue.publish({}, task=task) for task in ("pays", "endless"))
    work = "main(['worker', 'shop', '--concurrency', '2'])" if is_supervised else "shop.work()"
    worker = spawn(
        "sys.path.insert(0, '.')\n"
        "import shop\n"
        "from mortarmq._command.main import main\n"
        "from mortarmq._worker import leases\n"
        f"leases.GRACE_SECONDS = 0\n{work}"
    )
    until(lambda: Path("a").exists() and Path("endless").exists())
    worker.send_signal(signal.SIGTERM)
    until(lambda: endless.info().state != "running")
    Path("go").touch()
    assert worker.wait() == 0
    assert not Path("b").exists()
    command("worker shop")
    assert pays.wait().state == "done"


def test_crashes_lose_no_callback(command: Command, mortarmq_client: mortarmq.Client) -> None:
    Path("shop.py").write_text(APP)
    for task in ["where", *["crashes"] * 3]:
        mortarmq_client.queue("default").publish({}, task=task, attempts=1)
    assert command("worker shop --until-end").wait() == 0
    calls = Counter(line for line in output().splitlines() if line.startswith("settled"))
    assert calls == {"settled where done": 1, "settled crashes dead": 3}


@pytest.mark.parametrize("has_neighbour", [False, True])
def test_chdir_ends_with_its_job(
    command: Command, mortarmq_client: mortarmq.Client, has_neighbour: bool
) -> None:
    Path("shop.py").write_text(APP)
    queue = mortarmq_client.queue("default")
    command("worker shop --concurrency 2")
    if has_neighbour:
        neighbour = queue.publish({"until": "never"}, task="where")
        until(lambda: neighbour.info().state == "running")
    for _ in range(2):
        assert queue.publish({"then": "/"}, task="where").result().json() == os.getcwd()


def test_chdir_outlasts_another_job(queue: mortarmq.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(home := os.getcwd())

    def handle(job: mortarmq.Job) -> str:
        if job.text == "move":
            os.chdir("/")
            queue.publish("stay").wait()
        return os.getcwd()

    with queue.worker(handle, concurrency=2):
        assert queue.publish("move").wait().raw["result"] == "/"
    assert os.getcwd() == home


def test_traceback_forges_no_line(queue: mortarmq.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a formatter can still redact, and an ordinary traceback keeps its form."""

    class Redacting(logging.Formatter):
        def formatException(self, info):
            return super().formatException(info).replace("hunter2", "***")

    def handle(job: mortarmq.Job) -> None:
        raise ValueError(job.text)

    handler = logging.StreamHandler(log := io.StringIO())
    handler.setFormatter(Redacting())
    monkeypatch.setattr(logging.getLogger("mortarmq"), "handlers", [handler])
    with queue.worker(handle):
        for text in "hunter2\nERROR forged\x1b[2J", "plain":
            queue.publish(text, attempts=1).wait()
    assert "ValueError: ***\n  ERROR forged\\x1b[2J" in log.getvalue()
    assert "\nValueError: plain" in log.getvalue()


def test_result_that_cannot_be_stored_is_no_success(queue: mortarmq.Queue) -> None:
    job = queue.publish("x")
    with queue.worker(lambda _: object()):
        info = job.wait()
    assert (info.state, info.attempts) == ("dead", 1)
    assert "its result is refused" in info.error
