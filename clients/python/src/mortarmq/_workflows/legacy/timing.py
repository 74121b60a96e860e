"""The exceptions to the saved order that one replay makes, and what a probe of them shows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ..place import Call


@dataclass(frozen=True)
class Timing:
    """What a search has found. By default, all saved calls return in their order."""

    #: Each of these lets others overtake it, until one of the given calls comes. So it loses races.
    delayed: Mapping[Call, frozenset[Call]] = field(default_factory=dict)
    #: These return without waiting for earlier calls. So they win races.
    hurried: frozenset[Call] = frozenset()
    #: If only these calls wait, they keep a lock from the missing ones, and do not replace them.
    lock_holders: frozenset[Call] = frozenset()


@dataclass
class Trace:
    """What a probe has done."""

    #: The saved calls that it has not asked for.
    missed: frozenset[Call] = frozenset()
    #: The saved calls that have returned beside another branch or a timer, in that order.
    racers: list[Call] = field(default_factory=list)
    #: For each new call, how many of the racers came before it.
    new_calls: list[int] = field(default_factory=list)
    #: The calls of threads that it has ended, to see whether the missing ones come then.
    ended: set[Call] = field(default_factory=set)
    has_reached_place: bool = False
