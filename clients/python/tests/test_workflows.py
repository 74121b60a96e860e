"""Workflows. A test with `run` must hold both with a broker and in `app.testing()`."""

import asyncio
import contextlib
import json
import logging
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from conftest import until
from proxy import proxy_to

import mortarmq
from mortarmq import current_job
from mortarmq._testing.steps import RecordedSteps
from mortarmq._workflows import children
from mortarmq._workflows.workflow import Workflow
from mortarmq.testing import Broker

Run = Callable[[mortarmq.TaskHandle[Any]], Any]


@dataclass
class Payment:
    amount: Decimal
    days: tuple[date, ...]


@pytest.fixture
def app() -> Iterator[mortarmq.App]:
    app = mortarmq.App()
    app.queue("default", retry_backoff_base_ms=0, delivery_max_attempts=2, max_running=1)
    with app.client:
        yield app


@pytest.fixture
def square(app: mortarmq.App) -> mortarmq.Task[..., int]:
    @app.task(queue="parts", attempts=1)
    def square(n: int, plus: int = 0) -> int:
        if n < 0:
            raise ValueError(f"{n} is negative")
        return n * n + plus

    return square


@pytest.fixture(params=["broker", "testing"])
def run(app: mortarmq.App, request: pytest.FixtureRequest) -> Iterator[Run]:
    """Work with one slot until a job has ended, and return its result."""
    if request.param == "testing":
        with app.testing() as t:
            yield lambda job: t.drain(raise_errors=False) or job.result()
        return

    def work(job: mortarmq.TaskHandle[Any]) -> Any:
        with app.worker():
            return job.result()

    request.getfixturevalue("mortarmq_broker")
    yield work


def test_a_replay_is_told_the_same(app: mortarmq.App, square: Any, run: Run) -> None:
    keys, seen = [], []

    def charge() -> "Payment":  # noqa: UP037
        keys.append(current_job().step_key)
        return {"amount": "9.90", "days": ["2030-01-02"]}

    @app.task
    def order() -> list[int]:
        job = current_job()
        told = [
            job.step("charge", charge),
            job.step("plain", lambda: {"z": 2**70, "a": [1.0, "<é😀>", None]}),
            job.call("one", square, 3, plus=1),
            job.wait_for_signal("paid", type=date),
            job.wait_for_signal("paid", step="again"),
            job.wait_for_signal("never", timeout=0.01),
            list(job.map("none", square, [])),
        ]
        assert job.attempt == 1
        seen.append(repr(told))
        job.wait("past", datetime(2020, 1, 1, tzinfo=UTC))
        job.wait("long\u00a0ago", date(2020, 1, 1) - date(2021, 1, 1))
        job.wait("pause", 0.05)
        return job.map("many", square, [1, square.arguments(2, plus=1), 3])

    job = order.publish()
    for _ in range(2):
        job.signal("paid", date(2030, 1, 3), id="first", type=date)
    job.signal("paid")
    assert run(job) == [1, 5, 9]
    payment = Payment(Decimal("9.90"), (date(2030, 1, 2),))
    plain = {"z": 2**70, "a": [1.0, "<é😀>", None]}
    assert len(seen) > 1
    assert set(seen) == {repr([payment, plain, 10, date(2030, 1, 3), True, None, []])}
    assert keys == [f"{job.id}:charge"]
    with pytest.raises(mortarmq.NotFoundError, match="has ended"):
        job.signal("paid")


def test_a_withheld_result_is_not_taken_for_none() -> None:
    step = {"name": "all", "children": {"spawned": 1, "failed": 0}}
    page = {"items": [{"index": 0, "state": "done", "result_withheld": True}]}
    with pytest.raises(mortarmq.AuthError, match="may not read"):
        list(mortarmq.Results(Mock(read=AsyncMock(return_value=page)), step, Mock(), False))


def test_a_suspension_is_no_error_and_cannot_be_swallowed(
    app: mortarmq.App, run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    events = []

    @app.around_run
    def watch(job: mortarmq.Job) -> Iterator[None]:
        yield
        events.append(job.suspended)

    @app.task
    def careless() -> str:
        with contextlib.suppress(BaseException):
            current_job().wait("pause", 0.05)
        with contextlib.suppress(BaseException):
            current_job().step("after", events.append, "after")
            return "whole"
        return "half"

    assert run(careless.publish()) == "whole"
    # A test replays the workflow twice more, and those runs end as suspended ones do.
    assert events in ([True, "after", False], [True, "after", True, False, True])
    assert not [
        r for r in caplog.records if r.levelno >= logging.WARNING and "stopping" not in r.msg
    ]


def test_each_step_has_all_attempts(app: mortarmq.App, run: Run) -> None:
    last = []

    def flaky() -> None:
        last.append(current_job().is_last_attempt)
        assert last[-1]

    @app.task
    def three() -> None:
        for name in "abc":
            current_job().step(name, flaky)

    run(three.publish())
    assert last == [False, True] * 3


def test_failed_children(app: mortarmq.App, square: Any, run: Run) -> None:
    @app.task
    def parent(allow: bool) -> Any:
        outcomes = current_job().map("all", square, [2, -1], allow_failures=allow)
        return [[o.ok, o.result, "negative" in (o.error or "")] for o in outcomes]

    assert run(parent.publish(True)) == [[True, 4, False], [False, None, True]]
    with pytest.raises(mortarmq.JobFailedError, match=r"1 of 2 .*\n  child 1.*negative\n  Retry"):
        run(parent.publish(False))


@pytest.mark.parametrize(("second", "state"), [([1, 2, 3], "done"), ([9, 2, 3], "dead")])
def test_children_that_were_stored_without_their_mark(
    app: mortarmq.App,
    square: Any,
    mortarmq_broker: Broker,
    monkeypatch: pytest.MonkeyPatch,
    second: list[int],
    state: str,
) -> None:
    find = Workflow._find  # noqa: SLF001

    def as_after_a_failover(*args: Any) -> Any:
        step = find(*args)
        if step.get("state") == "spawning":
            step["children"]["spawned"] += 1
        return step

    monkeypatch.setattr(Workflow, "_find", as_after_a_failover)
    monkeypatch.setattr(children, "BATCH_ITEMS_MAX", 2)

    @app.task
    def parent() -> None:
        job = current_job()
        job.map("rows", square, second if job.attempt > 1 else [1, 2, "fails the first run"])

    with app.worker():
        assert parent.publish().wait().state == state


@pytest.mark.parametrize("code", ["QUOTA_EXCEEDED", "STORAGE_HIGH_WATERMARK"])
def test_no_room_costs_no_attempt(
    app: mortarmq.App, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    refusals, save = [mortarmq.MortarMQError("no room", code)], RecordedSteps.save

    def refuse_once(steps: RecordedSteps, item: Any) -> Any:
        if refusals:
            raise refusals.pop()
        return save(steps, item)

    monkeypatch.setattr(RecordedSteps, "save", refuse_once)
    monkeypatch.setattr("mortarmq._workflows.run.TRY_SECONDS", 0)

    @app.task(attempts=1)
    def one() -> Any:
        with contextlib.suppress(Exception):
            return current_job().step("a", int, "7")

    with app.testing() as t:
        job = one.publish()
        t.drain()
        assert (job.result(), job.info().attempts) == (7, 2)


def test_mistakes_are_named(app: mortarmq.App, run: Run) -> None:
    mistakes = {
        "annotate its type": lambda job: job.step("a", lambda: uuid.uuid4()),
        "async def": lambda job: job.step("a", asyncio.sleep, 0),
    }

    @app.task
    def wrong(text: str) -> None:
        mistakes[text](current_job())

    for text in mistakes:
        with pytest.raises(mortarmq.JobFailedError, match=rf"(?m)^\S.*{text}"):
            run(wrong.publish(text))


def test_retry_and_cancel_with_a_broker(app: mortarmq.App, mortarmq_broker: Broker) -> None:
    broken, starts = {1, 2}, []

    @app.task(attempts=1)
    def part(n: int) -> int:
        starts.append(n)
        assert n not in broken
        return n

    @app.task
    def parent(depth: int = 0) -> Any:
        job = current_job()
        if depth:
            return job.call("down", parent, depth - 1) if depth > 1 else job.wait("long", "1d")
        return [job.workflow_id, *job.map("parts", part, range(3))]

    queue = app.client.queue("default")
    with app.worker():
        first = parent.publish()
        assert "2 of 3" in first.wait().error
        broken.remove(1)
        second = parent.job(first.retry().successor)
        assert "1 of 3" in second.wait().error
        third = parent.job(second.retry(skip_failed=True).successor)
        assert (third.result(), sorted(starts)) == ([first.id, 0, 1, None], [0, 1, 1, 2, 2])

        root = parent.publish(3)
        until(lambda: queue.info().suspended == 3)
        tree = list(queue.jobs(state="suspended"))
        assert root.info().waits_for == "down"
        assert {(job.state, job.suspended) for job in tree} == {("suspended", True)}
        root.cancel()
        assert [queue.job(job.id).wait().state for job in tree] == ["cancelled"] * 3


def test_testing_stops_at_waits(app: mortarmq.App, square: Any) -> None:
    @app.task
    def approve() -> int:
        job = current_job()
        count = job.wait_for_signal("count", timeout="14d")
        results = job.map("all", square, range(count))
        assert results[::-1] == [n * n for n in reversed(range(count))]
        return job.wait_for_signal("end")

    async def within_a_loop() -> None:
        t.drain()

    with app.testing() as t:
        job = approve.options(unique="one").publish()
        t.drain(skip_waits=False)
        assert t.jobs[0].waits_for == "count"
        app.client.queue("default").signal("one", "count", 2100)
        asyncio.run(within_a_loop())
        assert (t.jobs[0].waits_for, t.jobs[0].steps) == ("end", {"count": 2100})
        assert t.jobs[-1].parent is t.jobs[0]
        assert job.cancel().state == "cancelled"

    assert current_job().step("in place", square, 2) == 4
    with pytest.raises(RuntimeError, match="needs a job"):
        approve()


def test_after_a_death(
    mortarmq_broker: Broker,
    app: mortarmq.App,
    square: mortarmq.Task[..., int],
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Goal: the first handle follows a retry, and the log says why a dead job is left alone."""

    @app.task
    def flow() -> None:
        current_job().call("one", square, -1)

    plain, job = square.publish(-1), flow.publish()
    with app.worker():
        assert (plain.wait().state, job.wait().state) == ("dead", "dead")
    assert plain.cancel().state == "dead"
    until(lambda: "mortarmq dlq purge parts" in caplog.text)
    assert app.client.queue("parts").cancel_jobs(state="dead") == 0
    until(lambda: "refused 2 of the jobs" in caplog.text)

    assert app.client.queue("default").retry_jobs(state="dead", skip_failed=True) == 1
    assert app.client.queue("parts").info().ready == 0
    cancelled = job.cancel()
    assert (cancelled.id, cancelled.state) == (job.info().current, "cancelled")


def test_a_branch_between_two_calls_is_not_held_up(app: mortarmq.App, run: Run) -> None:
    """Goal: a wait that never ends suspends neither a busy branch nor a compensation."""

    @app.task
    async def trip() -> str:
        job = mortarmq.current_async_job()

        async def flight() -> None:
            await asyncio.sleep(0.05)
            await job.step("flight", int, "full")

        try:
            await asyncio.gather(job.wait_for_signal("never"), flight())
        except mortarmq.StepFailed as failure:
            await asyncio.sleep(0.05)
            return await job.step("undo", str, failure.type)
        return "booked"

    assert run(trip.publish()) == "ValueError"


def test_a_task_group_cancels_no_running_step(app: mortarmq.App, run: Run) -> None:
    effects = []

    async def book(what: str, seconds: float) -> None:
        effects.append(what)
        await asyncio.sleep(seconds)
        assert what == "hotel"

    @app.task
    async def trip() -> None:
        job = mortarmq.current_async_job()
        async with asyncio.TaskGroup() as group:
            group.create_task(job.step("hotel", book, "hotel", 0.2))
            group.create_task(job.options(attempts=3).step("flight", book, "flight", 0))

    with pytest.raises(mortarmq.JobFailedError, match="step 'flight' has failed: AssertionError"):
        run(trip.publish())
    assert effects == ["hotel", "flight", "flight", "flight"]


def test_a_timeout_around_a_step_takes_no_other_branch(app: mortarmq.App, run: Run) -> None:
    effects = []

    @app.task
    async def order() -> None:
        job = mortarmq.current_async_job()
        try:
            await asyncio.wait_for(job.step("ship", asyncio.sleep, 60), 0.01)
        except Exception:
            await job.step("refund", effects.append, "refund")

    with pytest.raises(mortarmq.JobFailedError, match="put the timeout inside"):
        run(order.publish())
    assert not effects


def test_a_step_knows_its_own_attempts(app: mortarmq.App, run: Run) -> None:
    seen = []

    def flaky() -> None:
        seen.append((current_job().failures, current_job().is_last_attempt))
        assert seen[-1][1]

    @app.task
    def order() -> None:
        current_job().options(attempts=3).step("a", flaky)

    run(order.publish())
    assert seen == [(0, False), (1, False), (2, True)]


def test_typed_signals_status_and_hooks(app: mortarmq.App, run: Run) -> None:
    payment, ends = Payment(Decimal("9.90"), (date(2030, 1, 2),)), []

    @app.task(priority="high")
    def report(ended: mortarmq.Ended) -> None:
        ends.append((ended.arguments, ended.steps["shelf"]))

    @app.task(on_dead=report)
    def order(day: date, count: int = 1) -> None:
        job = current_job()
        job.step("shelf", lambda: (4, 2))
        job.set_status("paid", job.first("answer", "pay", types={"pay": Payment}).value)
        raise mortarmq.Reject("sold out")

    @app.task
    def await_hook() -> None:
        if not ends:
            raise mortarmq.RetryLater(0.02, count_attempt=False)

    for value in "a misfit", payment:
        joined = order.options(unique="anna", if_running="join", signal=("pay", value))
        job = joined.publish(date(2030, 1, 1))
    run(await_hook.publish())
    assert job.status("paid", type=Payment) == payment
    assert ends == [({"day": date(2030, 1, 1), "count": 1}, (4, 2))]

    with pytest.raises(TypeError, match="only the broker starts"):
        report.publish(mortarmq.Ended())
    for hook, cure in (order, "mortarmq.Ended"), (print, "@app.task"):
        with pytest.raises(TypeError, match=cure):
            app.task("wrong", on_cancel=hook)(lambda: None)


@pytest.mark.parametrize(("size", "reads"), [(10, 0), (20_000, 1 + 2 + 2 + 2)])
def test_a_replay_reads_only_long_results(mortarmq_broker: Broker, size: int, reads: int) -> None:
    with proxy_to(mortarmq_broker.url) as proxy:
        app = mortarmq.App(proxy.url)

        @app.task
        def think(turn: int) -> str:
            return str(turn) * size

        @app.task
        def agent() -> list[str]:
            return [current_job().call(f"turn-{n}", think, n)[size - 1] for n in range(4)]

        with app.client, app.worker():
            assert agent.publish().result(60) == list("0123")
        assert proxy.seen.count("children") == reads


@pytest.mark.parametrize("states", [["done", "living"], ["done", "dead"], ["done"]])
def test_a_run_ends_if_a_promotion_has_lost_its_results(
    mortarmq_broker: Broker, states: list[str]
) -> None:
    items = [{"index": i, "state": state, "result": "7"} for i, state in enumerate(states)]
    pages, seen = [(200, json.dumps({"items": items}).encode())], []
    with proxy_to(mortarmq_broker.url) as proxy:
        proxy.refuse = lambda _, action: pages.pop() if action == "children" and pages else None
        app = mortarmq.App(proxy.url)

        @app.task
        def double(n: int) -> int:
            return 2 * n

        @app.task(attempts=1)
        def parent() -> None:
            seen.extend(current_job().map("parts", double, [1, 2]))

        with app.client, app.worker():
            parent.publish().result(60)
    assert (seen, pages) == ([2, 4], [])


def test_a_save_that_a_proxy_refuses_is_not_repeated(mortarmq_broker: Broker) -> None:
    effects = []
    with proxy_to(mortarmq_broker.url) as proxy:
        proxy.foreign["save"] = (413, b"too large")
        app = mortarmq.App(proxy.url)

        @app.task(backoff=0)
        def order() -> None:
            current_job().step("charge", effects.append, "charge")

        with app.client, app.worker():
            assert "client_max_body_size" in order.publish().wait().error
    assert effects == ["charge"]


@pytest.mark.parametrize("place", ["step", "failing step", "before a wait", "end"])
def test_a_plain_function_reports_for_a_coroutine(mortarmq_broker: object, place: str) -> None:
    """Goal: a cost or a status counts although a plain function cannot await it."""
    app = mortarmq.App()

    def report(here: str) -> None:
        if here == place:
            mortarmq.current_job().report_cost(5000)

    def ask() -> None:
        report("step")
        report("failing step")
        mortarmq.current_job().set_status("phase", "asked")
        if place == "failing step":
            raise mortarmq.Reject

    @app.task(attempts=1)
    async def chat() -> None:
        job = mortarmq.current_async_job()
        await job.step("ask", ask)
        report("before a wait")
        await job.wait("pause", 0.01)
        report("end")

    with app.client, app.worker():
        job = chat.publish()
        until(lambda: job.info().has_ended)
        assert job.info().reported_cost == 5000
        assert job.info().state == ("dead" if place == "failing step" else "done")
        assert job.status("phase") == "asked"
