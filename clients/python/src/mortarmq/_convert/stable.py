"""Reads a saved value as its workflow first read it (the rule stable_values).

The *shape* of a value has an entry for each kind of model in it, under its path and class:
`fields` has the keys of the class, and `defaults` what the absent keys were resolved to.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple, TypeAlias

import pydantic
import pydantic_core

from .._job import Renamed
from .._values import JSON, to_json
from .parts import SCALARS, SEQUENCES, rebuild
from .schema import Record, Schema, typed_dict_name


class Site(NamedTuple):
    """One model within a value, or the parameters of a task."""

    path: str
    kind: str
    given: JSON
    made: object
    #: The field of each key that it accepts.
    keys: Mapping[str, str]
    #: By key, the values of the fields that `given` lacks.
    defaults: JSON
    #: The names of all classes in the value's annotation.
    known_kinds: Iterable[str] = ()


#: Converts the same parsed JSON at each call, and returns the value with its sites.
Load: TypeAlias = Callable[[], tuple[Any, list[Site]]]


def first_keys(keys: Mapping[str, str]) -> dict[str, str]:
    """Return the usual key of each field, by the field's name."""
    return {name: key for key, name in reversed(list(keys.items())) if name}


def find_sites(
    schema: Schema, given: Any, made: Any, path: str, with_factories: bool = True
) -> Iterator[Site]:
    """Walk through parsed JSON and the value that it has become."""
    if type(given) in SCALARS or not (schema.classes or schema.typed_dicts):
        return
    if isinstance(made, pydantic.RootModel):
        made = made.root
    parts: Iterable[tuple[str, object, object]] = ()
    if isinstance(given, list):
        if isinstance(made, SEQUENCES) and len(given) == len(made):
            parts = (("*", *pair) for pair in zip(given, made, strict=True))
    elif record := schema.classes.get(type(made)):
        defaults = _defaults_of(record, given, made, with_factories)
        yield Site(
            path, type(made).__name__, given, made, record.fields, defaults, schema.class_names
        )
        parts = ((k, v, getattr(made, record.fields.get(k, ""), None)) for k, v in given.items())
    elif isinstance(made, Mapping) and (record := _only_typed_dict(schema, made)):
        yield Site(
            path, typed_dict_name(record), given, made, record.fields, {}, schema.class_names
        )
        parts = ((k, v, made.get(record.fields.get(k))) for k, v in given.items())
    elif isinstance(made, Mapping) and given.keys() == made.keys():
        parts = (("*", part, made[key]) for key, part in given.items())
    elif isinstance(made, Mapping) and len(given) == len(made):  # its keys were converted
        parts = (("*", *pair) for pair in zip(given.values(), made.values(), strict=True))
    for key, part, made_part in parts:
        yield from find_sites(schema, part, made_part, f"{path}.{key}", with_factories)


def _only_typed_dict(schema: Schema, made: Mapping[str, object]) -> Record | None:
    """A dict does not say which TypedDict has made it, so this is None unless only one fits."""
    fitting = [each for each in schema.typed_dicts if made.keys() <= set(each.fields.values())]
    return fitting[0] if len(fitting) == 1 else None


def _defaults_of(record: Record, given: JSON, made: Any, with_factories: bool) -> JSON:
    if isinstance(made, pydantic.BaseModel):
        declared = type(made).model_fields.items()
        is_made = {n: bool(f.default_factory) for n, f in declared if not f.exclude}
        present = made.model_fields_set
    else:
        is_made = {f.name: callable(f.default_factory) for f in dataclasses.fields(made) if f.init}
        present = {record.fields.get(key, "") for key in given}
    return {
        key: getattr(made, name)
        for name, key in first_keys(record.fields).items()
        if name in is_made and name not in present and (with_factories or not is_made[name])
    }


def _plain_defaults(site: Site) -> JSON:
    """Return the defaults that JSON can express. Others, such as a client, are not data."""

    def settle(part: object) -> object:
        if isinstance(part, Iterator | bytes):  # the spelling of bytes depends on the model
            raise TypeError
        if hasattr(type(part), "get_secret_value"):  # it would come back as asterisks
            raise TypeError
        return sorted(part, key=repr) if isinstance(part, set | frozenset) else part

    plain = {}
    for key, value in site.defaults.items():
        if value is None or type(value) is bool or (type(value) is str and value.isascii()):
            plain[key] = value  # most defaults are these, which need no trial
            continue
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            if type(value) not in SCALARS:
                value = pydantic_core.to_jsonable_python(rebuild(value, settle), round_trip=True)
            to_json(value).encode()  # refuses infinity and surrogates
            plain[key] = value
    return plain


def load_stably(load: Load, shape: JSON, expected: JSON | None) -> tuple[Any, JSON]:
    """Return a value with the defaults of `shape`, and its shape under today's types.

    `expected` has the keys of classes, by name, as they were when the wait for the value began.
    If it is None, renamed fields are accepted.
    """
    value, sites = load()
    alike: defaultdict[tuple[str, str], list[Site]] = defaultdict(list)
    for site in sites:
        alike[site.path, site.kind].append(site)
    found: JSON = {}
    restored: defaultdict[int, list[str]] = defaultdict(list)
    for (path, kind), group in alike.items():
        kinds = shape.get(path, {})
        if len(kinds) == 1 and kinds.keys().isdisjoint(group[0].known_kinds):
            [kind] = kinds  # the class was renamed
        entry = kinds.get(kind, {})
        if expected is not None:
            _check_fields(group, entry.get("fields"), expected.get(kind, ()))
        defaults = _restore_defaults(group, entry.get("defaults", {}), restored)
        fields = sorted(first_keys(group[0].keys).values())
        found.setdefault(path, {})[kind] = {"fields": fields, "defaults": defaults}
    if restored:
        # A second conversion lets validators see the old defaults. They still count as unset.
        value, sites = load()
        for site in sites:
            if isinstance(site.made, pydantic.BaseModel):
                site.made.model_fields_set.difference_update(restored[id(site.given)])
    return value, found


def _check_fields(group: list[Site], recorded: list[str] | None, expected: Iterable[str]) -> None:
    site = group[0]
    old = set(expected if recorded is None else recorded)
    lost = old - site.keys.keys()
    if recorded is None:  # newer code may have written the value
        lost = {key for key in lost if any(key in each.given for each in group)}
    gained = first_keys(site.keys).keys() - {site.keys.get(key) for key in old}
    if isinstance(site.made, pydantic.BaseModel):
        gained -= site.made.model_fields_set  # a validator has migrated the old field
    if lost and gained:
        raise Renamed(f"{site.kind} has lost the field {min(lost)!r} and gained {min(gained)!r}")


def _restore_defaults(group: list[Site], recorded: JSON, restored: dict[int, list[str]]) -> JSON:
    """Put the recorded defaults that have changed into the JSON, and return today's.

    Each key has a list: one value for all models, or one for each if a factory has made them.
    """
    current: defaultdict[str, list[object]] = defaultdict(list)
    for site in group:
        for key, value in _plain_defaults(site).items():
            old = recorded.get(key) or [value]
            first = old[min(len(current[key]), len(old) - 1)]
            current[key].append(value)
            if first != value:
                site.given[key] = first
                restored[id(site.given)].append(site.keys[key])
    return {key: v[:1] if v.count(v[0]) == len(v) else v for key, v in current.items()}
