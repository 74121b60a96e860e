"""Each task as Celery has it, and as the guide translates it."""

import builtins
import os
import signal
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

from celery import Celery, current_task, signals
from guide import Guide
from notes import await_notes, note, notes

import mortarmq

peer = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
peer.conf.update(task_default_queue="default", timezone="Asia/Tokyo")
peer.conf.task_routes = {"routed": {"queue": "mail"}, "limited_*": {"queue": "limited"}}
peer.conf.beat_schedule = {
    queue: {"task": "mark", "schedule": 1, "args": [queue], "options": {"queue": queue}}
    for queue in os.environ.get("BEAT_QUEUES", "").split()
}

app = Guide("from-celery.md").app()
app.queue("jittered", retry_jitter_percent=100)
app.queue("limited", max_rate="1/h")
for queue in "letters", "named", "counted", "interval", "backlog":
    app.queue(queue)
ours: dict[str, mortarmq.Task[..., Any]] = {}

workflow = app.task(at_most_once=False, ignore_result=False)


def define(
    name: str, function: Callable[..., object], celery: dict[str, object], **options: Any
) -> None:
    peer.task(name=name, shared=False, **celery)(function)
    ours[name] = app.task(name, **options)(function)


def with_result(function: Callable[..., object]) -> Callable[..., object]:
    define(function.__name__, function, {}, ignore_result=False)
    return function


@with_result
def add(x: int, y: int = 1) -> int:
    return x + y


@with_result
def total(numbers: list[int]) -> int:
    note("total", numbers)
    return sum(numbers)


@with_result
def divide(by: int) -> int:
    note("divide", by)
    return 6 // by


@with_result
def annotated(id: UUID, at: datetime, price: Decimal) -> list[str]:
    return [type(each).__name__ for each in (id, at, price)]


@with_result
def unannotated(value) -> str:  # noqa: ANN001
    return type(value).__name__


@with_result
def pair():  # noqa: ANN201
    note("pair")
    return 1, 2


@with_result
def pid() -> int:
    return os.getpid()


@with_result
def tenant() -> str:
    return (current_task.request if current_task else mortarmq.current_job()).headers["tenant"]


@with_result
def report_progress() -> None:
    if current_task:
        current_task.update_state(state="PROGRESS", meta={"sent": 3})
    else:
        mortarmq.current_job().progress({"sent": 3})
    await_notes("progress-seen")


def mark(key: str, value: str = "ran") -> None:
    note(key, value)


def entity() -> object:
    return object(), 1


def fail(key: str, error: str = "OSError") -> None:
    note(key, time.time())
    raise getattr(builtins, error)("the bank is down")


def retry(key: str, countdown: int | None = 0, error: str = "OSError") -> None:
    try:
        fail(key, error)
    except OSError as cause:
        if current_task:
            raise current_task.retry(exc=cause, countdown=countdown) from cause
        raise mortarmq.RetryLater(180 if countdown is None else countdown) from cause


@with_result
def give_up() -> int:
    """Retry as often as it may, and return the number of retries."""
    if current_task:
        try:
            raise current_task.retry(countdown=0)
        except current_task.MaxRetriesExceededError:
            return current_task.request.retries
    if mortarmq.current_job().is_last_attempt:
        return mortarmq.current_job().failures
    raise mortarmq.RetryLater(0)


def count_retries(key: str) -> None:
    note(key, current_task.request.retries if current_task else mortarmq.current_job().failures)
    raise OSError


def block(key: str) -> None:
    """Run until the test writes the note KEY-go."""
    try:
        note(key, "began")
        await_notes(f"{key}-go")
        note(key, "returned")
    except Exception:
        note(key, "except")
    finally:
        note(key, "finally")


def overrun() -> None:
    """Return just after the time limit."""
    time.sleep(3)


def crash(key: str) -> None:
    note(key)
    if len(notes(key)) < 6:
        os.kill(os.getpid(), signal.SIGKILL)


AUTO = {"autoretry_for": (OSError,)}
QUICK = AUTO | {"default_retry_delay": 0}
OUR_QUICK = {"retry_on": [OSError], "backoff": 0}

for plain in mark, fail, retry, block, crash:
    define(plain.__name__, plain, {})
define("entity", entity, {"ignore_result": True})
define("routed", mark, {}, queue="mail")
for limited in "limited_a", "limited_b":
    define(limited, mark, {"rate_limit": "1/h"}, queue="limited")
define("listed", fail, QUICK, **OUR_QUICK)
define(
    "excluded",
    fail,
    QUICK | {"dont_autoretry_for": (PermissionError,)},
    reject_on=PermissionError,
    **OUR_QUICK,
)
define("retry_once", retry, {"max_retries": 1}, attempts=2)
define("retry_with_backoff", retry, {"retry_backoff": True}, backoff=1, backoff_max=600)
define("count_retries", count_retries, QUICK, **OUR_QUICK)
define("default_delay", fail, AUTO, retry_on=[OSError])
TEN_MINUTES = {"retry_on": [OSError], "backoff": 600, "backoff_max": 600}
define("own_delay", fail, AUTO | {"default_retry_delay": 600}, **TEN_MINUTES)
define("jittered", fail, AUTO | {"retry_backoff": 600}, queue="jittered", **TEN_MINUTES)
define(
    "exponential",
    fail,
    AUTO | {"retry_backoff": True, "retry_jitter": False},
    **(TEN_MINUTES | {"backoff": 1}),
)
define("soft_limit", block, {"soft_time_limit": 2}, soft_timeout=2)
define("hard_limit", block, QUICK | {"time_limit": 2}, timeout=2, **OUR_QUICK)
define("overrun", overrun, {"time_limit": 1}, timeout=1)
define(
    "late_ack",
    crash,
    {"acks_late": True, "reject_on_worker_lost": True},
    at_most_once=False,
    backoff=0,
)


@peer.task(shared=False)
def errback(request: Any, error: Exception, traceback: object) -> None:
    note("errback", [request.args[0], "the bank is down" in str(error)])


@app.task
def on_dead(ended: mortarmq.Ended) -> None:
    note("errback", [ended.arguments["key"], "the bank is down" in ended.error])


@workflow
def chain(x: int) -> int:
    job = mortarmq.current_job()
    return job.call("divide", ours["divide"], job.call("add", ours["add"], x))


@workflow
def group(xs: list[int]) -> list[int]:
    task = ours["add"]
    return list(mortarmq.current_job().map("add", task, [task.arguments(x, 10) for x in xs]))


@workflow
def mixed_group(x: int) -> list[int]:
    children = [mortarmq.current_job().start(name, ours[name], x) for name in ("add", "divide")]
    return [child.result() for child in children]


@workflow
def chord(xs: list[int]) -> int:
    job = mortarmq.current_job()
    return job.call("total", ours["total"], job.map("divide", ours["divide"], xs))


@signals.before_task_publish.connect
def before_publish(headers: dict[str, Any], **_: object) -> None:
    headers["tenant"] = "acme"
    if headers["eta"]:
        note(f"eta-{headers['id']}", headers["eta"])


@app.around_publish
def around_publish(call: mortarmq.Call) -> Iterator[None]:
    call.headers["tenant"] = "acme"
    yield


def _connect(sent: Any, kind: str, value: str) -> None:
    sent.connect(lambda sender, **_: note(f"{kind}-{sender.request.id}", value), weak=False)


_connect(signals.task_prerun, "around", "before")
_connect(signals.task_postrun, "around", "after")
_connect(signals.task_success, "settled", "done")
_connect(signals.task_retry, "settled", "retrying")
_connect(signals.task_failure, "settled", "dead")


@app.around_run
def around_run(job: mortarmq.Job) -> Iterator[None]:
    note(f"around-{job.id}", "before")
    try:
        yield
    finally:
        note(f"around-{job.id}", "after")


@app.on_settled
def on_settled(run: mortarmq.Settled) -> None:
    note(f"settled-{run.job}", run.state)


@signals.worker_process_init.connect
@app.on_start
def on_start(**_: object) -> None:
    note(f"process-{os.getpid()}", "start")


@signals.worker_process_shutdown.connect
@app.on_stop
def on_stop(**_: object) -> None:
    note(f"process-{os.getpid()}", "stop")
