"""The workflow without a broker. Its 14 days pass at once."""

from decimal import Decimal

import orders
import pytest
from mortarmq.testing import Simulation
from orders import Payment, app, charge, fulfil


def test_delivery() -> None:
    with app.testing() as t:
        order = fulfil.publish(Decimal(20), ["lamp"])
        t.drain(skip_waits=False)
        assert order.info().waits_for == "delivered"
        order.signal("delivered", "door")
        t.drain()
        assert order.result()[-1] == "left at the door"


def test_a_lost_parcel_is_refunded() -> None:
    with app.testing() as t:
        fulfil.publish(Decimal(20), ["lamp"])
        t.drain()
        assert list(t.jobs[0].steps) == ["charge", "refund"]


def test_a_failed_label_stops_the_order() -> None:
    with app.testing() as t:
        fulfil.publish(Decimal(20), ["lamp", ""])
        t.drain(raise_errors=False)
        assert t.jobs[0].state == "dead"
        assert "the parcel is empty" in str(t.jobs[0].error)


def test_any_fault_leaves_one_payment(monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(sim: Simulation) -> None:
        keys = set()

        def bank(amount: Decimal) -> Payment:
            payment = charge(amount)
            keys.add(payment.reference)
            return payment

        monkeypatch.setattr(orders, "charge", sim.service(bank))
        order = fulfil.publish(Decimal(20), ["lamp", "chair"])
        sim.eventually("delivered", lambda: order.signal("delivered", "door"))
        sim.run()
        assert len(keys) == 1
        was_refunded = "refund" in sim.jobs[0].steps
        assert order.result()[-1] == ("lost" if was_refunded else "left at the door")

    app.simulate(scenario)
