"""For mypy --strict, which fails if a line with `type: ignore` has no such error."""

from typing_extensions import assert_type

import mortarmq

app = mortarmq.App()


@app.task
def plain(user: int) -> str:
    return str(user)


@app.task("coroutine", attempts=2)
async def coroutine(user: int) -> str:
    return str(user)


async def calls() -> None:
    assert_type(plain(1), str)
    assert_type(await coroutine(1), str)
    assert_type(plain.options(delay="1h").publish(1).result(), str)
    assert_type(coroutine.publish(user=1).result(), str)
    assert_type(await (await coroutine.apublish(1)), str)

    plain.publish("1")  # type: ignore[arg-type]
    plain.publish()  # type: ignore[call-arg]
    plain.publish_on_commit(1, other=2)  # type: ignore[call-arg]
    plain.options(key="k").publish(None)  # type: ignore[arg-type]
    plain.options(priority=3)  # type: ignore[arg-type]
    await coroutine.apublish("1")  # type: ignore[arg-type]
