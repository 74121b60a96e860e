"""A replay repeats no send, and does not continue with other data. Correct programs still run."""

import asyncio
import contextlib
import dataclasses
import shelve
import time
from collections import ChainMap, UserDict
from concurrent.futures import InterpreterPoolExecutor, ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import MappingProxyType, SimpleNamespace
from typing import Annotated

import pydantic
import pytest

import mortarmq
from mortarmq import current_async_job, current_job
from mortarmq._convert.digest import digest
from mortarmq._job import Diverged


@pytest.fixture
def app():
    return mortarmq.App()


def run(app, task, *args):
    with app.testing() as recorder:
        handle = task.publish(*args)
        recorder.drain()
        return handle.result()


@pytest.mark.parametrize("form", ["plain", "with id", "in a step"])
def test_a_replay_holds_a_publish_into_the_outbox(app, form):
    @app.task
    def mail() -> None: ...

    @app.task
    def order() -> None:
        outbox = SimpleNamespace(execute=None)
        publish = mail.options(outbox=outbox, id="mail-17" if form == "with id" else None).publish
        current_job().step("mail", lambda: publish() and None) if form == "in a step" else publish()
        current_job().wait("pause", "1h")

    with pytest.raises(Diverged, match="outbox") if form == "plain" else contextlib.nullcontext():
        run(app, order)


def test_a_workflow_with_a_note_of_0_12_0_pairs_sends_that_vary(app):
    """Goal: that also holds for its later sends. The first run stores that release's note."""
    note = {"sent:1da1602d293eb753:46d9:63a00b0d:7cc63d:0:0": {"job": "old"}}
    runs = []

    @app.task("mail")
    def mail(token: str) -> None: ...

    @app.task
    def order() -> None:
        job = current_job()
        runs.append(mail.publish(f"token-{len(runs)}").id if runs else "old")
        if len(runs) == 1:
            job.set_status("mortarmq.sent.0", [0, note])
        job.wait("a", "1h")
        mail.publish(f"token-{len(runs)}")
        job.wait("b", "1h")

    with app.testing() as recorder:
        handle = order.publish()
        recorder.drain()
        handle.result()
        assert set(runs) == {"old"} and len(recorder.jobs) == 2


def test_a_replay_skips_a_send_whose_sets_have_another_order(app):
    """Goal: the order of a set differs between processes, and here by that of the insertions."""
    runs = []

    class Letter(pydantic.BaseModel):
        teams: set[frozenset[int]]

    @app.task
    def mail(users: set[int], letter: Letter) -> None: ...

    @app.task
    def order() -> None:
        runs.append([8, 0, 16] if runs else [16, 0, 8])
        teams = {frozenset(runs[-1]), *(frozenset([n]) for n in runs[-1])}
        mail.publish(set(runs[-1]), Letter(teams=teams))
        current_job().wait("pause", "1h")

    run(app, order)
    assert list(set(runs[0])) != list(set(runs[1]))


def test_a_replay_skips_the_sends_of_a_thread_pool(app):
    """Goal: one pool serves two jobs, and has two equal sends and a nested submit in each."""
    pool = ThreadPoolExecutor(2)

    @app.task
    def mail(n: int) -> None: ...

    @app.task
    def order() -> None:
        list(pool.map(mail.publish, [1, 1]))
        current_job().wait("a", "1h")
        pool.submit(pool.submit, mail.publish, 1).result().result()
        current_job().wait("b", "1h")

    with pool, app.testing() as recorder:
        order.publish(), order.publish()
        recorder.drain()
    assert len(recorder.jobs) == 2 + 6


@pytest.mark.parametrize("is_step_in_pool", [False, True])
def test_each_attempt_of_a_step_sends_from_a_thread_pool(app, is_step_in_pool):
    sent = set()

    @app.task
    def mail() -> None: ...

    def send(publish) -> None:
        sent.add(publish().id)
        if len(sent) == 1:
            raise ConnectionError

    @app.task(attempts=2, backoff=0)
    def order() -> None:
        job = current_job()
        with ThreadPoolExecutor(1) as pool:
            if is_step_in_pool:
                pool.submit(job.step, "send", lambda: send(mail.publish)).result()
            else:
                job.step("send", lambda: send(lambda: pool.submit(mail.publish).result()))

    with app.testing() as recorder:
        handle = order.publish()
        recorder.drain(raise_errors=False)
        assert (handle.info().state, len(sent)) == ("done", 2)


def test_a_handler_may_use_a_pool_of_interpreters(app):
    @app.task
    def compute() -> int:
        with InterpreterPoolExecutor(1) as pool:
            return pool.submit(abs, -1).result()

    assert run(app, compute) == 1


def test_every_way_to_send_is_skipped_by_a_replay(app):
    topic, seen = app.topic("paid", int), set()

    @app.task
    def mail(n: int) -> None: ...

    @app.task
    def order() -> None:
        sent = mail.options(id="").publish(1), mail.publish(1), mail.submit(2).result(5)
        seen.add((*(each.id for each in sent), topic.publish(7), mail.publish_many([3, 4])))
        current_job().wait("a", "1h")
        current_job().wait("b", "1h")

    with app.testing() as recorder:
        order.publish()
        recorder.drain()
        assert [job.arguments["n"] for job in recorder.jobs[1:]] == [1, 1, 2, 3, 4]
        assert recorder.events(topic) == [7]
    assert len(seen) == 1


def test_a_replay_beyond_the_limit_of_sends_is_held(app):
    @app.task
    def mail(n: int) -> None: ...

    @app.task
    def order(waits: bool) -> None:
        mail.publish_many(range(1025))
        if waits:
            current_job().wait("a", "1h")

    run(app, order, False)
    with app.testing() as recorder:
        order.publish(True)
        with pytest.raises(Diverged, match="may be repeating a send"):
            recorder.drain()
        assert len(recorder.jobs) == 1026


class Order(pydantic.BaseModel):
    due: pydantic.FutureDatetime
    file: pydantic.FilePath


def test_accepted_values_are_converted_but_not_checked_again(app, tmp_path):
    def still_open(n: int) -> int:
        assert (tmp_path / "a").exists()
        return n

    def find() -> pydantic.FilePath:
        return tmp_path / "a"

    @app.task
    def move(order: Order, n: Annotated[int, pydantic.AfterValidator(still_open)]) -> bool:
        job = current_job()
        found = job.step("find", find)
        job.step("move", lambda: order.file.unlink())
        job.step("pass", time.sleep, 0.3)
        job.wait("a", "1h")
        return isinstance(order.due, datetime) and isinstance(found, Path) and order.file == found

    (tmp_path / "a").touch()
    due = datetime.now(UTC) + timedelta(seconds=0.3)
    assert run(app, move, Order.model_construct(due=due, file=tmp_path / "a"), 1)


@pytest.mark.parametrize("how", ["truth", "dropped"])
def test_a_call_without_await_fails_before_the_next_effect(app, how):
    paid = []

    @app.task
    async def refund() -> None:
        job = current_async_job()
        if how == "truth" and not job.ask("approve", 1):
            return
        job.wait("cool", "1d")
        await job.step("pay", lambda: paid.append(1))

    with pytest.raises(RuntimeError, match="without awaiting"):
        run(app, refund)
    assert not paid


def test_calls_may_be_awaited_later(app):
    @app.task
    async def both() -> int:
        job = current_async_job()
        a, b = job.step("a", lambda: 1), job.step("b", lambda: 2)
        return await a + await b

    assert run(app, both) == 3


def test_a_forgotten_branch_does_not_end_as_done(app):
    @app.task
    async def orders() -> None:
        job = current_async_job()
        await job.step("load", lambda: 1)

        async def process():
            await job.step("charge", asyncio.sleep, 0.01)
            await job.step("ship", lambda: 1)

        asyncio.create_task(process())  # noqa: RUF006

    with pytest.raises(RuntimeError, match="without awaiting the branch"):
        run(app, orders)


def test_a_signal_of_none_raises(app):
    @app.task
    def refund() -> object:
        return current_job().wait_for_signal("decision")

    with app.testing() as recorder:
        handle = refund.publish()
        with pytest.raises(TypeError, match="None would arrive as True"):
            handle.signal("decision", None)
        handle.signal("decision")
        recorder.drain()
        assert handle.result() is True


def decline():
    raise ConnectionError("down")


@pytest.mark.parametrize("failing", ["step", "child"])
@pytest.mark.parametrize("catches", [True, False])
def test_drain_raises_only_what_the_workflow_does_not_handle(app, failing, catches):
    child = app.task("child", attempts=2)(lambda: decline())

    @app.task(attempts=2)
    def order() -> str:
        job = current_job()
        try:
            return job.step("ship", decline) if failing == "step" else job.call("ship", child)
        except mortarmq.StepFailed:
            if not catches:
                raise
            return "refunded"

    if catches:
        assert run(app, order) == "refunded"
    else:
        with pytest.raises(ConnectionError):
            run(app, order)


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("batches", [0, 1])
def test_varying_arguments_hold_only_a_loop(app, batches, is_async):
    ticks = iter(range(1000))

    def order() -> None:
        for index in range(batches):
            current_job().step(f"batch-{index}", abs, next(ticks))
        current_job().step("paid", abs, next(ticks))
        current_job().step("packed", abs, next(ticks))

    async def order_together() -> None:
        step = current_async_job().step
        for index in range(batches):
            await step(f"batch-{index}", abs, next(ticks))
        await asyncio.gather(step("paid", abs, next(ticks)), step("packed", abs, next(ticks)))

    task = app.task(order_together if is_async else order)
    if batches:
        with pytest.raises(Diverged, match="under computed names"):
            run(app, task)
    else:
        assert run(app, task) is None


@pytest.mark.parametrize("is_pinned", [True, False])
def test_a_loop_of_an_earlier_release_may_change_its_arguments(app, is_pinned):
    token = ["old"]

    @app.task
    def poll() -> None:
        for name in "ab":
            current_job().step(name, len, token[0])
        current_job().wait_for_signal("go")

    with app.testing() as recorder:
        handle = poll.publish()
        recorder.drain()
        for name in "" if is_pinned else "ab":
            del recorder.jobs[0].workflow.steps[name]["facts"]["pinned"]
        token[0] = "new"
        handle.signal("go")
        recorder.drain(raise_errors=False)
        assert recorder.jobs[0].held == is_pinned


def test_a_hook_gets_converted_arguments_after_their_deadline(app):
    seen = []

    @app.task
    def report(ended: mortarmq.Ended) -> None:
        seen.append(ended.arguments["due"])

    @app.task(on_dead=report)
    def remind(due: pydantic.FutureDatetime) -> None:
        time.sleep(0.3)
        raise mortarmq.Reject("late")

    due = datetime.now(UTC) + timedelta(seconds=0.3)
    with app.testing() as recorder:
        remind.publish(due)
        recorder.drain(raise_errors=False)
    assert seen == [due]


@pytest.mark.parametrize("kind", [frozendict, MappingProxyType, UserDict, ChainMap])
@pytest.mark.parametrize("has_moved", [False, True])
def test_every_mapping_is_compared(app, kind, has_moved):
    names = ["anna", "bert"]

    def pay(item, extra=frozendict()):
        return item["name"]

    @app.task
    def payroll() -> list[str]:
        job, items = current_job(), [kind({"name": name}) for name in names]
        paid = [job.step(f"pay-{i}", pay, item, extra=item) for i, item in enumerate(items)]
        if has_moved:
            names.sort(reverse=True)
        job.wait("w", "1h")
        return paid

    with pytest.raises(Diverged, match="pay-0") if has_moved else contextlib.nullcontext():
        assert run(app, payroll) == ["anna", "bert"]


def test_a_mapping_that_was_saved_as_a_placeholder_still_matches(app):
    @app.task
    def payroll() -> None:
        for i in range(2):
            current_job().step(f"pay-{i}", lambda _: None, frozendict(id=i))
        current_job().wait_for_signal("go")

    with app.testing() as recorder:
        handle = payroll.publish()
        recorder.drain()
        for i in range(2):
            facts = recorder.jobs[0].workflow.steps[f"pay-{i}"]["facts"]
            assert facts["args"] == digest(((object(),), {}))
            del facts["full"]
        handle.signal("go")
        recorder.drain()
        handle.result()


def test_a_store_is_not_compared(app):
    store = shelve.Shelf({})

    @app.task
    def fill() -> int:
        target = store
        for i in range(2):
            current_job().step(f"put-{i}", lambda s, key: s.update({key: 1}), target, str(i))
            current_job().wait(f"w-{i}", "1h")
        return len(target)

    assert run(app, fill) == 2


@pytest.mark.parametrize("kind", [frozendict, MappingProxyType, UserDict])
def test_a_step_may_return_any_mapping(app, kind):
    @app.task
    def read() -> None:
        value = current_job().step("s", lambda: [kind({"a": (1, kind({"b": 2}))})])
        assert repr(value) == "[{'a': (1, {'b': 2})}]"
        current_job().wait("w", "1h")

    run(app, read)


def test_an_unknown_key_of_a_frozendict_is_not_dropped(app):
    class Order(pydantic.BaseModel):
        id: int

    @app.task
    def ship(order: Order) -> None: ...

    with pytest.raises(TypeError, match="unknown here"):
        run(app, ship, frozendict(id=1, express=True))


def test_the_advice_for_a_row_that_each_run_loads_is_right(app):
    table = {}

    def pay(row):
        row["status"] = "paid"
        table.update(row)

    @app.task
    def fulfil(compare: bool) -> str:
        row = dict(table)
        current_job().options(compare=compare).step("pay", pay, row)
        current_job().wait("w", "1h")
        return row["status"]

    with pytest.raises(Diverged, match=r"compare=False.*loads the data anew.*setdefault"):
        run(app, fulfil, True)
    table.clear()
    assert run(app, fulfil, False) == "paid"


def test_a_return_type_that_does_not_exist_is_explained(app):
    @app.task(attempts=1)
    def divide() -> None:
        def half() -> Fraction | None: ...  # noqa: F821

        current_job().step("half", half)

    with pytest.raises(NameError, match=r"return type of .*half.*TYPE_CHECKING"):
        run(app, divide)


def test_a_sentinel_is_a_default_that_is_never_sent(app):
    missing = sentinel("missing")

    @app.task
    def patch(name: str | missing | None = missing) -> str:
        current_job().wait("w", "1h")
        return repr(name)

    calls = [(), (missing,), (None,), ("a",)]
    assert [run(app, patch, *args) for args in calls] == ["missing", "missing", "None", "'a'"]

    @dataclasses.dataclass
    class Patch:
        name: str | missing = missing

    def apply(change: Patch) -> None: ...

    with pytest.raises(TypeError, match="it has a sentinel"):
        app.task(apply).publish(Patch())


def test_a_cancelled_child_is_not_advised_to_run_again(app):
    @app.task
    def child() -> None:
        current_job().wait_for_signal("never")

    @app.task(attempts=1)
    def parent() -> None:
        started = current_job().start("c", child)
        started.cancel()
        started.result()

    with pytest.raises(mortarmq.ChildFailed, match=r"--skip-failed.*cancelled.*only be skipped"):
        run(app, parent)


def test_a_step_that_its_task_group_cancels_is_explained(app):
    @app.task(attempts=1)
    async def race() -> None:
        job, began = current_async_job(), asyncio.Event()

        async def slow() -> None:
            began.set()
            await asyncio.Event().wait()

        async with asyncio.TaskGroup() as group:
            group.create_task(job.step("slow", slow))
            await began.wait()
            group.cancel()
        await job.wait("w", "1h")

    with pytest.raises(RuntimeError, match=r"TaskGroup\.cancel.*job\.first"):
        run(app, race)
