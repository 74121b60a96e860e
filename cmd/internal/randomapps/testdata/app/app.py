"""Runs the application in $COMBINED_DIR/$COMBINED_PLAN, and records what happens in the diary.

The worker command imports it. plan_test.go describes the plan, and diary_test.go the records.
As a script, it takes one of these:

    publish  publishes the jobs and the events
    work     runs a worker without a supervisor
    serve    starts such a worker, publishes events immediately, and then runs the sync
    deploy   runs the sync, and publishes events
"""

import asyncio
import contextvars
import dataclasses
import functools
import inspect
import itertools
import json
import logging
import operator
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, UTC
from pathlib import Path
from typing import Any, Literal, NamedTuple

import mortarmq

Fields = dict[str, Any]
directory = Path(os.environ["COMBINED_DIR"])
plan = json.loads((directory / os.environ["COMBINED_PLAN"]).read_text())
diary = os.open(directory / "diary", os.O_WRONLY | os.O_APPEND)
run_numbers = itertools.count()


class Planned(Exception):
    pass


def line(what: str, **fields: object) -> str:
    return json.dumps({"what": what, "ms": int(time.time() * 1000), **fields})


def record(what: str, **fields: object) -> None:
    os.write(diary, f"{line(what, **fields)}\n".encode())


def describe(error: object) -> str:
    return f"{type(error).__name__}: {error}"[:300]


def is_first(label: str, name: str) -> bool:
    try:
        (directory / f"once-{label}-{name}").touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


@functools.cache
def event_class(kind: str) -> Any:
    if kind == "null":
        return type(None)
    return dataclasses.make_dataclass(kind.title(), [("type", Literal[kind]), ("label", str)])


def union(kinds: list[str]) -> Any:
    return functools.reduce(operator.or_, map(event_class, kinds))


def convert(options: Fields) -> Fields:
    converters: dict[str, Callable[[Any], object]] = {
        "reject_on": lambda _: [Planned],
        "retry_on": lambda _: [Planned],
        "on_dead": lambda _: hook,
        "on_cancel": lambda _: hook,
        "at": lambda ms: datetime.now(UTC) + timedelta(milliseconds=ms),
        "signal": tuple,
        "defaults": convert,
        "type": union,
    }
    return {k: converters[k](v) if k in converters else v for k, v in options.items()}


async def resolved(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def finish(coroutine: Coroutine[Any, Any, str]) -> str:
    """Run a coroutine that never suspends, so that plain tasks share the code of the others."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return str(end.value)
    raise AssertionError("a plain task has awaited something")


class Run:
    """One call of a task's function."""

    def __init__(self, task: Fields, label: str) -> None:
        self.task, self.label, self.is_async = task, label, task["async"]
        self.job: Any = mortarmq.current_job()
        self.fields = {"label": label, "run": f"{os.getpid()}.{next(run_numbers)}"}

    def record(self, what: str, name: str = "", **fields: object) -> None:
        record(what, name=name, **self.fields, **fields)

    async def body(self) -> str:
        self.record("start", job=self.job.id, attempt=self.job.attempt)
        try:
            for op in self.task["body"]:
                await self.perform(op)
        except BaseException as error:
            self.record("raise", text=describe(error))
            raise
        self.record("return")
        return self.label + "." * self.task["size"]

    async def perform(self, op: Fields) -> None:
        try:
            values = await getattr(self, op["do"])(op)
        except mortarmq.StepFailed as failed:
            unknown = failed.outcome_unknown
            self.record("failed", failed.step, text=f"{failed.type}: {failed}", unknown=unknown)
            if not op["catch"]:
                raise
        else:
            self.record(
                "got", op["name"], values=[f"{v.rstrip('.')} {len(v)}" for v in values or []]
            )

    async def pause(self, op: Fields, until: Callable[[], bool]) -> None:
        while not until():
            if op["stubborn"]:
                time.sleep(0.1)
            elif self.is_async:
                await asyncio.sleep(0.1)
            else:
                self.job.sleep(0.1)

    async def run_subprocess(self, op: Fields) -> None:
        last_line = line("subprocess", name=op["name"], **self.fields)
        process = subprocess.Popen(["sh", "-c", op["script"], last_line], cwd=directory)
        try:
            await self.pause(op, lambda: process.poll() is not None)
        finally:
            if not op["orphan"]:
                process.kill()
                process.wait()

    async def function(self, op: Fields) -> str:
        name, job = op["name"], self.job
        try:
            self.record("begin", name)
            if op["write"]:
                await resolved(job.write(f"{self.label} {name} 1"))
            if op["script"]:
                await self.run_subprocess(op)
            await self.pause(op, (directory / op["gate"]).exists)
            end = time.monotonic() + op["ms"] / 1000
            if op["ms"] and is_first(self.label, f"{name}-slow"):
                await self.pause(op, lambda: time.monotonic() >= end)
            if op["report"]:
                self.record("report", name)
                job.progress(50)
                job.log.info("half done")
                await resolved(job.set_status("at", name))
                await resolved(job.report_cost(2))
                self.record("reported", name)
            if op["write"]:
                await resolved(job.write(f"{self.label} {name} 2"))
        except BaseException as error:
            self.record("cut", name, text=describe(error))
            raise
        if op["fail"] in ("always", "reject") or (op["fail"] and is_first(self.label, name)):
            self.record("fail", name)
            raise {
                "reject": mortarmq.Reject("planned"),
                "later": mortarmq.RetryLater("200ms", "planned"),
                "release": mortarmq.RetryLater("200ms", "planned", count_attempt=False),
            }.get(op["fail"], Planned("planned"))
        self.record("end", name)
        return self.label + "." * op["size"]

    async def work(self, op: Fields) -> list[str]:
        return [await self.function(op)]

    async def step(self, op: Fields) -> list[str]:
        async def awaited() -> str:
            return await self.function(op)

        def plain() -> str:
            return finish(self.function(op))

        steps = self.job.options(**op["options"]) if op["options"] else self.job
        return [await resolved(steps.step(op["name"], awaited if self.is_async else plain))]

    async def parallel(self, op: Fields) -> None:
        branches = [self.perform(branch) for branch in op["branches"]]
        if self.is_async:
            await asyncio.gather(*branches)
            return
        with ThreadPoolExecutor() as pool:
            for branch in [
                pool.submit(contextvars.copy_context().run, finish, b) for b in branches
            ]:
                branch.result()

    async def wait(self, op: Fields) -> None:
        await resolved(self.job.wait(op["name"], op["ms"] / 1000))

    async def signal(self, op: Fields) -> None:
        await resolved(self.job.wait_for_signal(op["name"]))

    async def ask(self, op: Fields) -> None:
        await resolved(self.job.ask(op["name"], self.label))

    async def call(self, op: Fields) -> list[str]:
        child = tasks[op["child"]].options(**op["options"])
        return [await resolved(self.job.call(op["name"], child, f"{self.label}-0"))]

    async def map(self, op: Fields) -> list[str]:
        child = tasks[op["child"]].options(**op["options"])
        labels = [f"{self.label}-0", f"{self.label}-1"]
        results = await resolved(self.job.map(op["name"], child, labels))
        return [result async for result in results] if self.is_async else list(results)

    async def first(self, op: Fields) -> list[str]:
        task = tasks[op["child"]].options(**op["options"])
        child = await resolved(self.job.start("child", task, f"{self.label}-0"))
        return [(await resolved(self.job.first(op["name"], child, "never"))).value]

    async def restart(self, op: Fields) -> None:
        if not self.label.endswith("+"):
            await resolved(self.job.restart(f"{self.label}+"))


has_middleware = plan["app"].pop("middleware", False)
app = mortarmq.App(**convert(plan["app"]))

if has_middleware:

    @app.around_run
    def pass_on(job: mortarmq.Job) -> Generator[None, object]:
        yield


@app.on_settled
def settled(run: mortarmq.Settled) -> None:
    record("settled", job=run.job, name=run.state, text=describe(run.error))


endless: Fields = {"attempts": 0, "timeout": None, "at_most_once": False, "retry_on": None}


@app.task("hook", **endless)
def hook(ended: mortarmq.Ended) -> None:
    begun = None if ended.begun is None else list(ended.begun)
    told = {"job": ended.job, "label": ended.arguments["label"], "name": ended.state}
    record("hook", **told, begun=begun, values=[*ended.steps], text=mortarmq.current_job().id)


def define(task: Fields) -> Any:
    async def awaited(label: str) -> str:
        return await Run(task, label).body()

    def plain(label: str) -> str:
        return finish(Run(task, label).body())

    return app.task(task["name"], **convert(task["options"]))(awaited if task["async"] else plain)


tasks = {task["name"]: define(task) for task in plan["tasks"]}


origin = {"plan": plan["name"], "program": os.environ["COMBINED_PROGRAM"]}


class Received(NamedTuple):
    """An event of either kind of subscriber."""

    label: str
    id: str
    value: Any
    in_batch: Any = None  # the library's Event


class Call:
    """One call of a subscriber's handler."""

    def __init__(self, subscriber: Fields) -> None:
        self.subscriber = subscriber
        self.job: Any = mortarmq.current_job()
        self.fields = {"name": subscriber["name"], "run": f"{os.getpid()}.{next(run_numbers)}"}

    def record(self, what: str, event: Received, **fields: object) -> None:
        record(f"event {what}", label=event.label, **origin, **self.fields, **fields)

    def handle(self, events: list[Received]) -> None:
        for event in events:
            kind, values = (event.value.type, [event.value.label]) if event.value else ("null", [])
            self.record("begins", event, kind=kind, values=values, text=event.id)
        for event in events:
            self.work(event)
        failed = [event for event in events if self.fails(event)]
        if failed and self.subscriber["by"] != "event":
            while self.subscriber["by"] == "timeout":
                self.job.sleep(0.1)
            raise Planned("planned")
        outcome = "undone" if failed and self.subscriber["rollsBack"] else "handled"
        is_aborted = False
        for event in events:
            if event.in_batch and event.in_batch.blocked:
                continue
            if event in failed or is_aborted:
                event.in_batch.fail(Planned("planned"))
                is_aborted = self.subscriber["aborts"]
            if event not in failed:
                self.record(outcome, event)

    def work(self, event: Received) -> None:
        starts = self.subscriber["starts"]
        try:
            while not (directory / self.subscriber["gate"]).exists():
                self.job.sleep(0.1)
            if starts and event.value and event.value.type == "refunded":
                tasks[starts].options(id=f"{starts}-{event.id}").publish(event.label)
        except BaseException as error:
            self.record("cut", event, text=describe(error))
            raise

    def fails(self, event: Received) -> bool:
        fail, name = self.subscriber["fail"], self.subscriber["name"]
        is_bad = fail and event.label.endswith(self.subscriber["bad"])
        if is_bad and (fail == "always" or is_first(event.label, name)):
            self.record("failed", event)
            return True
        return False


def subscribe(subscriber: Fields) -> None:
    def handle(value: Any) -> None:
        job: Any = mortarmq.current_job()
        Call(subscriber).handle([Received(job.headers["label"], job.event_id, value)])

    def handle_batch(events: list[Any]) -> None:
        Call(subscriber).handle([Received(e.headers["label"], e.id, e.value, e) for e in events])

    name, options = subscriber["name"], convert(subscriber["options"])
    if subscriber["batch"]:
        topic.batch_subscriber(name, **options)(handle_batch)
    else:
        topic.subscriber(name, **options)(handle)


def define_follower(name: str) -> Any:
    def follow(label: str) -> None:
        record("followed", name=name, label=label, job=mortarmq.current_job().id)

    return app.task(name, queue="shared", **endless)(follow)


if plan["topic"]:
    tasks |= {name: define_follower(name) for name in plan["topic"]["tasks"]}
    topic = app.topic(plan["topic"]["name"], union(plan["topic"]["kinds"]))
    for each in plan["topic"]["subscribers"]:
        subscribe(each)


def sync() -> None:
    app.sync()
    record("synced", **origin)


async def publish_events(events: list[Fields]) -> None:
    for event in events:
        label, kind = event["label"], event["kind"]
        while not (directory / event["gate"]).exists():
            await asyncio.sleep(0.1)
        value = None if kind == "null" else event_class(kind)(kind, label)
        record("event publish", label=label, kind=kind, **origin)
        try:
            id = await topic.apublish(value, key=event["key"], headers={"label": label})
        except mortarmq.MortarMQError:
            return  # it may still be stored, and must not overtake the next one
        record("event stored", label=label, kind=kind, text=id)


def bulk_item(noun: str, item: Fields) -> object:
    label, kind = item["label"], item["kind"]
    padded = label + "." * item["size"]
    if noun == "job":
        return tasks["bulk"].options(id=label).arguments(padded)
    value = event_class(kind)(kind, padded)
    return mortarmq.Event(value, id=label, key=item["key"], headers={"label": label})


async def publish_bulk(noun: str, target: Any, items: list[Fields]) -> None:
    async def pull() -> AsyncIterator[object]:
        for item in items:
            while not (directory / item["gate"]).exists():
                await asyncio.sleep(0.1)
            record(f"{noun} publish", label=item["label"], kind=item["kind"], **origin)
            yield bulk_item(noun, item)

    unknown, problem = [], ""
    try:
        stored = [*range(await target.apublish_many(pull()))]
    except mortarmq.PublishManyError as error:
        stored = [*range(error.stored), *error.also_stored]
        unknown, problem = error.unknown, describe(error)
    for index, item in enumerate(items):
        label = item["label"]
        if index in stored:
            record(f"{noun} stored", label=label, kind=item["kind"], text=label)
        else:
            fate = "unknown" if index in unknown else "unstored"
            record(f"{noun} {fate}", label=label, text=problem)


async def await_result(handle: Any, label: str) -> None:
    try:
        result = await handle.result()
        record("result", label=label, job=handle.id, name="done", text=(result or "").rstrip("."))
    except mortarmq.JobFailedError as error:
        record("result", label=label, job=handle.id, name=error.info.state)
    except mortarmq.MortarMQError as error:
        record("result", label=label, job=handle.id, text=describe(error))


async def publish(task: Fields) -> None:
    while not (directory / task["gate"]).exists():
        await asyncio.sleep(0.1)
    results = []
    for label in task["labels"]:
        try:
            record("publish", label=label)
            handle = await tasks[task["name"]].options(**convert(task["publish"])).apublish(label)
        except mortarmq.MortarMQError as error:
            record("refused", label=label, text=describe(error))
        else:
            record("published", label=label, job=handle.id)
            results.append(asyncio.create_task(await_result(handle, label)))
    await asyncio.gather(*results)


async def publish_all(planned_tasks: list[Fields]) -> None:
    keys = plan["topic"]["keys"] if plan["topic"] else []
    publishes = [*map(publish, planned_tasks), *map(publish_events, keys)]
    if bulk := plan["topic"] and plan["topic"]["bulk"]:
        publishes.append(publish_bulk("event", topic, bulk["events"]))
        publishes.append(publish_bulk("job", tasks["bulk"], bulk["jobs"]))
    await asyncio.gather(*publishes)


def main(command: str) -> None:
    # The worker command logs at this level too.
    logging.basicConfig(level=logging.INFO)
    queues = [*filter(None, plan["worker"].pop("queues", "").split(","))]
    if command == "work":
        app.work(*queues, **plan["worker"])
    elif command == "serve":
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        [events] = plan["topic"]["keys"]
        with app.worker(*queues, **plan["worker"]):
            record("worker started", **origin)
            asyncio.run(publish_events(events[:2]))
            sync()
            asyncio.run(publish_events(events[2:]))
            signal.sigwait([signal.SIGTERM])
    else:
        if plan["topic"] and plan["topic"]["sync"]:
            sync()
        asyncio.run(publish_all(plan["tasks"] if command == "publish" else []))


if __name__ == "__main__":
    main(sys.argv[1])
