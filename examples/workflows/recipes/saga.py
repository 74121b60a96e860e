from collections.abc import Callable
from contextlib import suppress

import mortarmq
from services import app, charge, notify, refund, release, reserve, ship, stop_shipment


def undo(order: int, may_have_begun: Callable[[str], bool]) -> str:
    job = mortarmq.current_job()
    if may_have_begun("ship") and not job.step("stop", stop_shipment, order):
        return "shipped"
    if may_have_begun("charge"):
        job.step("refund", refund, order)
    if may_have_begun("reserve"):
        job.step("release", release, order)
    return "undone"


@app.task
def undo_order(ended: mortarmq.Ended) -> str:
    return undo(ended.arguments["order"], ended.may_have_begun)


@app.task
def tell_support(ended: mortarmq.Ended) -> None:
    notify(f"order {ended.arguments['order']} is stuck: {ended.error}")


@app.task(on_dead=tell_support, on_cancel=undo_order)
def fulfil(order: int) -> str:
    job = mortarmq.current_job()
    steps = job.options(attempts=3, backoff="200ms", timeout="30s")
    with suppress(mortarmq.StepFailed):
        steps.step("reserve", reserve, order)
        steps.step("charge", charge, order)
        if job.wait_for_signal("packed", timeout="14d") is not None:
            steps.step("ship", ship, order)
            return "shipped"
    return undo(order, lambda step: True)
