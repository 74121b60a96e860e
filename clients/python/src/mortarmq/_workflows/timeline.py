"""When each recorded call began and ended, counted in the orders that the broker gives."""

from __future__ import annotations

import math
from dataclasses import dataclass

from .._queues.facts import Notes, facts_of
from .._queues.saved import Saved
from .._values import JSON
from .place import Call, Place


@dataclass(slots=True)
class Span:
    """A recorded call, from the clock at which the handler made it to the order of its end."""

    call: Call
    after: float
    #: It is infinite while the call is open.
    order: float
    facts: JSON
    #: A call that was in flight at the same time.
    overlaps: Call | None = None


def has_timeline(saved: Saved) -> bool:
    return all("after" in facts_of(step) for step in saved.steps.values())


class Timeline:
    """The calls that a replay expects. It does not change during a run."""

    def __init__(self, saved: Saved, place: Place, notes: Notes) -> None:
        self._place = place
        #: In the order in which they began.
        self.spans: list[Span] = []
        for call in {*place.ended, *place.effects, *place.open_waits, *place.calls}:
            # A result or a cancel may lie behind a step that an operator's retry has forgotten.
            is_uncertain = saved.has_forgotten and call.kind in ("result", "cancel")
            if call in place.calls or not (is_uncertain or f"skipped:{call.key}" in notes):
                self.spans.append(_span_of(call, place, notes))
        self.spans.sort(key=lambda span: (span.after, span.order, span.call))
        longest = None
        for span in self.spans:
            if longest and span.after < longest.order:
                span.overlaps = longest.call
                longest.overlaps = longest.overlaps or span.call
            if not longest or span.order > longest.order:
                longest = span

    def is_required(self, span: Span) -> bool:
        """A deploy may remove or reorder any other call."""
        is_pending = span.order == math.inf and (span.call.kind == "wait" or "once" in span.facts)
        return span.call in self._place.calls or is_pending or span.overlaps is not None

    def end_of_group(self, order: float) -> float:
        """Return the last order among the ended calls that overlaps connect with this one."""
        for span in self.spans:
            if span.after < order < span.order < math.inf:
                order = span.order
        return order


def _span_of(call: Call, place: Place, notes: Notes) -> Span:
    step, order = place.step_of(call), place.ended.get(call) or math.inf
    facts = facts_of(step)
    if call.kind == "result" and "joins" in facts:
        return Span(call, step.get("start_order", order - 1), order, facts)
    if call.kind in ("result", "cancel"):
        facts = notes.get(call.key)
    return Span(call, facts.get("after", order - 1), order, facts)
