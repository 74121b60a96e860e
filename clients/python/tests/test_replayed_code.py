"""Which spellings of a call a replay accepts, and which code it runs again."""

from dataclasses import dataclass
from pathlib import Path

import pytest

import mortarmq
from mortarmq import current_async_job, current_job
from mortarmq._job import Diverged


@pytest.fixture
def app():
    return mortarmq.App()


def run(app, task, *args):
    with app.testing() as recorder:
        handle = task.publish(*args)
        recorder.drain()
        return handle.result()


def step(name, *args):
    return current_job().step(name, *args)


SPELLINGS = [
    lambda i: ((i,), {}),
    lambda i: ((), {"i": i}),
    lambda i: ((i, 0), {}),
    lambda i: ((), {"fee": 0, "i": i}),
]


@pytest.mark.parametrize("verb", ["step", "call"])
@pytest.mark.parametrize("before", SPELLINGS)
@pytest.mark.parametrize("after", [*SPELLINGS, None])
def test_a_loop_may_spell_its_arguments_differently(app, verb, before, after):
    spelling = [before]

    def pay(i: int, fee: int = 0) -> None: ...

    callee = pay if verb == "step" else app.task(pay)

    @app.task
    def payroll() -> None:
        for i in (1, 2):
            args, keywords = spelling[0](i)
            getattr(current_job(), verb)(f"pay-{i}", callee, *args, **keywords)
        current_job().wait_for_signal("go")

    with app.testing() as recorder:
        handle = payroll.publish()
        recorder.drain()
        spelling[0] = after or (lambda i: ((i,), {"fee": 5}))
        handle.signal("go")
        recorder.drain(raise_errors=False)
        assert (recorder.jobs[0].held, recorder.jobs[0].state == "done") == (not after, bool(after))


def test_a_loop_that_was_saved_under_an_older_python_must_not_move(app):
    items, pay = [1, 2], lambda item: None
    pay.__qualname__ = "payroll.<locals>.<listcomp>.<lambda>"

    @app.task
    def payroll() -> None:
        for index, item in enumerate(items):
            step(f"pay-{index}", pay, item)
        current_job().wait_for_signal("go")

    with app.testing() as recorder:
        handle = payroll.publish()
        recorder.drain()
        pay.__qualname__ = "payroll.<locals>.<lambda>"
        items.reverse()
        handle.signal("go")
        with pytest.raises(Diverged, match="the items of a loop have moved"):
            recorder.drain()


@dataclass
class Upload:
    path: Path
    size: int = 0

    def __post_init__(self):
        self.size = len(self.path.read_bytes())


@pytest.mark.parametrize("is_argument", [True, False])
def test_a_post_init_that_fails_at_a_later_wake_holds_the_job(app, tmp_path, is_argument):
    path = tmp_path / "a"
    path.touch()

    def find() -> Upload:
        return Upload(path)

    @app.task
    def consume(upload: Upload | None) -> None:
        upload = upload or current_job().step("find", find)
        current_job().step("remove", path.unlink)
        current_job().wait("w", "1h")

    with pytest.raises(Diverged, match=r"FileNotFoundError.*__post_init__"):
        run(app, consume, Upload(path) if is_argument else None)


@pytest.mark.parametrize("is_real", [True, False])
def test_a_replay_skips_a_bulk_publish(request, is_real):
    if is_real:
        request.getfixturevalue("mortarmq_broker")
    app, mailed = mortarmq.App(), []
    topic = app.topic("paid", int)

    @app.task
    def mail(n: int) -> None:
        mailed.append(n)

    @app.task
    def plain() -> int:
        count = mail.publish_many([1, 2]) + topic.publish_many([1, 2])
        current_job().wait("w", "10ms")
        return count

    @app.task
    async def awaiting() -> int:
        count = await mail.apublish_many([3, 4]) + await topic.apublish_many([3, 4])
        await current_async_job().wait("w", "10ms")
        return count

    if is_real:
        with app.worker(concurrency=1):
            counts = [task.publish().result(20) for task in (plain, awaiting)]
            mail.publish(5).result(20)  # a repeat would be ahead of it in the queue
            mailed.remove(5)
    else:
        counts = [run(app, task) for task in (plain, awaiting)]
    assert (counts, sorted(mailed)) == ([4, 4], [1, 2, 3, 4])
