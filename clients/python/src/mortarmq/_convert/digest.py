"""Digests the input of a call, so that a replay in another process can compare it."""

from __future__ import annotations

import dataclasses
import enum
import hashlib
import sys
from collections import deque
from datetime import date, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any
from uuid import UUID

import pydantic

from .._values import JSON
from .parts import SCALARS, fields_of

_CHARS_MAX = 64 << 10
_NODES_MAX = 10_000
_FLAT_MAX = 8
_PRINTED = (date, time, timedelta, Decimal, UUID, PurePath, range)
_CONTAINERS = (list, tuple, deque, set, frozenset, dict)
_KNOWN = (*_PRINTED, *_CONTAINERS, str, int, float, enum.Enum, pydantic.BaseModel)


def digest(value: object) -> str:
    """Return 16 hex digits, or nothing for a value that is too large.

    What is neither plain data nor a model, such as a connection, counts as a placeholder.

    A dataclass does not know which of its fields were given. So one with defaults gets two digests
    with a space between them. The first omits the defaults, and survives a new field. The second
    has them, and survives a changed default in a value that was saved with the old one.
    """
    try:
        if text := _write_flat_call(value):
            return _hash(text)
        writer = _Writer(with_defaults=False)
        text = _hash(writer.write(value))
        if writer.has_met_default:
            text += " " + _hash(_Writer(with_defaults=True).write(value))
    except (OverflowError, RuntimeError, ValueError):  # also a cycle, or a change by a thread
        return ""
    return text


def is_same(old: str, new: str) -> bool:
    return old == new or not set(old.split()).isdisjoint(new.split())


def _hash(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()


def _write_flat_call(value: Any) -> str:
    """Return what `_Writer` would for positional scalars without keywords, or else nothing."""
    if not (type(value) is tuple and len(value) == 2):
        return ""
    args, keywords = value
    if not (type(args) is tuple and type(keywords) is dict) or keywords or len(args) > _FLAT_MAX:
        return ""
    for each in args:
        if type(each) not in SCALARS or (type(each) is str and len(each) > _CHARS_MAX // _FLAT_MAX):
            return ""
    return f"[[{','.join(map(ascii, args))}],{{}}]"


class _Writer:
    """Gives equal values equal text, whatever the order of their sets and dicts."""

    def __init__(self, with_defaults: bool) -> None:
        self._nodes = self._chars = 0
        self._with_defaults = with_defaults
        self.has_met_default = False

    def write(self, value: object) -> str:
        kind = type(value)  # `isinstance` would evaluate a lazy object of Django
        self._nodes += 1
        if issubclass(kind, str | bytes):
            self._chars += len(value)  # type: ignore[arg-type]
        if self._nodes > _NODES_MAX or self._chars > _CHARS_MAX:
            raise OverflowError
        if kind in SCALARS or kind is bytes:
            return ascii(value)
        is_known = issubclass(kind, _KNOWN) or dataclasses.is_dataclass(kind)
        return self._write_known(value) if is_known else self._write_other(value)

    def _write_other(self, value: Any) -> str:
        # The other columns of a row may change while the workflow sleeps.
        model = getattr(sys.modules.get("django.db.models"), "Model", ())
        return f"?{self.write(value.pk)}" if issubclass(type(value), model) else "?"

    def _write_known(self, value: object) -> str:
        if isinstance(value, enum.Enum):
            return self.write(value.value)
        if isinstance(value, (*_PRINTED, str, int, float)):
            return ascii(str(value))
        if isinstance(value, list | tuple | deque):
            return f"[{','.join(map(self.write, value))}]"
        if isinstance(value, set | frozenset):
            return f"<{','.join(sorted(map(self.write, value)))}>"
        items = (value if isinstance(value, dict) else self._given_fields(value)).items()
        pairs = sorted(f"{self.write(key)}:{self.write(part)}" for key, part in items)
        return f"{{{','.join(pairs)}}}"

    def _given_fields(self, model: object) -> JSON:
        """Leave out the defaults, so that a new field changes no digest."""
        fields = fields_of(model) or {}
        if isinstance(model, pydantic.BaseModel):
            # A list that was filled in place is not among the fields that are set.
            filled = {name for name, v in fields.items() if type(v) in (list, dict, set) and v}
            given = {
                name: v for name, v in fields.items() if name in model.model_fields_set | filled
            }
            return given | (model.model_extra or {})
        assert dataclasses.is_dataclass(model)
        for field in dataclasses.fields(model):
            value = fields[field.name]
            is_default = type(value) in SCALARS and value == field.default
            self.has_met_default |= is_default
            if (is_default and not self._with_defaults) or (
                type(value) in _CONTAINERS and not value
            ):
                del fields[field.name]
        return fields
