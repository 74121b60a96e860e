"""The workflow without a broker. Its 14 days pass at once."""

from decimal import Decimal

from orders import app, fulfil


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
