"""An eager app runs each job within its publish, without a broker."""

import asyncio
import contextvars
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import mortarmq


@pytest.fixture
def app():
    return mortarmq.App(edition="0.9", eager=True)


def test_a_job_runs_once_in_the_callers_context_and_depth_first(app):
    tenant, calls = contextvars.ContextVar("tenant"), []

    @app.task
    def inner() -> str:
        calls.append("inner")
        return mortarmq.current_job().step("read", tenant.get)

    @app.task
    def outer() -> str:
        calls.append("before")
        name = mortarmq.current_job().step("publish", lambda: inner.publish().result())
        calls.append("after")
        return name

    tenant.set("acme")
    job = outer.options(delay="1h").publish()
    assert calls == ["before", "inner", "after"]
    assert outer.job(job.id).result() == outer.submit().result().result() == "acme"


def test_failures_are_retried_and_then_logged_or_raised(app, caplog):
    runs = []

    @app.task
    def clean(ended: mortarmq.Ended) -> None:
        runs.append(ended.state)

    @app.task(attempts=2, on_dead=clean)
    def fail() -> None:
        runs.append("run")
        raise KeyError("paper")

    with pytest.raises(mortarmq.JobFailedError, match="paper"):
        fail.publish().result()
    assert runs == ["run", "run", "dead"]
    assert "KeyError: 'paper'" in caplog.text
    app.eager = "raise"
    with pytest.raises(KeyError):
        fail.publish()


def test_workflows_run_in_threads_and_in_an_event_loop(app):
    @app.task
    async def double(n: int) -> int:
        return 2 * n

    @app.task
    def total(n: int) -> int:
        job = mortarmq.current_job()
        job.wait("pause", "1d")
        return sum(job.map("parts", double, range(n)))

    async def from_loop():
        return await (await total.apublish(3))

    with ThreadPoolExecutor(4) as pool:
        totals = pool.map(lambda n: total.publish(n).result(), range(12))
    assert list(totals) == [n * (n - 1) for n in range(12)]
    assert asyncio.run(from_loop()) == 6


def test_it_refuses_what_needs_a_broker(app):
    @app.task
    def approve() -> None:
        mortarmq.current_job().wait_for_signal("approved", timeout="1d")

    with pytest.raises(mortarmq.InvalidError, match="waits for a signal"):
        approve.publish()
    with pytest.raises(mortarmq.InvalidError, match="not its task"):
        app.declare("foreign")(lambda: None).publish()
    with pytest.raises(ValueError, match="is eager"):
        app.worker()
    with pytest.raises(TypeError, match="eager is True"):
        app.eager = "False"
    with app.testing() as recorder:
        approve.publish()
        assert recorder.jobs[0].state == "ready"


def test_it_forgets_old_jobs(app):
    task = app.task("seven")(lambda: 7)
    jobs = [task.publish() for _ in range(1001)]
    assert jobs[1].result() == 7
    with pytest.raises(mortarmq.NotFoundError):
        jobs[0].result()


def test_django_follows_its_setting():
    script = """if True:
        from django.conf import settings
        from django.test import override_settings
        settings.configure(MORTARMQ={"eager": True})
        from mortarmq.django import app
        with override_settings(MORTARMQ={}):
            assert not app.eager
        assert app.task("seven")(lambda: 7).publish().result() == 7
    """
    subprocess.check_call([sys.executable, "-c", script])
