"""An event as a batch subscriber gets it, and as `publish_many` takes it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Generic, TypeVar

from .._values import EVENT_ID_HEADER, JSON, read_headers, read_text

E_co = TypeVar("E_co", covariant=True)


class Event(Generic[E_co]):
    """An event of a batch. Make one yourself to test a batch subscriber, or for `publish_many`.

    Args:
        value: A value of the topic's type.
        id: Its id. Without one, a publish draws a random id.
        key: Its key, if any.
        headers: Text that travels beside the value.
    """

    _error: Exception | None = None
    # The delivery of a received event. Its fields are read lazily, because most are never used.
    _item: JSON
    # With an order, the events of one call share this: the position of each key's first failure.
    _first_failures: dict[str, int] | None = None
    _position = 0

    def __init__(
        self, value: E_co, *, id: str = "", key: str = "", headers: Mapping[str, str] | None = None
    ) -> None:
        self.value = value
        """The event, converted by the subscriber's type."""
        vars(self).update(id=id, key=key, headers=dict(headers or ()))

    @cached_property
    def id(self) -> str:
        """It stays the same through retries and replays, so use it to ignore a repeat."""
        return self.headers.get(EVENT_ID_HEADER) or str(self._item["job"])

    @cached_property
    def key(self) -> str:
        """It is empty if the event has none."""
        return read_text(self._item, "key")

    @cached_property
    def headers(self) -> dict[str, str]:
        """Text that has travelled beside the value."""
        return read_headers(self._item)

    @property
    def blocked(self) -> bool:
        """Whether an earlier event of its key has called `fail` in this call. If so, skip it.

        It comes again behind the failed event. It is never true without order="key" and a key.
        """
        if not (firsts := self._first_failures):
            return False
        return firsts.get(self._item.get("key", ""), self._position) < self._position

    def fail(self, error: Exception) -> None:
        """Fail only this event when the function returns, as if a plain subscriber had raised.

        With order="key", the later events of its key become `blocked`, and come again too.

        Args:
            error: Any exception, including `Reject` and `RetryLater`.
        """
        if not isinstance(error, Exception):
            raise TypeError(f"fail takes an exception, such as ValueError(...), not {error!r}")
        self._error = error
        if (firsts := self._first_failures) is not None and (key := self._item.get("key")):
            firsts[key] = min(firsts.get(key, self._position), self._position)

    def __repr__(self) -> str:
        return f"Event({self.value!r}, id={self.id!r}, key={self.key!r})"


def received_event(value: object, item: JSON) -> Event[Any]:
    event: Event[Any] = object.__new__(Event)
    event.value, event._item = value, item  # noqa: SLF001
    return event


def link_in_order(events: Mapping[int, Event[Any]]) -> None:
    """Let the `fail` of an event block the later events of its key."""
    firsts: dict[str, int] = {}
    for position, event in events.items():
        event._first_failures, event._position = firsts, position  # noqa: SLF001


def failures_of(events: Mapping[int, Event[Any]]) -> dict[int, Exception]:
    return {n: each._error for n, each in events.items() if each._error is not None}  # noqa: SLF001
