"""Sends a value through each place where one travels, in `App.testing`."""

from typing import Any

import mortarmq

PLACES = ["argument", "result", "child", "step", "signal"]


def send(place: str, hint: Any, value: object, *, strict: bool, reader: Any = None) -> Any:
    """Return what arrives. `reader` is the annotation at a worker with other code."""
    app, arrived = mortarmq.App(strict=strict), []
    reader = reader or hint

    def make() -> hint:
        return value

    def make_again() -> reader:
        raise AssertionError("the effect is repeated")

    def take(x: hint) -> None:
        arrived.append(x)

    def flow() -> None:
        job = mortarmq.current_job()
        if place == "child":
            arrived.append(job.call("x", maker))
        elif place == "signal":
            arrived.append(job.wait_for_signal("x", type=reader))
        else:
            arrived.append(job.step("x", make_again if arrived else make))
            job.wait("for a replay", 1)

    maker = app.task(make)
    with app.testing() as t:
        if place == "argument":
            job = app.task(take).publish(value)
        else:
            job = (maker if place == "result" else app.task(flow)).publish()
        if place == "signal":
            job.signal("x", value, type=hint)
        t.drain()
        return job.result() if place == "result" else arrived[-1]
