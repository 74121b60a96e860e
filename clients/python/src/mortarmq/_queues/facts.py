"""The facts that a run records with its calls. The broker stores them, and does not read them.

A *note* has the facts of something without a record of its own, such as the job's arguments. It
costs no request, because the next call that stores facts carries it.
"""

from __future__ import annotations

from collections.abc import Iterator

from .._values import JSON, to_json
from .saved import Saved

# The broker takes 256 KiB of facts. The rest is for the call's own, and for its older notes.
_NOTES_BYTES_MAX = 96 << 10


def facts_of(step: JSON) -> JSON:
    return step.get("facts") or {}


def merged(old: JSON, new: JSON) -> JSON:
    """Return the keys of both, at any depth. Where they differ, the old value stays."""
    both = new | old
    for key in old.keys() & new.keys():
        if isinstance(old[key], dict) and isinstance(new[key], dict):
            both[key] = merged(old[key], new[key])
    return both


def _notes_of(step: JSON) -> Iterator[tuple[str, JSON]]:
    if notes := facts_of(step).get("notes"):
        yield step["name"], notes


class Notes:
    """The notes of a workflow: those that are stored, and those that wait for a call."""

    def __init__(self, saved: Saved) -> None:
        self._known: JSON = {}
        self._unsent: JSON = {}
        for notes in saved.index(_notes_of).values():
            older = {key: self._known[key] for key in notes if key in self._known}
            self._known |= merged(older, notes) if older else notes
        self._has_proceeded = saved.proceed

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._known))

    def __contains__(self, key: str) -> bool:
        return key in self._known

    def get(self, key: str) -> JSON:
        return self._known.get(key) or {}

    def add(self, key: str, note: JSON | bool) -> None:
        """Make a note, or extend it by the keys that it lacks."""
        value = merged(self.get(key), note) if isinstance(note, dict) else note
        if value != self._known.get(key):
            self._known[key] = self._unsent[key] = value

    def accepts(self, name: str) -> bool:
        """Report whether an operator has let the job proceed despite a fact that differs.

        The recorded fact stays, so the run that proceeds tells all later ones.
        """
        if self._has_proceeded:
            self.add(f"accepted:{name}", True)
        return f"accepted:{name}" in self

    def attach(self, facts: JSON) -> JSON:
        """Move the waiting notes into the facts of a request, and return its field."""
        for key in list(self._unsent):
            notes = facts.get("notes", {})
            if notes and len(to_json(notes).encode()) > _NOTES_BYTES_MAX:
                break
            if note := self._unsent.pop(key, None):  # threads may race
                facts["notes"] = notes | {key: note}
        return {"facts": facts} if facts else {}
