"""Reads what the runs of a workflow have recorded."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable

from .._errors import MortarMQError, is_too_old
from .._job import JobCancelled
from .._queues.held import HeldJob, Saved
from .._values import JSON, read_bytes
from .run import Run


async def read_saved(
    read: Callable[[str, JSON], Awaitable[JSON]], first_page: JSON | None = None
) -> Saved:
    """`read` takes a path below the job's, and a query."""
    saved, page = Saved(), first_page or await read("/steps", {"after": None})
    while True:
        steps = [*page["items"], *page.get("failures", ()), *page.get("begun", ())]
        saved.steps |= {step["name"]: step for step in steps}
        saved.has_forgotten |= page.get("has_forgotten", False)
        saved.status |= {status["key"]: status for status in page.get("status", ())}
        saved.restarts = page.get("restarts", saved.restarts)
        saved.signals += page.get("signals", ())
        if "place" in page:
            saved.place, saved.patches = page["place"].get("calls") or [], page.get("patches", [])
            saved.proceed, saved.holds = page.get("proceed", False), page.get("holds", 0)
        if "arguments" in page:
            saved.arguments = read_bytes(page, "arguments")
        if not page.get("next"):
            return saved
        page = await read("/steps", {"after": page["next"]})


async def load_saved(job: HeldJob) -> None:
    """It comes before the handler, because a restart may have replaced the job's arguments."""
    run = Run(job)
    try:
        if "rerun" in job.item and job.keeps_place:
            await job.open_writer().send([])  # takes back what the dead process has written
        job.saved = await read_saved(run.read)
    except JobCancelled as cancel:
        raise run.end or cancel from None
    except MortarMQError as error:
        if not is_too_old(error):  # such a broker has no steps
            raise
    job.has_signals = bool(job.saved.signals)


def saved_value(step: JSON) -> bytes:
    return json.dumps(step.get("value")).encode()
