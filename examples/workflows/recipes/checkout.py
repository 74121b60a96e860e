import mortarmq
from saga import tell_support, undo_order
from services import app, charge, ship


@app.task(on_dead=tell_support, on_cancel=undo_order)
def checkout(order: int) -> None:
    job = mortarmq.current_job()
    job.set_status("paid", job.step("charge", charge, order))
    job.wait_for_signal("packed")
    job.step("ship", ship, order)


def buy(order: int) -> str | None:
    """The web handler. It returns the payment, or None if there is none in time."""
    once = checkout.options(unique=f"order-{order}", if_running="join")
    return once.publish(order).status("paid", timeout=30, type=str)
