"""A worker for TestErasedCustomers, whose jobs and events follow the scripts of their roles."""

import json
import os
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import mortarmq

DIRECTORY = Path(os.environ["COMBINED_DIR"])
ROLES = json.loads((DIRECTORY / "roles.json").read_text())
DIARY = os.open(DIRECTORY / "diary", os.O_WRONLY | os.O_APPEND)

type Op = dict[str, Any]


@dataclass
class Work:
    customer: int
    role: str
    n: int
    text: str = ""

    def canary(self, place: str) -> str:
        if ROLES[self.role]["foreign"]:
            return f"plain-{self.customer}-{self.role}-{place}"
        return f"canary-{self.customer}-{self.role}-{place}"

    def next(self, role: str) -> Work:
        work = Work(self.customer, role, self.n + 1 if role == self.role else 0)
        work.text = work.canary("argument")
        return work

    def key(self, op: Op) -> dict[str, Any]:
        key = f"canary-{self.customer}-key" if op["key"] == "customer" else op["key"]
        return {"key": key} if key else {}

    def record(self, what: str, job: str = "", queue: str = "") -> None:
        record(what, label=f"{self.customer} {self.role} {self.n}", job=job, text=queue)

    def is_open(self, gate: str) -> bool:
        return (DIRECTORY / f"{gate}-{self.customer}").exists()


def record(what: str, **fields: str) -> None:
    os.write(DIARY, json.dumps({"what": what, "run": str(os.getpid()), **fields}).encode() + b"\n")


def publish(work: Work, op: Op) -> None:
    new = work.next(op["role"])
    options = {"id": new.canary(f"id{new.n}"), **work.key(op)}
    if op["do"] == "emit":
        events.publish(new, **options)
        return
    task = tasks[ROLES[new.role]["queue"]].options(delay=op["ms"] / 1000, **options)
    new.record("published", task.publish(**asdict(new)).id, f"python-{ROLES[new.role]['queue']}")


def perform(work: Work, script: list[Op] | None) -> str:
    job = mortarmq.current_job()
    for op in script or ():
        match op["do"]:
            case "effect" if ROLES[work.role]["queue"]:
                work.record("effect", job.id, job.queue)
            case "effect":
                work.record("effect")
            case "report":
                job.log.info(work.canary("log"))
                job.progress(work.canary("progress"))
                job.set_status("at", work.canary("status"))
                job.write(work.canary("chunk"))
            case "step":
                job.step("work", lambda body=op["body"]: perform(work, body) + "-step")
                record("stored", job=job.id)
            case "signal":
                job.wait_for_signal("paid")
            case "call" | "try":
                child = tasks["main"].options(parent_stream=True, **work.key(op))
                try:
                    job.call(op["role"], child, **asdict(work.next(op["role"])))
                except mortarmq.ChildFailed:
                    if op["do"] == "call":
                        raise
            case "publish" | "emit":
                publish(work, op)
            case "sleep":
                time.sleep(op["ms"] / 1000)
            case "gate":
                work.record("waits")
                while not work.is_open("gate"):
                    time.sleep(0.2)
                try:
                    perform(work, op["body"])
                finally:
                    work.record("passed")
            case "repeat" if not work.is_open("over"):
                perform(work, op["body"])
            case "reject":
                raise mortarmq.Reject(work.canary("error"))
    return work.canary("result")


def play(work: Work) -> str:
    return perform(work, ROLES[work.role]["script"])


app = mortarmq.App(name="python", defaults={"attempts": 0})
events = app.topic("python-events", Work)


@app.task("hook", queue="python-main")
def hook(ended: mortarmq.Ended) -> str:
    work = Work(**ended.arguments)
    return play(work.next(f"{work.role}-hook"))


def run(customer: int, role: str, n: int, text: str) -> str:
    return play(Work(customer, role, n, text))


tasks = {
    name: app.task(name, queue=f"python-{name}", on_dead=hook)(run)
    for name in ("main", "idle", "busy")
}


@events.subscriber("single", start="earliest")
def single(event: Work) -> None:
    play(event.next(f"{event.role}-single"))


@events.batch_subscriber("batch", start="earliest", interval="500ms")
def batch(received: list[mortarmq.Event[Work]]) -> None:
    for event in received:
        play(event.value.next(f"{event.value.role}-batch"))


@app.on_settled
def settled(run: mortarmq.Settled) -> None:
    if run.task in tasks and run.state == "done":
        record("stored", job=run.job)
        work = Work(**run.arguments)
        for op in ROLES[work.role]["settled"] or ():
            publish(work, op)


with app.worker(concurrency=96, lease="20s"):
    time.sleep(24 * 3600)
