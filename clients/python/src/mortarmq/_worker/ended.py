"""Makes the argument of a hook. Its job has the ended job's value, and headers that name it."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from typing import TypeAlias

from .._errors import AuthError, MortarMQError, NotFoundError
from .._hooks import Ended
from .._job import Reject
from .._queues.held import Saved
from .._tasks.definition import Definition
from .._transport.http import segment
from .._values import JSON
from .._workflows.job import Job, held_of
from .._workflows.saved import read_saved

#: The ended job's error and steps, or why they cannot be read.
_End: TypeAlias = tuple[str | None, Saved] | MortarMQError


async def read_end(hook: Job) -> _End:
    backend, headers = held_of(hook).backend, hook.headers
    if not {"ended-job", "ended-queue"} <= headers.keys():
        raise Reject(f"task {hook.task} is a hook, which only the broker starts")
    id, queue = headers["ended-job"], headers["ended-queue"]

    async def read(tail: str, query: JSON) -> JSON:
        assert backend
        return await backend.call(queue, "GET", f"/jobs{segment(id)}{tail}", query)

    try:
        lookup = await read("", {})
        if "ended-workflow" not in headers:
            return lookup.get("error"), Saved()
        if "workflow" not in lookup:
            raise NotFoundError("its steps are no longer stored")
        return lookup.get("error"), await read_saved(read)
    except (AuthError, NotFoundError) as error:
        error.message = f"cannot read the ended job {id} of queue {queue}: {error.message}"
        return error


def make_ended(hook: Job, end: _End, tasks: Mapping[str, Definition]) -> Ended:
    names = ("job", "queue", "task", "state", "reason")
    fields: JSON = {name: hook.headers.get(f"ended-{name}", "") for name in names}
    value = hook.bytes
    if isinstance(end, MortarMQError):
        fields["error"] = fields["steps"] = end
    else:
        fields["error"], saved = end
        fields["steps"] = _values(saved)
        value = saved.arguments or value
    return Ended(**fields, arguments=_arguments(value, tasks.get(fields["task"])))


def _values(saved: Saved) -> JSON:
    from .._convert.converter import restore_tuples  # it imports pydantic

    done = (step for step in saved.steps.values() if step["state"] == "done")
    return {step["name"]: restore_tuples(step.get("value")) for step in done}


def _arguments(value: bytes, task: Definition | None) -> JSON:
    # The job may have died of these very arguments, and its hook must run all the same.
    if task:
        with contextlib.suppress(Exception):
            signature = task.signature()
            return signature.defaults() | signature.load(signature.parse(value))
    with contextlib.suppress(ValueError):
        if isinstance(given := json.loads(value), dict):
            return given
    return {}
