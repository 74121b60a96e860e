import mortarmq
from services import app, charge, notify, refund, release, reserve, ship


@app.task(attempts=5)
def take_payment(order: int) -> str:
    return charge(order)


@app.task
def tell_support(ended: mortarmq.Ended) -> None:
    notify(f"order {ended.arguments['order']} is stuck: {ended.error}")


@app.task
def undo_order(ended: mortarmq.Ended) -> None:
    job = mortarmq.current_job()
    if "ship" in ended.steps:
        return
    for child in ended.children():
        if child.name == "charge" and "refund" not in ended.steps:
            job.step("refund", refund, child.result)
    if "reserve" in ended.steps and "release" not in ended.steps:
        job.step("release", release, ended.arguments["order"])


@app.task(on_dead=tell_support, on_cancel=undo_order)
def fulfil(order: int) -> str:
    job = mortarmq.current_job()
    job.step("reserve", reserve, order)
    payment = job.call("charge", take_payment, order)
    job.wait_for_signal("packed")
    try:
        job.options(attempts=3, backoff="200ms").step("ship", ship, order)
    except mortarmq.StepFailed:
        job.step("refund", refund, payment)
        job.step("release", release, order)
        return "refunded"
    return "shipped"
