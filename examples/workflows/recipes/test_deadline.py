"""The saga without a broker, so that its 14 days pass immediately."""

from saga import fulfil
from services import app, effects


def test_an_order_that_nobody_packs_is_undone() -> None:
    effects.clear()
    with app.testing() as recorder:
        fulfil.publish(7)
        recorder.drain()
    assert effects == ["reserve 7", "charge 7", "refund 7", "release 7"]
