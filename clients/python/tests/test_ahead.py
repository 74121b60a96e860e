"""Working ahead. The rules that all libraries share are in conformance/cases/ahead.yaml."""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import chores
import pytest
from conftest import Command, until
from proxy import Proxy
from test_events import groups

import mortarmq
from mortarmq._worker import ahead, batch_leases
from mortarmq.testing import Broker

# With these, every job is short and the window grows to eight, however slow the machine is.
PATIENT = {
    "_WORK_SECONDS_MIN": 600,
    "_WORK_SECONDS_MAX": 600,
    "WAIT_SECONDS_MAX": 600,
    "_JOBS_MAX": 8,
}


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in PATIENT.items():
        monkeypatch.setattr(ahead, name, value)


@pytest.fixture
def proxied(queue: mortarmq.Queue, proxy: Proxy) -> Iterator[mortarmq.Queue]:
    with mortarmq.Client(proxy.url) as client:
        yield client.queue(queue.name)


class Backlog:
    """Sixty jobs, and their handler. It stays in job 20 until the test lets it go on."""

    def __init__(self, queue: mortarmq.Queue) -> None:
        self.queue = queue
        self.runs: list[mortarmq.Job] = []
        self.go = threading.Event()
        for number in range(60):
            queue.publish(str(number))

    def __call__(self, job: mortarmq.Job) -> None:
        self.runs.append(job)
        if len(self.runs) == 20:
            self.go.wait()

    def wait_until_held(self) -> None:
        until(lambda: len(self.runs) == 20 and self.queue.info().ready < 40)

    def finish(self) -> None:
        self.go.set()
        until(lambda: len(self.runs) >= 60 and not self.queue.info().in_flight)
        assert sorted(int(job.text) for job in self.runs) == list(range(60))
        assert not any(job.failures for job in self.runs)


@pytest.mark.parametrize(
    ("run", "round_trip", "slots", "job_bytes", "size"),
    [
        (0.0009, 0.0001, 1, 100, 11),
        (0.0009, 0.0001, 8, 100, 88),
        (0.0009, 0.005, 1, 100, 16),
        (0.0009, 0.05, 1, 100, 22),
        (0.011, 0.0001, 8, 100, 0),
        (0.00001, 0.001, 1, 100, 256),
        (0.00001, 0.001, 1, 1 << 20, 4),
    ],
)
def test_window(run: float, round_trip: float, slots: int, job_bytes: int, size: int) -> None:
    """Goal: the window doubles up to its size, but only after a job has ended."""
    window = ahead.Window()
    window.add_round_trip(round_trip)
    for round in range(10):
        window.add_run(run)
        for _ in range(2):
            window.resize(slots, job_bytes)
            assert window.size == min(2**round, size)
    window.close()
    window.resize(slots, job_bytes)
    assert window.size == 0


def test_stop(patient: None, proxied: mortarmq.Queue) -> None:
    """Goal: held jobs go back while the running one has its grace."""
    backlog = Backlog(proxied)
    with proxied.worker(backlog, work_ahead=True, lease=600) as worker:
        backlog.wait_until_held()
        assert proxied.info().ready >= 32
        worker.stop()
        until(lambda: proxied.info().in_flight == 1)
        backlog.go.set()
    assert len(backlog.runs) == 20
    with proxied.worker(backlog):
        backlog.finish()
    assert max(job.attempt for job in backlog.runs) == 1


def test_overdue(patient: None, queue: mortarmq.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a job that was held for too long does not start, even if the timer has not rung."""
    backlog, returned = Backlog(queue), []
    give_back = ahead.Ahead.give_back

    def count(held: ahead.Ahead) -> None:
        returned.append(len(backlog.runs))
        give_back(held)

    with queue.worker(backlog, work_ahead=True):
        backlog.wait_until_held()
        monkeypatch.setattr(ahead.Ahead, "give_back", count)
        monkeypatch.setattr(ahead, "WAIT_SECONDS_MAX", 0)
        backlog.finish()
    assert returned[0] <= 21


def test_refill_fails(patient: None, proxied: mortarmq.Queue, proxy: Proxy) -> None:
    """Goal: a refill that fails strands no job, and repeats none."""
    backlog = Backlog(proxied)
    with proxied.worker(backlog, work_ahead=True, lease=600):
        backlog.wait_until_held()
        proxy.lose |= {"ack", "receive"}
        backlog.finish()


def test_acks_fail(patient: None, proxied: mortarmq.Queue, proxy: Proxy) -> None:
    """Goal: a worker whose acks fail stops taking jobs."""
    backlog = Backlog(proxied)
    with proxied.worker(backlog, work_ahead=True):
        backlog.wait_until_held()
        proxy.foreign["ack"] = (502, b"")
        proxy.seen.clear()
        backlog.go.set()
        until(lambda: proxy.seen.count("ack") >= 5)
        assert len(backlog.runs) < 50
        proxy.foreign.clear()
        backlog.finish()


def test_room_of_several_queues() -> None:
    """Goal: queues share the window, and none asks ahead while another needs a free slot."""
    held = ahead.Ahead(1, lambda: 0)
    busy = ahead.Source(print, print, may_wait=True, has_more=True)
    other = ahead.Source(print, print)
    held.sources, held.window.size = [busy, other], 8
    assert held.room(busy) == 0
    with held.receiving(other, 0, wait=1):
        assert held.room(busy) == 8
    other.may_wait = other.has_more = True
    with held.receiving(other, 5, wait=0):
        assert held.room(busy) == 3


def test_queues_take_turns(patient: None, mortarmq_broker: Broker) -> None:
    """Goal: jobs that need a free slot run beside a queue that never gets empty."""
    app, order = mortarmq.App(), []

    @app.task
    def chore() -> None:
        order.append(mortarmq.current_job().queue)
        if order[-1] == "endless":
            chore.options(queue="endless").publish()

    for _ in range(30):
        chore.options(queue="endless").publish()
    with app.worker("endless", "once"):
        until(lambda: len(order) > 30)
        for job in [chore.options(queue="once", attempts=1).publish() for _ in range(5)]:
            job.result()


def test_crash(command: Command, mortarmq_client: mortarmq.Client) -> None:
    """Goal: the crash of a process costs the jobs behind it nothing."""
    settings = f"from mortarmq._worker import ahead\nvars(ahead).update({PATIENT})\n"
    Path("patient.py").write_text(f"from chores import app\n{settings}")
    short = chores.attempt.options(attempts=2)
    jobs = [short.publish() for _ in range(20)]
    crash = chores.crashes.options(attempts=2).publish()
    jobs += [short.publish() for _ in range(20)]
    command("worker patient")
    until(lambda: mortarmq_client.queue("default").info().ready < 20)
    Path("waiting").touch()
    assert crash.wait().state == "dead"
    assert {job.result() for job in jobs} == {1}


def test_kills(mortarmq_broker: Broker, tmp_path: Path) -> None:
    """Goal: a job that a killed worker had only prefetched survives one transient error."""
    line = [sys.executable, str(Path(__file__).with_name("kills.py")), "5", "ahead", "after"]
    env = os.environ | {"MORTARMQ_URL": mortarmq_broker.url}
    counts = json.loads(subprocess.check_output(line, cwd=tmp_path, env=env, timeout=120))
    assert counts["only_prefetched"] > 0
    assert counts["only_prefetched_and_dead"] == 0


def test_acks_do_not_wait_for_a_refill(patient: None, queue: mortarmq.Queue) -> None:
    """Goal: finished jobs are acknowledged while a long job runs, and the window is still full."""
    backlog = Backlog(queue)
    with queue.worker(backlog, work_ahead=True):
        backlog.wait_until_held()
        until(lambda: (info := queue.info()).ready + info.in_flight == 41)
        backlog.finish()


@pytest.mark.parametrize(
    ("options", "of_worker", "leased"),
    [({}, {}, 20), ({"interval": "1ms"}, {}, 10), ({}, {"work_ahead": False}, 10)],
)
def test_next_batch(options, of_worker, leased, mortarmq_broker, monkeypatch) -> None:
    """Goal: the next batch is fetched during a call, and a stop gives it back."""
    monkeypatch.setattr(batch_leases, "WAIT_SECONDS_MAX", 600)
    app, calls, go = mortarmq.App(name="shop"), [], threading.Event()
    orders = app.topic("orders", int)

    @orders.batch_subscriber("store", start="earliest", size=10, **options)
    def store(events):
        calls.append([(event.value, event.attempt) for event in events])
        if len(calls) == 3:
            go.wait()

    orders.publish_many(range(100))
    with app.worker(**of_worker) as worker:
        until(lambda: len(calls) == 3 and groups(app)["orders/store"]["ready"] == 80 - leased)
        worker.stop()
        until(lambda: groups(app)["orders/store"]["in_flight"] == 10)
        go.set()
    with app.worker():
        until(lambda: sum(map(len, calls)) == 100)
    assert sorted(each for call in calls for each in call) == [(n, 1) for n in range(100)]
