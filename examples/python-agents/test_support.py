"""The agent under every single fault, without a broker."""

import pytest
import shop
from mortarmq.testing import Simulation
from support import answer, app


def test_an_order_is_refunded_at_most_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(sim: Simulation) -> None:
        refunds = []

        async def pay_back(order: int) -> None:
            refunds.append(order)

        for function in shop.think, shop.find_order, pay_back:
            monkeypatch.setattr(shop, function.__name__, sim.service(function))
        job = answer.publish("My lamp is broken.")
        sim.run(may_wait=True)
        assert not refunds
        [question] = job.questions()
        job.answer(question.id, True)
        sim.run()
        if job.info().state == "done":
            assert refunds == [17]
            assert "".join(sim.jobs[0].chunks) == job.result()
        else:  # a person must check whether the refund went through
            assert refunds in ([], [17])
            error = str(sim.jobs[0].error)
            assert "pay_back" in error or "support.refund" in error

    print(app.simulate(scenario))
