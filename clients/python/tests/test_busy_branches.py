"""Which branches of an async handler keep its job from being suspended."""

import asyncio
import time

import pytest

import mortarmq
from mortarmq._workflows import waits

pytestmark = pytest.mark.usefixtures("mortarmq_broker")


@pytest.fixture(autouse=True)
def endless_patience(monkeypatch):
    monkeypatch.setattr(waits, "BRANCH_SECONDS", 3600)


def test_a_task_that_only_sets_a_status_delays_no_wait():
    app = mortarmq.App()

    @app.task
    async def order() -> str:
        job, is_shown = mortarmq.current_async_job(), asyncio.Event()

        async def show():
            while True:
                await job.set_status("state", "working")
                is_shown.set()
                await asyncio.sleep(3600)

        showing = asyncio.create_task(show())
        try:
            await is_shown.wait()
            await job.wait("a", "10ms")
            await job.wait("b", "10ms")
        finally:
            showing.cancel()
        return "done"

    with app.worker():
        assert order.publish().result(120) == "done"


def test_a_query_between_a_status_and_a_step_is_awaited():
    app = mortarmq.App()

    @app.task
    async def order() -> str:
        job = mortarmq.current_async_job()

        async def accept() -> None:
            await asyncio.to_thread(order.job(job.id).signal, "accepted", "yes")

        async def invite():
            await job.set_status("state", "inviting")
            await asyncio.to_thread(time.sleep, 0.3)
            await job.step("invite", accept)

        async with asyncio.TaskGroup() as group:
            group.create_task(invite())
            answer = group.create_task(job.wait_for_signal("accepted"))
        return answer.result()

    with app.worker():
        assert order.publish().result(120) == "yes"
