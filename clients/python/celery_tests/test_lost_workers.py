"""Workers that are shut down cold, or killed again and again."""

import signal
import time
from pathlib import Path

import pytest
from celery import VERSION, chord
from conftest import LEASE_SECONDS, kill, needs_celery, notes, on_both, outcome, until


@on_both
def test_a_cold_shutdown_of_gevent(site):
    worker = site.worker("-P gevent")
    site.send("late", "late", "gate")
    until(lambda: notes()["began late"])
    worker.send_signal(signal.SIGQUIT)
    worker.wait()
    if site.is_redis:
        with site.app.connection() as connection:
            client = connection.default_channel.client
            kept = client.llen("celery") + client.hlen("unacked")
        assert kept == (VERSION < (5, 5))  # later versions acknowledge the killed task
        return
    Path("gate").touch()
    site.worker()
    site.drain()
    assert notes()["began late"] == 2


def test_a_worker_that_hangs_after_a_failed_stop_keeps_no_task(site):
    Path("fail to stop").touch()
    worker = site.worker()
    early, late = site.send("early", "early", "gate"), site.send("late", "late", "gate")
    until(lambda: notes()["began early"] and notes()["began late"])
    worker.send_signal(signal.SIGTERM)
    until(lambda: "Error on stopping Pool" in Path("w1@test.log").read_text())
    Path("gate").touch()
    site.worker()
    site.drain()
    assert worker.poll() is None
    assert (outcome(early), outcome(late), notes()["began early"]) == ("early", "late", 1)


@on_both
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_tasks_resume_together_after_two_kills(site, pool):
    if site.is_redis and pool != "threads":
        pytest.skip("one pool shows it")
    for number in range(3):
        site.send("late", "long", "gate", task_id=str(number))
    if not site.is_redis:
        site.options["lease"] = 2
    for runs in 3, 6, 9:
        worker = site.worker(f"-c 3 -P {pool} --without-mingle")
        until(lambda: notes()["began long"] >= runs)  # noqa: B023
        kill(worker)
        if site.is_redis:
            time.sleep(LEASE_SECONDS)
    assert "runs alone" not in Path("w3@test.log").read_text()
    if not site.is_redis:
        assert [job.info().attempts for job in map(site.queue.find, "012")] == [3, 3, 3]


@on_both
def test_a_kill_while_celery_polls_for_a_chord(site, tmp_path):
    site.config["result_backend"] = f"file://{tmp_path}"  # it cannot count a chord's tasks
    Path("hold the chord").touch()
    worker, task = site.worker(), site.app.signature
    member = task("echo", ["member"], task_id="member")
    body = chord([member], app=site.app)(task("echo"))
    until(lambda: notes()["began unlock"] and site.app.AsyncResult("member").ready())
    if site.is_redis:
        with site.app.connection() as connection:
            client = connection.default_channel.client
            until(lambda: client.llen("celery") + client.hlen("unacked") == 0)  # a kill loses it
        return
    until(lambda: len(list(site.queue.jobs())) == 1)
    kill(worker)
    Path("hold the chord").unlink()
    site.worker()
    [dead] = site.dead(1)
    assert (dead.task, body.state) == ("celery.chord_unlock", "PENDING")
    site.queue.job(dead.id).retry()
    assert outcome(body) == ["member"]


def test_healthy_tasks_finish_beside_one_that_kills_its_worker(site):
    def keep_a_worker():
        if not workers or workers[-1].poll() is not None:
            workers.append(site.celery("w@test", "worker -c 3 -P threads --without-mingle"))
        return all(each.ready() for each in healthy)

    site.options["lease"] = 1
    site.queue.create(retry_backoff_base_ms=0, probation=0)
    site.send("poison")
    workers, healthy = [], [site.send("nap", 2) for _ in range(2)]
    until(keep_a_worker)
    assert all(each.successful() for each in healthy)
    assert "has lost 5 workers, so it runs alone" in Path("w@test.log").read_text()


@needs_celery(7, "a lost process always fails its task")
def test_no_dead_letter_if_celery_recovers_from_a_loss(site):
    whole = site.send("survives_early", "worker")
    site.celery("w0@test", "worker -c 1").wait()
    site.worker()
    results = [whole, *(site.send(f"survives_{name}", name) for name in ("early", "late"))]
    results.append(site.send("echo", "crash after the result"))
    assert list(map(outcome, results)) == ["worker", "early", "late", "crash after the result"]
    site.drain()
    assert not site.queue.info().dead_letters
