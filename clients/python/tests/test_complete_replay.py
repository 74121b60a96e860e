"""What the conformance cases cannot say of replays: real loops, tests, clocks and `check`."""

import asyncio
import gc
import itertools
import tempfile
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from conftest import Command, output, until
from sqlalchemy import create_engine, orm

import mortarmq
from mortarmq.testing import Broker, Simulation

INVOICES = list("abcdefgh")


def operate(broker: Broker, job: Any, action: str) -> None:
    url = f"{broker.url}/v1/topics/default/jobs/{job.id}/{action}"
    urllib.request.urlopen(urllib.request.Request(url, method="POST")).close()


class Credit:
    """100 for eight invoices of 40. The third payment fails once, and the order then changes."""

    def __init__(self) -> None:
        self.paid: list[int] = []
        self.order = INVOICES
        self.payments = itertools.count(1)

    def pay(self, left: int) -> int:
        if next(self.payments) == 3:
            self.order = list("deabcfgh")
            raise ConnectionError
        self.paid.append(max(min(left, 40), 0))
        return self.paid[-1]

    def deploy(self, **options: Any) -> mortarmq.App:
        app = mortarmq.App()

        @app.task("credit", backoff=0, **options)
        def credit(ids: list[str]) -> None:
            job, left = mortarmq.current_job(), 100
            for id in self.order:
                left -= job.options(compare=False).step(f"pay-{id}", self.pay, left)

        self.task = credit
        return app


@pytest.mark.parametrize(
    ("remedy", "total"), [("order", 100), ("retire", 80), ("cancel", 80), ("proceed", 160)]
)
def test_the_advice_for_a_held_credit(mortarmq_broker: Broker, remedy: str, total: int) -> None:
    credit = Credit()
    app = credit.deploy()
    with app.client:
        with app.worker():
            job = credit.task.publish(INVOICES)
            until(lambda: job.info().held)
        assert "saved calls 'pay-a', 'pay-b', 'pay-c'." in job.info().raw["held"]["error"]
        assert credit.paid == [40, 40]

        fixed = credit.deploy(retired_calls=["pay-*"] * (remedy == "retire"))
        if remedy == "order":
            credit.order = list("abchgfed")
        if remedy == "cancel":
            job.cancel()
        else:
            operate(mortarmq_broker, job, "proceed" if remedy == "proceed" else "wake")
        with fixed.client, fixed.worker():
            until(lambda: job.info().has_ended or "matches 'pay-*'" in str(job.info().raw))
    assert sum(credit.paid) == total


@pytest.mark.parametrize("second", ["abc", "cab"])
def test_reordered_branches_finish(mortarmq_broker: Broker, second: str) -> None:
    """Goal: a new call may run before the saved calls of other branches."""
    app, orders = mortarmq.App(), ["abc"]

    def bank(id: str) -> None:
        if id == "b" and len(orders) == 1:
            orders.append(second)
            raise mortarmq.RetryLater(0)

    @app.task
    async def credit() -> None:
        lock = asyncio.Lock()

        async def pay(id: str) -> None:
            async with lock:
                await mortarmq.current_async_job().step(f"pay-{id}", bank, id)

        await asyncio.gather(*map(pay, orders[-1]))

    with app.client, app.worker():
        assert credit.publish().wait().state == "done"


SHOP = """
import mortarmq
app = mortarmq.App()

@app.task("job", retired_calls={retired!r})
def job():
    job = mortarmq.current_job()
    for name in {steps!r}:
        job.step(name, int)
    return job.first("decision", *{signals!r}).name
"""


def test_check_of_a_sleeping_workflow(
    command: Command, mortarmq_client: mortarmq.Client, mortarmq_broker: Broker
) -> None:
    modules = (f"shop{number}" for number in itertools.count())

    def code(steps: str = "ab", retired: str = "", signals: str = "yes") -> str:
        text = SHOP.format(steps=steps, retired=list(retired), signals=signals.split())
        Path(f"{(module := next(modules))}.py").write_text(text)
        return module

    job = mortarmq_client.queue("default").publish({}, task="job")
    worker = command(f"worker {code()} --processes 1")
    until(lambda: job.info().suspended)
    worker.terminate()
    worker.wait()

    assert command(f"check {code('b')}").wait() == 1
    assert "has not made the saved calls 'a'" in output() and "To recover" in output()

    fixed = code("b", retired="az", signals="yes rejected")
    assert command(f"check {fixed}").wait() == 0
    assert "'a' must stay in retired_calls: 1" in output() and "'z' can leave" in output()
    assert f"'rejected', which will not wake the job\n    such as {job.id}" in output()
    operate(mortarmq_broker, job, "wake")
    command(f"worker {fixed} --processes 1")
    until(lambda: job.info().suspended)
    job.signal("rejected")
    assert job.result().json() == "rejected"


@pytest.fixture
def app() -> Iterator[mortarmq.App]:
    app = mortarmq.App()
    with app.client:
        yield app


def drained(app: mortarmq.App, function: Callable[[], object]) -> Any:
    task = app.task("job")(function)
    with app.testing() as test:
        task.publish()
        test.drain()
    return test.jobs[0]


def test_bad_retired_calls(app: mortarmq.App) -> None:
    with pytest.raises(TypeError, match="a list of names"):
        app.task("a", retired_calls="audit")(int)
    with pytest.raises(ValueError, match="more than"):
        app.task("a", retired_calls=["*"])(int)


def test_a_replay_without_the_comparison_skips_an_assignment(app: mortarmq.App) -> None:
    def handler() -> int:
        job, total = mortarmq.current_job(), 0

        def count() -> None:
            nonlocal total
            total = 7
            job.progress("counted")

        job.options(compare=False).step("count", count)
        return total

    job = drained(app, handler)
    assert (job.result, job.attempts, job.progress) == (0, 1, "counted")


def test_a_step_may_change_a_row_that_each_run_loads(app: mortarmq.App) -> None:
    class Base(orm.MappedAsDataclass, orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        state: orm.Mapped[str]

    def handler() -> str:
        with orm.Session(engine) as session:
            order = session.get(Order, 1)

            def pay() -> None:
                order.state = "paid"
                session.commit()

            mortarmq.current_job().step("pay", pay)
            return order.state

    engine = create_engine("sqlite://")
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add(Order(1, "new"))
    assert drained(app, handler).result == "paid"
    engine.dispose()


def test_a_test_sees_that_a_temporary_folder_is_gone(app: mortarmq.App) -> None:
    def handler() -> None:
        job = mortarmq.current_job()
        with tempfile.TemporaryDirectory() as folder:
            job.step("render", Path(folder, "report").write_text, "text")
            job.step("upload", Path(folder, "report").read_text)

    with pytest.raises(FileNotFoundError):
        drained(app, handler)


def poll() -> int:
    job, rounds = mortarmq.current_job(), 0
    deadline = job.now() + timedelta(hours=3)
    while job.now() < deadline:
        job.wait("poll", "1h")
        rounds += 1
    return rounds


def test_a_deadline_passes_in_a_test(app: mortarmq.App) -> None:
    assert drained(app, poll).result == 3


def test_a_deadline_passes_in_a_simulation(app: mortarmq.App) -> None:
    task = app.task(poll)

    def scenario(sim: Simulation) -> None:
        job = task.publish()
        sim.run()
        assert job.result() == 3

    app.simulate(scenario)


def test_the_uuid_is_that_of_the_other_libraries() -> None:
    job = mortarmq.Job({"job": "job1", "attempt": 1, "max_attempts": 1})
    assert job.uuid("order") == uuid.UUID("c5a8ded8-d51e-5565-a4d8-9202a601e57c")


@pytest.mark.parametrize("cancels", [False, True])
def test_a_question_that_loses_a_race(app: mortarmq.App, cancels: bool) -> None:
    async def handler() -> None:
        job = mortarmq.current_async_job()
        calls = [job.ask("approve", 138), job.wait("timer", "1h")]
        _, pending = await asyncio.wait(
            map(asyncio.create_task, calls), return_when="FIRST_COMPLETED"
        )
        if cancels:
            pending.pop().cancel()

    job = drained(app, handler)
    assert job.state == "done"
    assert cancels or job.status == {"questions": {}}


@pytest.mark.parametrize("is_broken", [False, True])
def test_asyncio_logs_only_real_errors_of_a_race(app: mortarmq.App, caplog, is_broken) -> None:
    errors = [KeyError] * is_broken

    async def lose() -> None:
        try:
            await mortarmq.current_async_job().wait("long", "2h")
        finally:
            if errors:
                raise errors.pop()

    async def handler() -> None:
        calls = [lose(), mortarmq.current_async_job().wait("short", "1h")]
        await asyncio.wait(map(asyncio.create_task, calls), return_when="FIRST_COMPLETED")

    gc.collect()
    caplog.clear()
    assert drained(app, handler).state == "done"
    gc.collect()
    logged = {record.exc_info[0] for record in caplog.records if record.name == "asyncio"}
    assert logged == ({KeyError} if is_broken else set())


def test_a_step_in_a_task_that_has_not_started_yet(app: mortarmq.App) -> None:
    tasks = []

    async def handler() -> None:
        step = mortarmq.current_async_job().step("bill", asyncio.sleep, 0.01, 5)
        tasks.append(asyncio.create_task(step))

    assert drained(app, handler).steps == {"bill": 5}


def test_a_wait_in_a_forgotten_task_does_not_suspend(app: mortarmq.App) -> None:
    tasks = []

    async def handler() -> None:
        tasks.append(asyncio.create_task(mortarmq.current_async_job().wait("pause", "1h")))

    with pytest.raises(RuntimeError, match="without awaiting 'pause'"):
        drained(app, handler)


def test_check_lists_untaken_signals(command: Command, mortarmq_client: mortarmq.Client) -> None:
    """Goal: they are counted by name, up to a limit of names, and do not fail the check."""
    Path("shop.py").write_text(SHOP.format(steps="a", retired=[], signals=["yes"]))
    job = mortarmq_client.queue("default").publish({}, task="job")
    command("worker shop --processes 1")
    until(lambda: job.info().suspended)
    assert command("check shop").wait() == 0
    assert "untaken" not in output()

    for name in ["obsolete"] * 200 + [f"id-{number}" for number in range(24)]:
        job.signal(name)
    assert command("check shop").wait() == 0
    assert f"untaken signals 'obsolete': 200\n    such as in {job.id}\n" in output()
    assert "untaken signals of other names: 5\n" in output()
