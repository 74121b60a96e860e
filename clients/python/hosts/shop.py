"""A Django site in one file, which uses the library in each way beside its database."""

import logging
import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path

import mortarmq

logging.basicConfig()
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["localhost"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
client = mortarmq.Client()
orders = client.queue("orders")


def double(number: int) -> int:
    if "NO_DATABASE" in os.environ:
        return 2 * number
    with connection.cursor() as cursor:
        cursor.execute("select 2 * %s", [number])
        return cursor.fetchone()[0]


def order(_: HttpRequest, number: int) -> HttpResponse:
    return HttpResponse(double(orders.publish(number).result(timeout=30).json()))


async def order_async(_: HttpRequest, number: int) -> HttpResponse:
    async with mortarmq.AsyncClient() as own:
        job = await own.queue("orders").publish(number)
        return HttpResponse((await job).text)


def work(_: HttpRequest) -> HttpResponse:
    sums = client.queue("sums")
    with sums.worker(lambda job: double(job.json()), concurrency=4):
        futures = [sums.submit(n) for n in range(10)]
        return HttpResponse(double(sum(future.result().result().json() for future in futures)))


def down(_: HttpRequest, port: int) -> HttpResponse:
    try:
        mortarmq.Client(f"127.0.0.1:{port}", timeout=0.3).queue("orders").publish(0)
    except mortarmq.UnavailableError:
        return HttpResponse("unavailable")
    return HttpResponse("published")


def flood(_: HttpRequest) -> HttpResponse:
    for n in range(500):
        client.queue("flood").submit(n)
    return HttpResponse("submitted")


urlpatterns = [
    path("order/<int:number>", order),
    path("async/<int:number>", order_async),
    path("work", work),
    path("down/<int:port>", down),
    path("flood", flood),
    path("pid", lambda _: HttpResponse(os.getpid())),
]
application, asgi = get_wsgi_application(), get_asgi_application()

# Last, so that a server which imports first forks right after a call.
orders.create()
