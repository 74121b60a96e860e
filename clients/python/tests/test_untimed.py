"""Workflows whose calls a worker of release 0.11.0 saved without an edition, on a real broker."""

import asyncio
import contextlib
import hashlib
import json
import urllib.request
from collections.abc import Callable, Iterator
from datetime import date
from typing import Any

import pydantic
import pytest
from conftest import until

import mortarmq
from mortarmq.testing import Broker


class OldWorker:
    """Sends the requests of such a worker, which have no facts."""

    def __init__(self, url: str) -> None:
        self.url = url

    def post(self, path: str, body: Any = None, level: str = "5") -> Any:
        headers = {"Content-Type": "application/json", "Mortarmq-Workflows": level}
        data = None if body is None else json.dumps(body).encode()
        url = f"{self.url}/v1/topics/default{path}"
        with urllib.request.urlopen(
            urllib.request.Request(url, data, headers, method="POST")
        ) as answer:
            return json.load(answer)

    def receive(self) -> None:
        self.receipt = self.post("/receive?wait=30s")["items"][0]["receipt"]

    def save(self, *names: str) -> None:
        for name in names:
            self.post("/save", {"items": [{"receipt": self.receipt, "name": name, "value": name}]})

    def wait(self, signal: str) -> None:
        body = {"receipt": self.receipt, "name": signal, "kind": "signal", "signal": signal}
        assert self.post("/wait", body)["suspended"]

    def wait_for_any(self, *signals: str) -> None:
        for signal in signals:
            wait = {"action": "wait", "name": signal, "kind": "signal", "signal": signal}
            self.post("/step", wait | {"receipt": self.receipt, "hold": True})
        self.post("/step", {"receipt": self.receipt, "action": "suspend", "steps": signals})


@pytest.fixture
def old(mortarmq_broker: Broker) -> OldWorker:
    return OldWorker(mortarmq_broker.url)


@pytest.fixture
def app(mortarmq_broker: Broker) -> Iterator[mortarmq.App]:
    app = mortarmq.App(defaults={"attempts": 1})
    with app.client:
        yield app


def begin(old: OldWorker, task: Any, *steps: str) -> Any:
    """Publish a job that has saved `steps`, and whose wait for "go" has just ended."""
    job = task.publish()
    old.receive()
    old.save(*steps)
    old.wait("go")
    job.signal("go")
    return job


def hold_of(app: mortarmq.App, job: Any) -> str:
    with app.worker():
        until(lambda: job.info().held or job.info().has_ended)
    return job.info().raw["held"]["error"]


@pytest.mark.parametrize("is_low_level", [False, True])
def test_a_wait_without_an_order(app: mortarmq.App, old: OldWorker, is_low_level: bool) -> None:
    """Goal: it returns before the steps that followed it, also in each later replay."""
    effects = []

    @app.task
    def order() -> list[object]:
        job = mortarmq.current_job()
        values = [job.wait_for_signal("paid"), job.step("pack", effects.append, "pack")]
        job.wait_for_signal("go")
        job.step("ship", effects.append, "ship")
        job.wait("pause", 0.05)
        return values

    job = order.publish()
    old.receive()
    old.wait("paid")
    job.signal("paid", "card")
    old.receive()
    old.save("pack")
    old.wait("go")
    job.signal("go")
    with app.get_queue("default").worker(lambda _: order()) if is_low_level else app.worker():
        until(lambda: job.info().held or job.info().has_ended)
    assert (job.result(0), effects) == (["card", "pack"], ["ship"])


@pytest.mark.parametrize("signals", [("paid", "expired"), ("expired", "paid")], ids="-".join)
@pytest.mark.parametrize("cancels_loser", [False, True])
def test_a_race_whose_loser_ends_after_the_upgrade(
    app: mortarmq.App, old: OldWorker, signals: tuple[str, str], cancels_loser: bool
) -> None:
    """Goal: the winner stays the same, although a cancelled loser ends without an order."""
    effects = []

    @app.task
    async def order() -> list[str]:
        job = mortarmq.current_async_job()

        async def wait(signal: str) -> str:
            await job.wait_for_signal(signal)
            return signal

        waits = [asyncio.create_task(wait(signal)) for signal in signals]
        done, pending = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for loser in pending if cancels_loser else ():
            loser.cancel()
        winners = sorted(task.result() for task in done)
        await job.step(f"handle {winners[0]}", effects.append, winners[0])
        await job.wait_for_signal("shipped")
        return winners

    job = order.publish()
    old.receive()
    old.wait_for_any(*signals)
    job.signal("paid")
    with app.worker():
        until(lambda: effects and job.info().suspended)
        job.signal("expired")
        job.signal("shipped")
        until(lambda: job.info().held or job.info().has_ended)
    assert job.info().raw.get("held") is None
    assert (job.result(0), effects) == (["paid"], ["paid"])


@pytest.mark.parametrize("is_parallel", [False, True])
def test_saved_steps_in_another_order(app: mortarmq.App, old: OldWorker, is_parallel: bool) -> None:
    @app.task
    async def order() -> list[str]:
        job, lock = mortarmq.current_async_job(), asyncio.Lock()

        async def step(name: str) -> str:
            async with lock:
                return await job.step(name, str, "again")

        values = await asyncio.gather(*map(step, "cab")) if is_parallel else []
        values = values or [await step(name) for name in "cab"]
        await job.wait_for_signal("go")
        return values

    job = begin(old, order, "a", "b", "c")
    with app.worker():
        until(lambda: job.info().held or job.info().has_ended)
    assert job.result(0) == ["c", "a", "b"]


def test_a_new_item_before_saved_ones(app: mortarmq.App, old: OldWorker) -> None:
    paid = []

    @app.task
    def credit() -> None:
        for name in "cab":
            mortarmq.current_job().step(name, paid.append, name)

    assert "has not made the saved calls 'a', 'b'" in hold_of(app, begin(old, credit, "a", "b"))
    assert not paid


def test_a_caught_exception_has_a_way_out(app: mortarmq.App, old: OldWorker) -> None:
    """Goal: the customer who was invoiced, because the charge had failed, is not charged too."""
    effects, failed_before = [], set()

    @app.task
    def order() -> str:
        job = mortarmq.current_job()
        for month in range(2):
            name = f"charge-{month}"
            if (job.workflow_id, name) in failed_before:
                job.step(f"invoice-{month}", effects.append, "invoice")
            else:
                job.step(name, lambda: effects.append(name))  # noqa: B023
            if month == 0:
                job.wait_for_signal("go")
        return "shipped"

    job = begin(old, order, "invoice-0")
    assert "without calling the step" in hold_of(app, job)
    failed_before.add((job.id, "charge-0"))
    old.post(f"/jobs/{job.id}/wake")
    with app.worker():
        assert (job.result(), effects) == ("shipped", ["charge-1"])


@pytest.mark.parametrize("is_old", [True, False])
@pytest.mark.parametrize("place", ["step", "status", "child", "result"])
def test_a_value_that_json_changes(app: mortarmq.App, old: OldWorker, place: str, is_old) -> None:
    def load() -> dict[str, Any]:
        return {"day": date(2030, 1, 1)}

    @app.task
    def mail(data: dict[str, Any]) -> None: ...

    @app.task
    def order() -> dict[str, Any] | None:
        job = mortarmq.current_job()
        job.wait_for_signal("go")
        {
            "step": lambda: job.step("load", load),
            "status": lambda: job.set_status("stage", load()),
            "child": lambda: job.call("mail", mail, load()),
            "result": lambda: None,
        }[place]()
        return load() if place == "result" else None

    job = begin(old, order) if is_old else order.publish()
    job.signal("go")
    with app.worker():
        assert job.wait().state == ("done" if is_old else "dead")


class Parcel(pydantic.BaseModel):
    id: int
    carrier: str = "post"


@pytest.mark.parametrize("first", [1, 9])
def test_a_half_started_map(app: mortarmq.App, old: OldWorker, first: int) -> None:
    """Goal: the hash over all fields of the items is accepted, and that of other items is not."""

    @app.task(queue="labels")
    def label(parcel: Parcel) -> int:
        return parcel.id

    @app.task
    def ship() -> list[int]:
        return list(mortarmq.current_job().map("labels", label, [Parcel(id=first), Parcel(id=2)]))

    app.sync()
    job, value = ship.publish(), '{"parcel":{"id":1,"carrier":"post"}}'
    mark = json.dumps({"hash": hashlib.sha256(f"{value}\n".encode()).hexdigest()})
    old.receive()
    spawn = {"receipt": old.receipt, "name": "labels", "queue": "labels", "first": 0, "mark": mark}
    old.post("/spawn", spawn | {"items": [{"task": label.name, "value": value}]})
    old.post("/nack", {"receipts": [old.receipt], "release": True})
    with app.worker():
        info = job.wait()
    assert info.result.json() == [1, 2] if first == 1 else "have changed" in info.error


class Declined(Exception):
    pass


class Expired(Declined):
    pass


def charge() -> None:
    raise Expired("the card has expired")


EXPECTED = (Declined, KeyError)


def names_it() -> None:
    try:
        mortarmq.current_job().step("charge", charge)
    except Declined:
        print("it is invoiced")


def lists_it() -> None:
    with contextlib.suppress(*EXPECTED):
        mortarmq.current_job().step("charge", charge)


@pytest.mark.parametrize(
    ("pay", "is_old", "named"),
    [(names_it, False, "Declined"), (lists_it, True, "Expired"), (lists_it, False, "")],
)
def test_an_except_for_the_exception_of_a_step(
    app: mortarmq.App, old: OldWorker, pay: Callable[[], None], is_old: bool, named: str, caplog
) -> None:
    @app.task
    def order() -> None:
        mortarmq.current_job().wait_for_signal("go")
        pay()

    job = begin(old, order) if is_old else order.publish()
    job.signal("go")
    with app.worker():
        error = job.wait().error
    for text in error, caplog.text:
        assert (f"so `except {named}" in text) == bool(named)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_caught", [False, True])
def test_drain_explains_such_an_except_at_the_first_failure(is_async, is_caught, caplog) -> None:
    async def acharge() -> None:
        charge()

    async def awaits() -> None:
        await mortarmq.current_job().step("charge", acharge)

    async def awaits_and_names_it() -> None:
        with contextlib.suppress(Declined):
            await awaits()

    handlers = (awaits, awaits_and_names_it) if is_async else (lists_it, names_it)
    app = mortarmq.App()
    order = app.task("order", attempts=2)(handlers[is_caught])
    with app.testing() as recorder, pytest.raises(Expired) as raised:
        order.publish()
        recorder.drain()
    text = "".join(getattr(raised.value, "__notes__", [caplog.text]))
    assert ("so `except " in text, "so `except Declined`" in text) == (is_caught, is_caught)


def test_a_worker_without_a_level_gets_no_workflow(app: mortarmq.App, old: OldWorker) -> None:
    @app.task
    def order() -> None:
        mortarmq.current_job().wait_for_signal("go")

    with app.worker():
        job = order.publish()
        until(lambda: job.info().suspended)
    job.signal("go")
    assert old.post("/receive?wait=200ms", level="")["items"] == []
    with app.worker():
        job.result()
