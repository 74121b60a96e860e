"""Publishes, lets the worker command run, and looks at the results."""

import subprocess
import sys
from collections.abc import Generator
from datetime import timedelta

import pytest
from django.db import connection, models, transaction
from django.utils import timezone

from mortarmq._convert.digest import digest
from mortarmq.django import app
from mortarmq.django._backend import exceptions, signals
from mortarmq.django.testing import rolled_back
from mortarmq.testing import Simulation, SimulationFailure

from .events import orders
from .tasks import (
    async_workflow,
    bill,
    fail_once,
    look_up,
    lose_connection,
    repeat,
    timed_steps,
    workflow,
)


class Customer(models.Model):
    name = models.TextField()


def check_simulation() -> None:
    with connection.schema_editor() as editor:
        editor.create_model(Customer)

    @app.task
    async def greet() -> None:
        await Customer.objects.aupdate(name="dear Anna")

    @app.task
    def sign_up() -> None:
        with transaction.atomic(durable=True):
            Customer.objects.create(name="Anna")
            greet.publish_on_commit()

    @rolled_back()
    def scenario(sim: Simulation) -> None:
        sign_up.publish_on_commit()
        sim.run()
        assert [customer.name for customer in Customer.objects.all()] == ["dear Anna"]

    with pytest.raises(SimulationFailure, match="fails with: crash before sign_up ends"):
        app.simulate(scenario)
    app.simulate(scenario, plan="crash before greet ends")
    assert not Customer.objects.exists()


def check() -> None:
    check_simulation()
    assert digest(Customer(1, "Anna")) == digest(Customer(1, "Anne")) != digest(Customer(2, "Anna"))
    results = []

    @app.around_run
    def keep_result(_: object) -> Generator[None, object]:
        results.append((yield))

    with app.testing() as t:
        with transaction.atomic():
            lose_connection.publish_on_commit()
            transaction.set_rollback(True)
        later = repeat.using(run_after=timezone.now() + timedelta(days=2)).enqueue("a", 2)
        assert [job.delay.days for job in t.jobs] == [1]
        t.drain()
        assert repeat.get_result(later.id).return_value == "aa"
        assert results == ["aa"]

        ends = []
        signals.task_finished.connect(lambda task_result, **_: ends.append(task_result), weak=False)
        workflow.enqueue()
        async_workflow.enqueue()
        t.drain()
        assert [result.return_value for result in ends] == [2, 6]  # a suspension is no end

        look_up.enqueue("anna")
        t.drain(raise_errors=False)
        assert (ends[-1].status, t.jobs[-1].result) == ("FAILED", ["rejected", "anna"])

    flows = [workflow.enqueue(), async_workflow.enqueue()]
    lost = [lose_connection.publish() for _ in range(2)]
    timed = timed_steps.publish()
    done = repeat.using(priority=80, queue_name="other").enqueue("é", times=2)
    large, too_large = repeat.enqueue("x" * 70_000, 0), repeat.enqueue("x", 5_000_000)
    failed, retried = fail_once.enqueue(), fail_once.using(backend="retried").enqueue()
    assert repeat.get_result(done.id) == done
    assert app.client.queue("other").job(done.id).info().state == "ready"
    assert [job.priority for job in app.client.queue("other").jobs()] == ["highest"]
    with pytest.raises(TypeError, match="typo"):
        repeat.enqueue("x", 1, typo=1)
    with pytest.raises(TypeError, match="use text as keys"):
        repeat.enqueue([{7: "x"}], 1)

    with transaction.atomic():
        orders.publish_on_commit(0)
        transaction.set_rollback(True)
    with transaction.atomic():
        orders.publish_on_commit(1, key="anna")
        orders.publish_on_commit(2, key="anna")
    synced = subprocess.check_output([sys.executable, "-m", "django", "mortarmq_sync"], text=True)
    assert "subscriber orders/billing: created, and will read 2 stored events" in synced

    subprocess.check_call([sys.executable, "-m", "django", "mortarmq_worker", "--until-end"])

    assert (bill.lag(), bill.dead()) == (0, [])
    assert [job.info().state for job in lost] == ["done", "done"]
    assert [flow.task.get_result(flow.id).return_value for flow in flows] == [2, 6]
    assert timed.result() == [True, False]
    found = repeat.get_result(done.id)
    assert (found.task, found.args, found.kwargs) == (done.task, ["é"], {"times": 2})
    for result in large, too_large, failed, retried:
        result.refresh()
    assert (found.return_value, large.return_value, retried.return_value) == ("éé", "", retried.id)
    assert (found.attempts, failed.attempts, retried.attempts) == (1, 1, 2)
    assert failed.status == too_large.status == "FAILED"
    assert "does not fit" in too_large.errors[0].traceback
    assert failed.errors[0].exception_class is KeyError
    for id in "", "default:nothing", "unknown:1", f"default:{lost[0].id}":
        with pytest.raises(exceptions.TaskResultDoesNotExist):
            repeat.get_result(id)
