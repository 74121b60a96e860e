"""Inserts a job into the table mortarmq_outbox, with whichever driver the caller uses."""

from __future__ import annotations

import base64
import contextlib
import inspect
from importlib import import_module
from typing import Any

from .._values import JSON, read_bytes, to_json

# All parameters are text, so no adapter for JSON encodes them a second time.
_INSERT = (
    "INSERT INTO mortarmq_outbox (queue, key, value, options, new_queue)"
    " VALUES ({}, {}, {}, CAST({} AS text)::jsonb, CAST({} AS text)::jsonb)"
)
_NUMBERS = range(1, 6)

Row = tuple[str, str | None, str, str, str]


def make_row(queue: str, item: JSON, new_queue: JSON) -> Row:
    """Turn an item of a batch into the parameters of the insert."""
    options = dict(item)
    key = _take_column(options, "key") if "key" in item else None
    value = _take_column(options, "value")
    return queue, key, value, to_json(options), to_json(new_queue)


def _take_column(options: JSON, name: str) -> str:
    """Use base64 only for what a column of text cannot hold.

    So a key has one spelling in all languages, by which the relay keeps its order.
    """
    data = read_bytes(options, name)
    del options[name]
    options.pop(f"{name}_encoding", None)
    if b"\0" not in data:
        with contextlib.suppress(UnicodeDecodeError):
            return data.decode()
    options[f"{name}_encoding"] = "base64"
    return base64.b64encode(data).decode()


class Database:
    """The value of the option `outbox`. It never begins or ends a transaction."""

    def __init__(self, given: Any) -> None:
        self._given = given
        self._packages = {cls.__module__.partition(".")[0] for cls in given.__class__.__mro__}
        self._is_django = "django" in self._packages
        name = type(given).__name__
        if not (hasattr(given, "execute") or hasattr(given, "cursor")):
            raise TypeError(f"outbox takes a connection, cursor or session, not {name}")

    def insert(self, row: Row) -> None:
        if inspect.iscoroutine(pending := self._execute(row)):
            pending.close()
            raise TypeError("with an async connection as the outbox, use await apublish()")

    def _execute(self, row: Row) -> Any:
        """Return what an async driver wants awaited."""
        given = self._given
        if "sqlalchemy" in self._packages:
            statement = import_module("sqlalchemy").text(
                _INSERT.format(*(f":p{n}" for n in _NUMBERS))
            )
            return given.execute(statement, {f"p{n}": row[n - 1] for n in _NUMBERS})
        if "asyncpg" in self._packages:
            return given.execute(_INSERT.format(*(f"${n}" for n in _NUMBERS)), *row)

        sql = _INSERT.replace("{}", "%s")
        if hasattr(given, "execute"):
            return given.execute(sql, row)
        if self._is_django and given.vendor != "postgresql":
            raise TypeError(f"the outbox needs PostgreSQL, not {given.display_name}")
        with given.cursor() as cursor:
            return cursor.execute(sql, row)

    async def ainsert(self, row: Row) -> None:
        if self._is_django:
            from asgiref.sync import sync_to_async

            await sync_to_async(self.insert)(row)
        elif inspect.isawaitable(pending := self._execute(row)):
            await pending
