"""Marks what a handler publishes without a key, so that an erasure of its job's key finds it."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
lazy import hashlib

HANDLER_KEY_HEADER = "mortarmq-handler-key"

#: Returns the value of that header for the job whose handler is running, or "" if there is none.
current_handler_key: ContextVar[Callable[[], str]] = ContextVar("mortarmq_key", default=str)


def digest_key(key: bytes) -> str:
    """Return the digest by which the broker's erasures know a key."""
    return hashlib.sha256(b"mortarmq key\0" + key).hexdigest()[:16]
