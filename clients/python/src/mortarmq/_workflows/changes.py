"""Finds a variable of the handler that a step has changed, which a replay skips."""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from functools import partial
from operator import is_
from types import CellType, FunctionType, ModuleType
from typing import Any

from .._convert.parts import SCALARS
from .._queues.held import HeldJob
from .frames import own_frames
from .variables import Variable, assigns_to_parameter

_COLLECTIONS = (list, set, dict, deque, Counter, OrderedDict)  # a defaultdict grows when it is read
_DICTS = (dict, Counter, OrderedDict, defaultdict)
_MAX_KEYS = 10_000  # a larger dict would slow each step down
_UNSET = object()


def _value_of(cell: CellType) -> object:
    try:
        return cell.cell_contents
    except ValueError:
        return _UNSET


def _parts(value: Any) -> dict[Any, object] | None:
    """Return a shallow copy of a dict's items or of an object's attributes."""
    kind = type(value)
    if kind in _DICTS:
        return dict.copy(value) if len(value) <= _MAX_KEYS else None
    if kind not in SCALARS and not issubclass(kind, (type, FunctionType, ModuleType)):
        with suppress(Exception):  # a proxy may raise anything for an empty slot
            state: Any = object.__getstate__(value)  # `vars` would miss slots
            attributes, slots = state if type(state) is tuple else (state, {})
            return {**(attributes or {}), **slots}
    return None


def _is_same(old: object, new: object) -> bool:
    return new is old or (type(new) in SCALARS and type(new) is type(old) and new == old)


def _is_opened(old: object, new: object) -> bool:
    can_close = hasattr(type(new), "close") or hasattr(type(new), "aclose")
    return can_close and (old is None or old is _UNSET)


class Watch:
    """The cells of a step's closure, and the surface of the values that it has or is given."""

    def __init__(self, call: partial[object]) -> None:
        self._function = call.func
        self._cells: list[tuple[str, CellType, object]] = []
        self._functions: set[FunctionType] = set()
        values: list[Any] = [call.func, getattr(call.func, "__self__", None), *call.args]
        values += call.keywords.values()
        for value in values:  # it grows by what the functions have captured
            if type(value) is FunctionType and value not in self._functions:
                self._functions.add(value)
                values += value.__defaults__ or ()
                names, cells = value.__code__.co_freevars, value.__closure__ or ()
                for name, cell in zip(names, cells, strict=True):
                    values.append(_value_of(cell))
                    self._cells.append((name, cell, values[-1]))
        self._lengths = [(each, len(each)) for each in values if type(each) in _COLLECTIONS]
        self._copies = [(each, copy) for each in values if (copy := _parts(each)) is not None]

    def changed_variable(self, job: HeldJob, has_branches: bool, result: object) -> str:
        """Return the name of a changed variable that the handler goes on to use, or ""."""
        return (
            self._assigned(job)
            or self._extended(job, has_branches, result)
            or self._overwritten(job, has_branches, result)
        )

    def _assigned(self, job: HeldJob) -> str:
        for name, cell, old in self._cells:
            new = _value_of(cell)
            for each in [] if _is_same(old, new) else _variables_with(job, new):
                is_opened = _is_opened(old, new) and each.is_set_on_demand()
                is_own = each.name == name and each.is_changed_by(self._functions)
                if is_own and not is_opened and each.is_used():
                    return name
        return ""

    def _extended(self, job: HeldJob, has_branches: bool, result: object) -> str:
        for value, length in self._lengths:
            holders = _variables_with(job, value) if len(value) > length else []
            others = (v.is_added_to() and not v.is_changed_by(self._functions) for v in holders)
            # Another branch may have added to it while the step was waiting.
            if any(each.is_created() for each in holders) and not (has_branches and any(others)):
                keys = list(value)[length:] if isinstance(value, dict) else None
                if name := next((each.name for each in holders if each.is_used(keys, result)), ""):
                    return name
        return ""

    def _overwritten(self, job: HeldJob, has_branches: bool, result: object) -> str:
        """Find a key or an attribute that has another value, which the step's own text assigns."""
        for value, old in self._copies:
            new = _parts(value) or {}
            if len(new) == len(old) and all(map(is_, new.values(), old.values(), strict=True)):
                continue
            pairs = ((key, old.get(key, _UNSET), each) for key, each in new.items())
            keys = [key for key, a, b in pairs if not _is_same(a, b) and not _is_opened(a, b)]
            holders = _variables_with(job, value) if keys else []
            if not any(each.is_built() for each in holders):
                continue
            own = {key for v in holders for key in v.assigned_by(self._functions, keys)}
            for function in self._texts():
                own.update(assigns_to_parameter(function, value, keys, has_branches))
            # A client's methods keep its token and counters, which only it needs.
            is_method = getattr(self._function, "__self__", None) is value
            for each in holders if own else []:
                if each.is_used(own, result, must_name=is_method):
                    return each.name
        return ""

    def _texts(self) -> list[FunctionType]:
        """Return the step's functions, with its method and the global ones that a lambda names."""
        found = [*self._functions, getattr(self._function, "__func__", None)]
        for each in self._functions:
            if each.__name__ == "<lambda>":
                found += map(each.__globals__.get, each.__code__.co_names)
        return [each for each in found if type(each) is FunctionType]


def _variables_with(job: HeldJob, value: object) -> list[Variable]:
    """Return the handler's variables that hold `value`. Those of outer scopes outlive a run."""
    frames = list(dict.fromkeys(own_frames(job)))
    return [
        Variable(name, value, frame, frames)
        for frame in frames
        for name, held in list(frame.f_locals.items())
        if held is value and name not in frame.f_code.co_freevars
    ]
