"""The broker's part of a workflow during `App.testing`. It answers as the HTTP API does."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timezone
from typing import Generic, Protocol, TypeVar

from .._durations import seconds
from .._errors import error_of
from .._info import StateOrSuspended
from .._values import JSON, read_time, to_json

# The broker's limits, so that a test finds a workflow that outgrows them.
_STEPS_MAX = 1024
_BYTES_MAX = 4 << 20
_DEPTH_MAX = 16

_PAGE_CHILDREN_MAX = 1000


def _over_limit(limit: str) -> Exception:
    message = f"a workflow may have {limit}"
    return error_of({"name": "QUOTA_EXCEEDED", "reason": "workflow_limit", "message": message})


class _Child(Protocol):
    state: StateOrSuspended

    def has_ended(self) -> bool: ...
    def lookup(self) -> JSON: ...


Child = TypeVar("Child", bound=_Child)


class RecordedSteps(Generic[Child]):
    """The steps, children and signals of one recorded job."""

    def __init__(self) -> None:
        self.steps: dict[str, JSON] = {}
        self.children: dict[str, list[Child]] = {}
        #: The step of its last wait.
        self.waiting: JSON = {}
        #: How many ancestors its job has.
        self.depth = 0
        self._bytes = 0
        self._outcomes: dict[str, list[JSON]] = {}  # of the sets that have ended
        self._signals: list[JSON] = []
        self._signal_ids: set[str] = set()

    def _record(self, name: str, kind: str, state: str, **fields: object) -> JSON:
        if name not in self.steps:
            if len(self.steps) + len(self._signals) >= _STEPS_MAX:
                raise _over_limit(f"{_STEPS_MAX} steps")
            self.steps[name] = {"name": name, "kind": kind, "state": state, **fields}
        return self.steps[name]

    def save(self, item: JSON) -> JSON:
        self._bytes += len(to_json(item["value"]).encode())
        if self._bytes > _BYTES_MAX:
            raise _over_limit(f"{_BYTES_MAX >> 20} MiB of values")
        return {"step": self._record(item["name"], "step", "done", value=item["value"])}

    def spawn(self, body: JSON, store: Callable[[JSON], Child]) -> JSON:
        if self.depth >= _DEPTH_MAX:
            raise _over_limit(f"a depth of {_DEPTH_MAX}")
        step = self._record(body["name"], "set", "spawning")
        children = self.children.setdefault(body["name"], [])
        for line in body["items"]:
            children.append(store(line))
        step["children"] = {"spawned": len(children), "done": 0, "failed": 0}
        if body.get("seal"):
            step["state"] = "waiting"
        else:
            step |= {"mark": body["mark"], "marked": len(children)}
        return {"step": step}

    def wait(self, body: JSON, now: float) -> JSON:
        """`now` is the time that the test has skipped, in seconds."""
        fields = {"signal": body.get("signal")}
        if "timeout" in body:
            fields["due"] = now + seconds(body["timeout"])
        elif "until" in body:
            fields["due"] = (read_time(body["until"]) - datetime.now(timezone.utc)).total_seconds()
        step = self.waiting = self._record(body["name"], body["kind"], "waiting", **fields)
        if not self.is_due(now):
            return {"suspended": True}

        step["state"] = "done"
        if step["kind"] == "set":
            children = self.children[step["name"]]
            # What the parent is told never changes, though a dead child may still be cancelled.
            self._outcomes[step["name"]] = [child.lookup() for child in children]
            failed = sum(child.state != "done" for child in children)
            step["children"] |= {"done": len(children) - failed, "failed": failed}
            if failed and not body["allow_failures"]:
                step["state"] = "failed"
        elif signal := self._awaited_signal():
            self._signals.remove(signal)
            step["value"] = signal["value"]
        elif step["kind"] == "signal":
            step["state"] = "timed_out"
        return {"step": step}

    def is_due(self, now: float) -> bool:
        if self.waiting["kind"] == "set":
            return all(child.has_ended() for child in self.children[self.waiting["name"]])
        return bool(self._awaited_signal() or self.waiting.get("due", now + 1) <= now)

    def _awaited_signal(self) -> JSON | None:
        return next((s for s in self._signals if s["signal"] == self.waiting["signal"]), None)

    def signal(self, body: JSON) -> bool:
        """Keep a signal, and report whether it is new."""
        if body["id"] in self._signal_ids:
            return False
        self._signal_ids.add(body["id"])
        self._signals.append(body)
        return True

    def list_children(self, query: JSON) -> JSON:
        children, first = self._outcomes[query["set"]], int(query["after"])
        end = first + _PAGE_CHILDREN_MAX
        items = [
            child | {"index": index}
            for index, child in enumerate(children[first:end], first)
            if "state" not in query or child["state"] != "done"
        ]
        for item in items:
            if item["state"] == "cancelled":
                item["error"] = "cancelled"
        return {"items": items, "next": str(end) if end < len(children) else None}
