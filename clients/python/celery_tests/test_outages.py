"""A broker that is frozen or away must neither repeat a task nor cost one."""

import threading
import time
from pathlib import Path

import pytest
from celery import chord
from conftest import kill, notes, on_both, outcome, until

from mortarmq import UnavailableError
from mortarmq.celery._broker import Broker


@on_both
def test_a_publish_that_celery_repeats_runs_once(site):
    site.options |= {"visibility_timeout": 600} if site.is_redis else {"timeout": 2, "lease": 600}
    site.worker("-c 3 -P threads")
    task = site.app.signature

    def begin(run):
        first = task("late", [run, run])
        (first.clone() | task("early", [f"chain {run}"], immutable=True)).delay()
        first.clone().apply_async(link=task("early", [f"link {run}"], immutable=True))
        chord([first.clone()], app=site.app)(task("early", [f"chord {run}"], immutable=True))
        until(lambda: notes()[f"began {run}"] == 3)

    begin("warm")  # each thread connects
    Path("warm").touch()
    until(lambda: all(notes()[f"began {kind} warm"] for kind in ("chain", "link", "chord")))
    begin("frozen")
    with site.frozen():
        Path("frozen").touch()
        time.sleep(3)
    names = [f"began {kind} frozen" for kind in ("chain", "link", "chord")]
    until(lambda: all(notes()[name] for name in names))
    if not site.is_redis:
        site.drain()
    assert [notes()[name] for name in names] == [1, 1, 1]


@pytest.mark.parametrize("protocol", [1, 2])
def test_only_a_repeat_of_a_failed_publish_is_dropped(site, protocol, monkeypatch):
    app = site.new_app(task_protocol=protocol)
    create, publish = app.amqp.create_task_message, Broker.publish

    def send(message):
        with app.producer_or_acquire() as producer:
            app.amqp.send_task_message(producer, "early", message, retry=False)

    # A frozen broker would not do: it may drop a request whose client has already left.
    def lose_the_answer(*args):
        publish(*args)
        raise UnavailableError("no answer in time")

    message = create("same", "early", ["same"])
    with monkeypatch.context() as patch:
        patch.setattr(Broker, "publish", lose_the_answer)
        with pytest.raises(UnavailableError):
            send(message)
    assert site.queue.info().ready == 1
    send(message)  # as Celery 5.7 repeats the publish of a callback
    assert site.queue.info().ready == 1
    send(create("same", "early", ["same"]))
    assert len(list(site.queue.jobs())) == 2


@on_both
@pytest.mark.parametrize("retry", [True, False])
def test_a_first_publish_waits_for_a_frozen_broker(site, retry):
    site.config["broker_connection_timeout"] = 0.5
    site.app.backend.get_state("warm up")
    sent = threading.Event()
    sender = threading.Thread(target=lambda: site.send("echo", 1, retry=retry) and sent.set())
    with site.frozen():
        sender.start()
        time.sleep(4)
    sender.join()
    assert sent.is_set()


@on_both
@pytest.mark.parametrize(
    "flags", ["--time-limit 3", "--soft-time-limit 3", "-P gevent --time-limit 3"]
)
def test_prefetched_tasks_outlast_their_time_limit_in_an_outage(site, flags):
    if site.is_redis and "gevent" in flags:
        pytest.skip("on Redis, a greenlet may use up its limit while it waits for its ack")
    site.options |= {"visibility_timeout" if site.is_redis else "lease": 600}
    site.worker(flags)
    for _ in range(2):
        site.send("early", "first", "gate", time_limit=600, soft_time_limit=599)
    until(lambda: notes()["began first"] == 2)
    results = [site.send("early", str(number)) for number in range(4)]
    until(lambda: notes()[f"received {results[0].id}"])
    with site.frozen():
        Path("gate").touch()
        time.sleep(5)
    assert [outcome(each) for each in results] == ["0", "1", "2", "3"]
    if not site.is_redis:
        site.drain()
        assert not site.queue.info().dead_letters
    assert [notes()[f"began {number}"] for number in range(4)] == [1] * 4


def test_a_postponed_task_still_begins_at_most_once(site):
    worker = site.worker("-c 1")
    site.send("early", "first", "gate")
    second = site.send("early", "second", "never", time_limit=20)
    until(lambda: notes()["began first"] and notes()[f"received {second.id}"])
    with site.frozen():
        Path("gate").touch()
        time.sleep(3)
    until(lambda: notes()["began second"])
    kill(worker)
    site.worker()
    assert (outcome(second), notes()["began second"]) == ("WorkerLostError", 1)


def test_a_task_whose_start_is_rejected_waits(site, monkeypatch):
    """Goal: the worker does not get the task again immediately, and fail in a tight loop."""
    monkeypatch.setenv("SHOP_OLD_FORMAT", "1")
    site.worker()
    site.send("early", "rejected")
    until(lambda: "does not start" in Path("w1@test.log").read_text())
    assert outcome(site.send("late", "other")) == "other"
    assert [job.attempts for job in site.queue.jobs() if job.task == "early"] == [1]
