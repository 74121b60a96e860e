"""The option `outbox` with real drivers, PostgreSQL and a relay. `.ci/clients outbox` runs it."""

import asyncio
import atexit
import os
import socket
import subprocess
import sys
import uuid
from contextlib import closing
from pathlib import Path
from typing import Any

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import mortarmq

SERVER = os.environ.get("MORTARMQ_TEST_POSTGRES", "")
pytestmark = pytest.mark.skipif(not SERVER, reason="it needs PostgreSQL")
TEXT = "50% of :p1's \\ é\0"

# This port refuses connections: a publish through the outbox needs no broker.
reserved = socket.socket()
reserved.bind(("127.0.0.1", 0))
atexit.register(reserved.close)
NO_BROKER = f"http://127.0.0.1:{reserved.getsockname()[1]}"
app = mortarmq.App(NO_BROKER)


@app.task("echo", queue="mail", attempts=8)
def echo(text: str) -> str:
    return text


def command(*args: str) -> str:
    program = Path(os.environ["MORTARMQ_BIN"], "mortarmq")
    return subprocess.check_output([program, "outbox", *args], text=True)


@pytest.fixture
def database(monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"test_{uuid.uuid4().hex}"
    with psycopg.connect(SERVER, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    monkeypatch.setenv("PGDATABASE", name)


@pytest.fixture
def table(database: None) -> None:
    with psycopg.connect() as connection:
        connection.execute(command("schema"))


def rows() -> list[str]:
    with psycopg.connect() as connection:
        found = connection.execute("SELECT value::json, options FROM mortarmq_outbox ORDER BY id")
        return [value["text"] for value, options in found if options["task"] == "echo"]


def engine(driver: str, create: Any = sqlalchemy.create_engine) -> Any:
    return create(f"postgresql+{driver}://", poolclass=sqlalchemy.NullPool)


CONNECT = {
    "psycopg": psycopg.connect,
    "psycopg2": lambda: psycopg2.connect(""),
    "connection": lambda: engine("psycopg").connect(),
    "session": lambda: Session(engine("psycopg")),
    "scoped session": lambda: scoped_session(sessionmaker(engine("psycopg2"))),
}


@pytest.mark.parametrize("kind", CONNECT)
def test_only_a_commit_leaves_a_row(table: None, kind: str) -> None:
    with closing(CONNECT[kind]()) as db:
        echo.options(outbox=db).publish("rolled back")
        db.rollback()
        echo.options(outbox=db).publish(TEXT)
        assert rows() == []
        db.commit()
    assert rows() == [TEXT]


def test_async_drivers(table: None) -> None:
    async def main() -> None:
        sessions = [AsyncSession(engine(d, create_async_engine)) for d in ("psycopg", "asyncpg")]
        for db in [await psycopg.AsyncConnection.connect(), *sessions]:
            async with db:
                with pytest.raises(TypeError, match="use await apublish"):
                    echo.options(outbox=db).publish("never awaited")
                await echo.options(outbox=db).apublish("rolled back")
                await db.rollback()
                await echo.options(outbox=db).apublish(TEXT)
                await db.commit()
        async with asyncpg.create_pool(min_size=1) as pool, pool.acquire() as db, db.transaction():
            job = await echo.options(outbox=db).apublish(TEXT)
        with pytest.raises(ValueError, match="outbox"):
            await job

    asyncio.run(main())
    assert rows() == [TEXT] * 4


def test_the_job_is_that_of_a_direct_publish(table: None) -> None:
    """The broker is that of the script, because the relay needs its client port."""
    name = uuid.uuid4().hex
    app.queue(name, max_running=3, order="key")
    task = echo.options(queue=name, key="k\0", priority="high", unique="u", headers={"a": "b"})
    with psycopg.connect() as connection:
        handle = task.options(outbox=connection.cursor(), delay="1h").publish(TEXT)
    with pytest.raises(ValueError, match="outbox"):
        handle.info()
    command("relay", "--until-end", "--addr", os.environ["BROKER_ADDR"])

    with mortarmq.Client(os.environ["BROKER_URL"]) as client:
        job = client.queue(name).find("u").info()
        queue = client.queue(name).info()
    assert (job.task, job.state, job.key, job.priority) == ("echo", "delayed", "k\0", "high")
    assert (job.value.json(), job.headers["a"], job.raw["max_attempts"]) == ({"text": TEXT}, "b", 8)
    assert (queue.settings["max_running"], queue.settings["delivery_max_attempts"]) == (3, 32)


def test_testing_needs_no_table(database: None) -> None:
    with app.testing() as t, psycopg.connect() as connection:
        echo.options(outbox=connection).publish("a")
        with pytest.raises(TypeError, match="not Engine"):
            echo.options(outbox=engine("psycopg")).publish("b")
        t.drain()
    assert [job.result for job in t.jobs] == ["a"]


def run_django(backend: str, name: str, apps: list[str], program: str) -> None:
    head = f"""
import asyncio, contextlib, django, pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
settings.configure(
    INSTALLED_APPS=["mortarmq.django", *{apps}],
    DATABASES=dict(default=dict(ENGINE="django.db.backends.{backend}", NAME="{name}")),
    MORTARMQ=dict(url="{NO_BROKER}"),
)
django.setup()
from mortarmq.django import app
@app.task("echo")
def echo(text: str) -> None: ...
echo = echo.options(outbox=connection)
call_command("migrate")
call_command("makemigrations", "--check")
"""
    subprocess.run([sys.executable, "-c", head + program], check=True)


def test_django(database: None) -> None:
    name = os.environ["PGDATABASE"]
    run_django("postgresql", name, [], "assert not connection.introspection.table_names()")
    program = """
call_command("migrate", "mortarmq_outbox", "zero")
assert connection.introspection.table_names() == ["django_migrations"]
call_command("migrate")
with transaction.atomic():
    echo.publish_on_commit("first")
    with contextlib.suppress(KeyError), transaction.atomic():
        echo.publish("rolled back")
        raise KeyError
    echo.publish("50%")
asyncio.run(echo.apublish("async"))
"""
    run_django("postgresql", name, ["mortarmq.django.outbox"], program)
    assert rows() == ["first", "50%", "async"]


def test_django_without_postgresql() -> None:
    program = """
with pytest.raises(TypeError, match="needs PostgreSQL, not SQLite"):
    echo.publish("a")
with app.testing() as t:
    echo.publish("a")
    asyncio.run(echo.apublish("b"))
assert len(t.jobs) == 2
call_command("migrate", "mortarmq_outbox", "zero")
"""
    run_django("sqlite3", ":memory:", ["mortarmq.django.outbox"], program)
