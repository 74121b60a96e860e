"""Finds a variable of the handler that a step has assigned or added to, which a replay skips."""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from functools import partial
from types import CellType, FunctionType
from typing import Any

from .._convert.parts import SCALARS
from .._queues.held import HeldJob
from .frames import own_frames
from .variables import Variable

_COLLECTIONS = (list, set, dict, deque, Counter, OrderedDict)  # a defaultdict grows when it is read
_UNSET = object()


def _value_of(cell: CellType) -> object:
    try:
        return cell.cell_contents
    except ValueError:
        return _UNSET


class Watch:
    """The cells of a step's closure, and the lengths of the collections that it has or is given."""

    def __init__(self, call: partial[object]) -> None:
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

    def changed_variable(self, job: HeldJob, has_branches: bool) -> str:
        """Return the name of a changed variable that the handler goes on to use, or ""."""
        for name, cell, old in self._cells:
            new = _value_of(cell)
            if new is old or (type(new) in SCALARS and type(new) is type(old) and new == old):
                continue
            can_close = hasattr(type(new), "close") or hasattr(type(new), "aclose")
            for each in _variables_with(job, new):
                is_opened = old is None and can_close and each.is_set_on_demand()
                is_own = each.name == name and each.is_changed_by(self._functions)
                if is_own and not is_opened and each.is_used():
                    return name
        for value, length in self._lengths:
            holders = _variables_with(job, value) if len(value) > length else []
            others = (v.is_added_to() and not v.is_changed_by(self._functions) for v in holders)
            # Another branch may have added to it while the step was waiting.
            if any(each.is_created() for each in holders) and not (has_branches and any(others)):
                keys = list(value)[length:] if isinstance(value, dict) else None
                if name := next((each.name for each in holders if each.is_used(keys)), ""):
                    return name
        return ""


def _variables_with(job: HeldJob, value: object) -> list[Variable]:
    """Return the handler's variables that hold `value`. Those of outer scopes outlive a run."""
    frames = list(dict.fromkeys(own_frames(job)))
    return [
        Variable(name, frame.f_code, frames)
        for frame in frames
        for name, held in list(frame.f_locals.items())
        if held is value and name not in frame.f_code.co_freevars
    ]
