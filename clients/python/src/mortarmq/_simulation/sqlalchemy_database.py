"""Makes the commits of a SQLAlchemy engine into points."""

from __future__ import annotations

import re
from collections.abc import Callable

from sqlalchemy import Connection, Engine, RootTransaction, event
from sqlalchemy.orm import Session, SessionTransaction, scoped_session

from .scheduler import Scheduler
from .transactions import Changes, describe_write

_LOCK = re.compile(r"\bFOR (NO KEY |KEY )?(UPDATE|SHARE)\b|^LOCK |_xact_lock", re.IGNORECASE)


class WatchedEngine:
    """Its transactions are real, so the scenario resets the tables."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._transactions = scheduler.transactions
        self._committing: list[Changes] = []
        self._depth = 0

    def watch(self, engine: object) -> None:
        if not isinstance(engine, Engine):
            raise TypeError(f"a database is an alias of Django or a plain Engine, not {engine!r}")
        scheduler, transactions = self._scheduler, self._transactions
        listeners: dict[str, Callable[..., object]] = {
            "begin": self._begin,
            "savepoint": self._begin,
            "release_savepoint": lambda connection, *_: transactions.release(connection, True),
            "rollback_savepoint": lambda connection, *_: transactions.release(connection, False),
            "rollback": lambda connection: transactions.of(connection).clear(),
            "commit": self._before_commit,
            "before_cursor_execute": self._before_statement,
        }
        for name, listener in listeners.items():
            event.listen(engine, name, listener)
            scheduler.cleanups.callback(event.remove, engine, name, listener)
        # The event "commit" comes too early for a crash, and an error in it corrupts the session.
        for kind in RootTransaction, SessionTransaction:
            scheduler.patch(kind, "commit", self._wrap_commit(kind.commit))
        transactions.resolvers.append(_resolve)
        # An event would wait forever for the job's locks.
        scheduler.events.obstacles.append(transactions.has_locks)

    def _begin(self, connection: Connection, *_: object) -> None:
        is_autocommit = getattr(connection.connection, "autocommit", False) is True
        if not is_autocommit:
            self._transactions.of(connection).append(Changes())

    def _before_statement(self, connection: Connection, _: object, sql: str, *rest: object) -> None:
        if not sql.startswith("ROLLBACK"):
            self._scheduler.check_sender()
        if stack := self._transactions.of(connection):
            write = describe_write(sql)
            stack[-1].writes += [write] if write else []
            stack[0].has_locks |= bool(write or _LOCK.search(sql))

    def _wrap_commit(self, inner: Callable[..., None]) -> Callable[..., None]:
        def commit(*args: object, **kwargs: object) -> None:
            self._depth += 1
            try:
                inner(*args, **kwargs)
            except BaseException:
                self._committing.clear()
                raise
            finally:
                self._depth -= 1
            if self._depth:  # a session commits through its connections
                return
            committed, self._committing = self._committing, []
            if writes := [write for changes in committed for write in changes.commit()]:
                self._scheduler.after_commit(writes)

        return commit

    def _before_commit(self, connection: Connection) -> None:
        # From here on, the application's own listeners of "after_commit" may publish.
        stack = self._transactions.of(connection)
        self._committing += stack
        stack.clear()


def _resolve(outbox: object) -> object:
    if isinstance(outbox, Session | scoped_session):
        return outbox.connection()
    return outbox if isinstance(outbox, Connection) else None
