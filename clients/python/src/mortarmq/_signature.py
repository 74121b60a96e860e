"""Converts a task's arguments and result to JSON and back, by their annotations.

Only this module imports pydantic, and only the first task imports it.
"""

from __future__ import annotations

import copy
import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from types import SimpleNamespace
from typing import Any, get_args, get_origin, get_type_hints

import pydantic
import pydantic_core

from ._job import Decline
from ._results import Results
from ._values import JSON, to_json

_CONFIG = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", allow_inf_nan=False)


class Converter:
    """Converts the values of one annotation. Each refusal is a TypeError that names `subject`."""

    def __init__(self, subject: str, hint: Any) -> None:
        self._subject = subject
        try:
            # Values are wrapped in a list, because pydantic takes no config for a bare model.
            self._adapter = pydantic.TypeAdapter(list[hint], config=_CONFIG)
        except pydantic.PydanticSchemaGenerationError as error:
            advice = "use an id, a dataclass or a pydantic model"
            raise TypeError(f"{subject}: {hint!r} cannot travel as JSON: {advice}") from error

    def dump(self, value: object) -> bytes:
        if type(value) is Results:
            value = list(value)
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
            return TypeError(f"{self._subject}: {error}")
        # The value is left out, because it may be a secret and errors are logged.
        first = error.errors()[0]
        path = "".join(f"[{step!r}]" for step in first["loc"][1:])
        kind = type(first["input"]).__name__
        advice = ": annotate its type" if first["type"] == "invalid-json-value" else ""
        return TypeError(f"{self._subject}{path}: {first['msg']} (got {kind}){advice}")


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
    converter._subject = subject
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


class Signature:
    """The parameters and the result of a task. It raises NameError for an undefined annotation."""

    def __init__(self, task: str, function: Callable[..., Any]) -> None:
        self._task = task
        self._signature = inspect.signature(function)
        self._named: dict[str, Converter] = {}
        self._others: Converter | None = None  # of **kwargs
        self._required: set[str] = set()
        self._last_shape: tuple[object, ...] = ()  # of a call that fits, because `bind` is slow
        try:
            hints = get_type_hints(function, include_extras=True)
        except NameError as error:
            raise NameError(f"task {task}: {error}: annotations must exist at run time") from None

        for name, p in self._signature.parameters.items():
            if p.kind in (p.POSITIONAL_ONLY, p.VAR_POSITIONAL):
                raise TypeError(f"task {task}: arguments travel by name, and {name} has none")
            # Without an annotation, a UUID or a date would silently arrive as text.
            hint = hints.get(name, pydantic.JsonValue)
            converter = Converter(f"task {task}: argument {name}", hint)
            if p.kind is p.VAR_KEYWORD:
                self._others = converter
                continue
            self._named[name] = converter
            if p.default is p.empty:
                self._required.add(name)
        self.result = Converter(f"task {task}: result", hints.get("return", Any))

    def _converter(self, name: str) -> Converter:
        converter = self._named.get(name, self._others)
        assert converter
        return converter

    def dump(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        """Return a job's value. Defaults stay out of it, so that older workers can run the job."""
        shape = (len(args), *kwargs)
        if shape != self._last_shape:
            try:
                self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"task {self._task}: {error}") from None
            self._last_shape = shape
        given = [*zip(self._named, args, strict=False), *kwargs.items()]
        fields = (f"{to_json(n)}:{self._converter(n).dump(value).decode()}" for n, value in given)
        return "{" + ",".join(fields) + "}"

    def parse(self, value: bytes) -> JSON:
        """Return the arguments in a job's value, still as JSON. Decline an unknown one."""
        try:
            given = pydantic_core.from_json(value or b"{}")
        except ValueError as error:
            raise TypeError(f"task {self._task}: the value is not JSON: {error}") from None
        if not isinstance(given, dict):
            raise TypeError(f"task {self._task}: the value must be a JSON object of the arguments")
        if not self._others and not given.keys() <= self._named.keys():
            unknown = min(given.keys() - self._named.keys())
            raise Decline(f"unknown argument {unknown[:255]!r} of task {self._task}")
        return given

    def load(self, given: JSON) -> JSON:
        """Convert what `parse` has returned."""
        if missing := self._required.difference(given):
            raise TypeError(f"task {self._task}: missing a required argument: {min(missing)!r}")
        # By way of JSON, because a strict model takes text for a date only from there.
        return {n: self._converter(n).load(pydantic_core.to_json(v)) for n, v in given.items()}
