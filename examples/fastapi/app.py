"""A web application that hands slow work to a queue, and runs a worker for it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Annotated

import mortarmq
from fastapi import FastAPI, Header, HTTPException, Query
from pydantic import BaseModel

client = mortarmq.AsyncClient(timeout=10)
reports = client.queue("reports")


class Order(BaseModel):
    customer: str
    amounts: list[int]


async def make_report(job: mortarmq.Job) -> dict[str, object]:
    order = Order.model_validate_json(job.bytes)
    if not order.amounts:
        raise mortarmq.Reject("there is nothing to report")  # a retry would not help
    await asyncio.sleep(0.5)  # the slow work
    return {"customer": order.customer, "total": sum(order.amounts)}


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    # At shutdown, running jobs finish before the process exits.
    async with client, reports.worker(make_report, concurrency=20):
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/reports", status_code=202)
async def order_report(
    order: Order, idempotency_key: Annotated[str | None, Header(max_length=64)] = None
) -> dict[str, str]:
    try:
        job = await reports.publish(order.model_dump(), id=idempotency_key)
    except mortarmq.UnavailableError as error:
        raise HTTPException(503, "try again later") from error
    return {"id": job.id}


# A job's id is no secret: from one, a visitor can count to all others. A real
# application stores who owns each id, and checks that wherever it takes one.
@app.get("/reports/{id}")
async def show_report(
    id: str, wait: Annotated[float, Query(ge=0, le=30)] = 0
) -> dict[str, object]:
    job = reports.job(id)
    try:
        with suppress(TimeoutError):
            await job.wait(wait)
        info = await job.info()
    except (mortarmq.NotFoundError, mortarmq.InvalidError) as error:
        raise HTTPException(404, "there is no such report") from error
    except mortarmq.UnavailableError as error:
        raise HTTPException(503, "try again later") from error
    return {"state": info.state, "report": info.result and info.result.json()}
