"""The fast path of a replay: returns saved values of sequential calls, without branch handling.

Each wake replays all earlier calls, so this path determines the cost of a long workflow.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from .._convert.converter import exact_types_of
from .._tasks.options import StepOptions
from .._tasks.task import Task, sender_of
from .comparison import Comparison
from .results import load_result
from .run import Run
from .sequencer import Sequencer
from .step import Step, input_of

#: Returned if the fast path does not apply. No state has changed, and the general path must run.
NOT_RECALLED = object()


class Recall:
    """Replays saved calls quickly, for the handler's own branch with no other call in flight."""

    def __init__(self, run: Run, replay: Sequencer, comparison: Comparison) -> None:
        self._run = run
        self._job = run.job
        self._steps = run.job.saved.steps
        self._replay = replay
        self._comparison = comparison

    def step(self, name: str, function: partial[object], options: StepOptions | None) -> object:
        record = self._steps[name]
        if not (record["state"] == "done" and self._replay.take_next(name, "step")):
            return NOT_RECALLED
        self._comparison.of_step(name, function.func, input_of(function, options), options)
        self._comparison.check_skipped(name, options)
        is_encoded = options and options.get("decode")
        if not is_encoded and type(record.get("value")) in exact_types_of(function.func):
            return record["value"]  # an immutable value needs no copy or conversion
        try:
            return Step(self._run, name, function, options, record).load()
        except TypeError as error:
            raise self._replay.misfit(name, error) from None

    def call(
        self, name: str, task: object, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> object:
        record = self._steps[name]
        page = None if "child" in record else self._job.saved.pages.get((name, 0))
        child = page["items"][0] if page else record.get("child")
        is_ready = child and record["state"] == "done" and isinstance(task, Task)
        if not (is_ready and self._replay.take_next(name, "start", then="result")):
            return NOT_RECALLED
        assert child and isinstance(task, Task)
        sender = sender_of(task)
        is_pinned = sender.options.get("compare") is not False
        self._comparison.of_children(name, sender.task, (args, kwargs), is_pinned)
        return load_result(self._job, name, sender.task, child, self._replay.misfit)
