"""Inserts a job into the table mortarmq_outbox, with whichever driver the caller uses."""

from __future__ import annotations

import base64
import inspect
from importlib import import_module
from typing import Any

from ._values import JSON, to_json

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
    value, key = options.pop("value"), options.pop("key", None)
    if key and "\0" in key:  # a column of text cannot hold it
        key, options["key_encoding"] = base64.b64encode(key.encode()).decode(), "base64"
    return queue, key, value, to_json(options), to_json(new_queue)


class Database:
    """The value of the option `outbox`. It never begins or ends a transaction."""

    def __init__(self, given: Any, *, awaited: bool) -> None:
        self._given = given
        self._packages = {cls.__module__.partition(".")[0] for cls in type(given).__mro__}
        self._is_django = "django" in self._packages
        name = type(given).__name__
        if not (hasattr(given, "execute") or hasattr(given, "cursor")):
            raise TypeError(f"outbox takes a connection, cursor or session, not {name}")
        is_async = inspect.iscoroutinefunction(getattr(given, "execute", None))
        if is_async != awaited and not self._is_django:
            method = "await apublish()" if is_async else "publish()"
            raise TypeError(f"with this {name} as the outbox, use {method}")

    def insert(self, row: Row) -> Any:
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
        else:
            await self.insert(row)
