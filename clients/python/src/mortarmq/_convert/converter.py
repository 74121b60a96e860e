"""Converts the values of one annotation."""

from __future__ import annotations

import copy
import functools
import inspect
from collections.abc import Awaitable, Coroutine, Iterable
from types import SimpleNamespace
from typing import Any, cast, get_args, get_origin, get_type_hints

import pydantic

from .._values import Paged

_CONFIG = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", allow_inf_nan=False)


class Converter:
    """Converts the values of one annotation. Each refusal is a TypeError that names `subject`."""

    def __init__(self, subject: str, hint: Any) -> None:
        self.subject = subject
        try:
            # Values are wrapped in a list, because pydantic takes no config for a bare model.
            self._adapter = pydantic.TypeAdapter(list[hint], config=_CONFIG)
        except pydantic.PydanticSchemaGenerationError as error:
            advice = "use an id, a dataclass or a pydantic model"
            raise TypeError(f"{subject}: {hint!r} cannot travel as JSON: {advice}") from error

    def dump(self, value: object) -> bytes:
        if isinstance(value, Paged):
            value = list(cast(Iterable[object], value))
        try:
            checked = self._adapter.validate_python([value])
            data = self._adapter.dump_json(checked, by_alias=True, round_trip=True)
            # Some models cannot read what they write. Better to learn that here than in a worker.
            self._adapter.validate_json(data)
        except ValueError as error:
            raise self._refusal(error) from None
        return data[1:-1]

    def load(self, data: bytes) -> Any:
        try:
            return self._adapter.validate_json(b"[%b]" % data)[0]
        except ValueError as error:
            raise self._refusal(error) from None

    def _refusal(self, error: ValueError) -> TypeError:
        if not isinstance(error, pydantic.ValidationError):
            return TypeError(f"{self.subject}: {error}")
        # The value is left out, because it may be a secret and errors are logged.
        first = error.errors()[0]
        path = "".join(f"[{step!r}]" for step in first["loc"][1:])
        kind = type(first["input"]).__name__
        advice = ": annotate its type" if first["type"] == "invalid-json-value" else ""
        return TypeError(f"{self.subject}{path}: {first['msg']} (got {kind}){advice}")


@functools.lru_cache(maxsize=1024)
def _shared_converter(hint: Any, _text: str) -> Converter:
    # The text is a part of the key, because unions in another order are equal.
    return Converter("", hint)


def converter_of(subject: str, hint: Any) -> Converter:
    """Return a converter for a step or a signal, without building one in each call."""
    try:
        converter = copy.copy(_shared_converter(hint, repr(hint)))
    except TypeError:  # the annotation has no hash, or is refused
        return Converter(subject, hint)
    converter.subject = subject
    return converter


def return_type(function: Any) -> Any:
    """Return the type of a function's value. Its other annotations need not exist at run time."""
    while isinstance(function, functools.partial):
        function = function.func
    if isinstance(function, type):
        return function
    function = inspect.unwrap(function)
    if callable(function) and not inspect.isroutine(function):
        function = type(function).__call__
    # Without an annotation, a UUID or a date would silently come back as text.
    hint = getattr(function, "__annotations__", {}).get("return", pydantic.JsonValue)
    if type(hint) is type or hint is pydantic.JsonValue:
        return hint
    only = SimpleNamespace(__annotations__={"return": hint})
    hint = get_type_hints(only, getattr(function, "__globals__", {}), include_extras=True)["return"]
    return get_args(hint)[-1] if get_origin(hint) in (Awaitable, Coroutine) else hint
