"""Runs the application in $COMBINED_DIR/plan.json with Celery, and records it in the diary.

The command `celery worker` imports it. As a script it takes `publish`, or `results` to record
what the result backend knows. Each task's id is its label.
"""

import itertools
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from celery import Celery, Task, chord, signals, uuid
from celery.backends.filesystem import FilesystemBackend
from kombu.exceptions import OperationalError

import mortarmq.celery  # noqa: F401

Fields = dict[str, Any]
directory = Path(os.environ["COMBINED_DIR"])
plan = json.loads((directory / "plan.json").read_text())
diary = os.open(directory / "diary", os.O_WRONLY | os.O_APPEND)
run_numbers = itertools.count()
(directory / "results").mkdir(exist_ok=True)

nodes = os.environ["MORTARMQ_ADDR"].split(",")
app = Celery(broker=";".join(f"mortarmq://{node}" for node in nodes))
app.conf.update(
    result_backend=f"{__name__}:Results+file://{directory}/results",
    task_default_queue="default",
    task_queues={task["options"]["queue"]: {} for task in plan["tasks"]} | {"default": {}},
    broker_transport_options={"urgent": "low", **plan["app"].pop("transport", {})},
    **plan["app"],
)


class Results(FilesystemBackend):
    """Replaces each file whole, because a run and its retry may store their states at once."""

    def set(self, key: bytes, value: bytes | str) -> None:
        draft = uuid().encode()
        super().set(draft, value)
        os.replace(self._filename(draft), self._filename(key))


class Planned(Exception):
    pass


def record(what: str, **fields: object) -> None:
    line = json.dumps({"what": what, "ms": int(time.time() * 1000), **fields})
    os.write(diary, f"{line}\n".encode())


def describe(error: object) -> str:
    return f"{type(error).__name__}: {error}"[:300]


def await_gate(gate: str) -> None:
    while not (directory / gate).exists():
        time.sleep(0.1)


def call_of(name: str, label: str) -> Any:
    return tasks[name].si(label, "." * sizes[name]).set(task_id=label)


def statement(task: Fields, is_work: bool) -> Fields:
    return next((op for op in task["body"] if (op["do"] == "work") == is_work), {})


def define(task: Fields) -> Task:
    work, call = statement(task, True), statement(task, False)

    def body(self: Task, label: str, dots: str) -> str:
        retries = self.request.retries
        fields = {"label": label, "job": label, "run": f"{os.getpid()}.{next(run_numbers)}"}
        record("start", attempt=retries + 1, **fields)
        try:
            record("begin", name="main", **fields)
            await_gate(work["gate"])
            time.sleep(work["ms"] / 1000)
            if work["fail"] in ("always", "reject") or (work["fail"] and not retries):
                record("fail", name="main", **fields)
                if work["fail"] == "reject":
                    raise Planned("planned")
                countdown = 0.2 if work["fail"] == "later" else 0
                raise self.retry(exc=Planned("planned"), countdown=countdown, max_retries=2)
            if call.get("do") == "delay":
                call_of(call["child"], f"{label}-0").delay()
        except BaseException as error:
            record("raise", text=describe(error), **fields)
            raise
        record("return", **fields)
        return label + dots

    return app.task(name=task["name"], bind=True, **task["options"])(body)


tasks = {task["name"]: define(task) for task in plan["tasks"]}
sizes = {task["name"]: task["size"] for task in plan["tasks"]}


@signals.task_success.connect
def on_success(sender: Task, **_: object) -> None:
    record("settled", job=sender.request.id, name="done")


def publish(task: Fields) -> None:
    await_gate(task["gate"])
    options, call = dict(task["publish"] or {}), statement(task, False)
    if "key" in options:
        options["headers"] = {"mortarmq_key": options.pop("key")}
    for label in task["labels"]:
        first = call_of(task["name"], label).set(**options)
        if call.get("do") == "chain":
            first |= call_of(call["child"], f"{label}-0")
        elif call.get("do") == "link":
            first.link(call_of(call["child"], f"{label}-0"))
        elif call.get("do") == "chord":
            first = chord([first], call_of(call["child"], f"{label}-0"))
        record("publish", label=label)
        try:
            first.apply_async()
        except OperationalError as error:
            record("refused", label=label, text=describe(error))
        else:
            record("published", label=label, job=label)


def record_results() -> None:
    for label in [label for task in plan["tasks"] for label in task["labels"]]:
        for id in label, f"{label}-0":
            result = app.AsyncResult(id)
            value = result.result
            text = f"{value.rstrip('.')} {len(value)}" if result.successful() else describe(value)
            record("result", label=id, job=id, name=result.state, text=text)


if __name__ == "__main__" and sys.argv[1] == "publish":
    with ThreadPoolExecutor(len(plan["tasks"])) as pool:
        list(pool.map(publish, plan["tasks"]))
elif __name__ == "__main__":
    record_results()
