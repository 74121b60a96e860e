"""Waits that became ready while no worker ran. The shared rules are in the conformance suite."""

import asyncio

import mortarmq
from mortarmq._workflows.run import Run
from mortarmq.testing import Broker

WAITS = 260


def test_ready_waits_share_requests(mortarmq_broker: Broker, monkeypatch) -> None:
    """Goal: keeping their order takes no round trip for each wait."""
    app, sizes, post = mortarmq.App(), [], Run.post

    async def post_and_count(run: Run, path: str, fields: dict, **encoded: bytes) -> dict:
        sizes.append(1 + len(fields.get("further", ())))
        return await post(run, path, fields, **encoded)

    monkeypatch.setattr(Run, "post", post_and_count)

    @app.task(attempts=1)
    async def collect() -> list[int]:
        job, order = mortarmq.current_async_job(), []

        async def take(n: int) -> None:
            order.append(await job.wait_for_signal(f"s{n}"))

        await asyncio.gather(*map(take, range(WAITS)))
        return order

    with app.client:
        handle, order = collect.publish(), list(reversed(range(WAITS)))
        for n in order:
            handle.signal(f"s{n}", n)
        with app.worker():
            assert handle.result() == order
    assert sizes == [256, WAITS - 256]


def test_a_cancelled_failure_blocks_no_later_wait() -> None:
    """Goal: the failure of a child that has lost a race need not be raised."""
    app = mortarmq.App()

    @app.task(attempts=1)
    def broken() -> None:
        raise RuntimeError("no paper")

    @app.task(attempts=1)
    async def decide() -> list[object]:
        job = mortarmq.current_async_job()
        child = await job.start("child", broken)
        await job.wait("backlog", "1h")
        rivals = [asyncio.create_task(c) for c in (child.result(), job.wait_for_signal("go"))]
        [winner], [loser] = await asyncio.wait(rivals, return_when=asyncio.FIRST_COMPLETED)
        loser.cancel()
        await asyncio.gather(job.wait("a", 0), job.wait("b", 0))
        return [winner.result()]

    with app.testing() as fake:
        handle = decide.publish()
        handle.signal("go", "first")
        fake.drain(raise_errors=False)
        assert handle.result() == ["first"]
