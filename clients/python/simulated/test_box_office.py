"""A box office in Django. Its switches turn on mistakes from public bug reports."""

import contextlib
import time
import uuid
from datetime import timedelta

import pytest
import requests
import responses
from django.db import DatabaseError, IntegrityError, connection, models, transaction
from django.utils import timezone

from mortarmq import current_job
from mortarmq.django import app
from mortarmq.django.testing import rolled_back
from mortarmq.testing import SimulationFailure

API = "https://api.invalid/"
mistake = ""


class Booking(models.Model):
    cart = models.TextField(unique=True)
    points = models.IntegerField(default=0)
    is_mailed = models.BooleanField(default=False)

    class Meta:
        app_label = "office"


class Ticket(models.Model):
    booking = models.OneToOneField(Booking, models.CASCADE)

    class Meta:
        app_label = "office"


def post(path, key):
    response = requests.post(API + path, headers={"Idempotency-Key": key})
    if mistake != "ignores 500":
        response.raise_for_status()


def charge() -> None:
    keys = {"no key": None, "fresh key": str(uuid.uuid4())}
    post("charge", keys.get(mistake, current_job().step_key))


def issue(id: int) -> None:
    def add_points():
        Booking.objects.filter(pk=id).update(points=models.F("points") + 10)

    if mistake == "counts twice":
        add_points()
        Ticket.objects.get_or_create(booking_id=id)
        return
    with contextlib.nullcontext() if mistake == "two commits" else transaction.atomic():
        if Ticket.objects.get_or_create(booking_id=id)[1]:
            add_points()


def mail(id: int) -> None:
    unmailed = Booking.objects.filter(pk=id, is_mailed=False)
    if mistake == "claims first" and not unmailed.update(is_mailed=True):
        return
    post("mail", f"mail-{id}")
    unmailed.update(is_mailed=True)


@app.task
def sell(id: int) -> None:
    job = current_job()
    job.step("hold", post, "hold", f"hold-{id}")
    try:
        job.wait("cooling off", "10m")
        job.step("charge", charge)
    finally:
        if mistake == "finally":
            post("release", f"release-{id}")
    job.step("release", post, "release", f"release-{id}")
    job.step("issue", issue, id)
    job.step("mail", mail, id)


@transaction.atomic
def on_checkout(cart):
    if mistake == "checks, then acts":  # two concurrent requests would both pass
        is_new = not Booking.objects.filter(cart=cart).exists()
        booking, _ = Booking.objects.get_or_create(cart=cart)
    else:
        booking, is_new = Booking.objects.get_or_create(cart=cart)
    if is_new or mistake == "trusts the webhook":
        (sell.publish if mistake == "plain publish" else sell.publish_on_commit)(booking.pk)


@pytest.fixture(scope="module", autouse=True)
def tables():
    with connection.schema_editor() as editor:
        editor.create_model(Booking)
        editor.create_model(Ticket)
    yield
    with connection.schema_editor() as editor:
        editor.delete_model(Ticket)
        editor.delete_model(Booking)


PATHS = ["hold", "charge", "release", "mail"]


def check_sale():
    assert {call.request.url for call in responses.calls} == {API + path for path in PATHS}
    assert Ticket.objects.get().booking.points == 10, "wrong points"


@responses.activate
def sale(sim, **options):
    for path in PATHS:
        responses.post(API + path)
    sim.database(**options)
    sim.http()
    sim.eventually("checkout", lambda: on_checkout("a"), may_repeat=True)
    sim.run()
    check_sale()


FINDINGS = {
    "no key": "charge took effect twice",
    "fresh key": "charge took effect twice",
    "trusts the webhook": "checkout again.*\n.*charge took effect twice",
    "plain publish": "sell is published before INSERT office_booking is committed",
    "finally": "while it only waits for cooling off",
    "ignores 500": "server error at POST api.invalid",
    "claims first": "crash after UPDATE office_booking #2",
    "two commits": "crash after INSERT office_ticket\n.*wrong points",
    "counts twice": "crash after UPDATE office_booking\n.*wrong points",
}


@pytest.mark.parametrize("name", FINDINGS)
def test_a_mistake_is_found(name, monkeypatch):
    monkeypatch.setitem(globals(), "mistake", name)
    with pytest.raises(SimulationFailure, match=FINDINGS[name]):
        app.simulate(sale)
    assert not Booking.objects.exists()


def test_the_correct_application_passes_and_nothing_stays_patched():
    before = dict(vars(transaction.Atomic)), requests.Session.send
    assert app.simulate(sale).exhaustive
    assert (vars(transaction.Atomic), requests.Session.send) == before


def test_a_plain_publish_can_be_allowed(monkeypatch):
    monkeypatch.setitem(globals(), "mistake", "plain publish")
    assert app.simulate(lambda sim: sale(sim, check_publishes=False), faults=0).plans == 1


def test_rolled_back_is_refused():
    with pytest.raises(SimulationFailure, match="without rolled_back"):
        app.simulate(rolled_back()(sale))


@app.task
def name_a_step(id: int) -> None:
    current_job().step(f"issue-{id}", issue, id)


@app.task
def catch_errors(id: int) -> None:
    with contextlib.suppress(IntegrityError):
        Ticket.objects.create(booking_id=id)
    with contextlib.suppress(IntegrityError):
        Ticket.objects.bulk_create([Ticket(booking_id=id)])
    with contextlib.suppress(DatabaseError), connection.cursor() as cursor:
        cursor.execute("SELECT * FROM missing")
    assert len(list(Ticket.objects.iterator())) == 1


@app.task
def poll(id: int) -> None:
    job = current_job()
    deadline, n = job.step("start", lambda: time.time() + 7000), 0
    while job.step(f"time-{n}", lambda: time.time()) < deadline and n < 9:
        job.wait(f"pause-{n}", job.now() + timedelta(hours=1))
        n += 1
    if n <= 2 and job.step("agree", lambda: abs(job.now() - timezone.now()) < timedelta(hours=1)):
        job.step("issue", issue, id)


@app.task
async def coroutine(id: int) -> None:
    with contextlib.suppress(IntegrityError):
        await Ticket.objects.acreate(booking_id=id)


@app.task
def through_outbox(id: int) -> None:
    with contextlib.suppress(KeyError), transaction.atomic():
        name_a_step.options(outbox=connection).publish(-1)
        raise KeyError
    with transaction.atomic():
        if Booking.objects.filter(is_mailed=False).update(is_mailed=True):
            name_a_step.options(outbox=connection).publish(id)


@app.task
def after_commit(id: int) -> None:
    with transaction.atomic():
        if Booking.objects.filter(is_mailed=False).update(is_mailed=True):
            name_a_step.publish_on_commit(id)


def simulate_ticket(task):
    def scenario(sim):
        sim.database()
        sim.clock()
        task.publish(Booking.objects.create(cart="a").pk)
        sim.maybe("another booking", lambda: Booking.objects.create(cart="b", is_mailed=True))
        sim.run()
        assert Ticket.objects.count() == 1
        assert {job.state for job in sim.jobs} == {"done"}

    with transaction.atomic():  # as in a TestCase
        return app.simulate(scenario)


@pytest.mark.parametrize("task", [name_a_step, catch_errors, poll, coroutine, through_outbox])
def test_ordinary_code_raises_no_alarm(task):
    assert simulate_ticket(task).exhaustive


def test_a_crash_loses_a_publish_on_commit():
    with pytest.raises(SimulationFailure, match="crash after UPDATE office_booking\n"):
        simulate_ticket(after_commit)


def test_a_view_cancels_by_name():
    def cancel():
        if job := app.get_queue("default").find("a"):
            job.cancel()

    def scenario(sim):
        sim.database()
        job = name_a_step.options(unique="a").publish(Booking.objects.create(cart="a").pk)
        sim.maybe("cancel", cancel)
        sim.run()
        states.add(job.info().state)

    states = set()
    assert app.simulate(scenario).exhaustive
    assert states == {"done", "cancelled"}
