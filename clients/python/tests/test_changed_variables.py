"""A replay is held if it skips a step that has changed a variable which the handler then uses."""

import asyncio
import inspect
import io
import logging
import time
from collections import defaultdict
from dataclasses import dataclass
from logging import info
from types import SimpleNamespace
from typing import TypedDict

import pydantic
import pytest

import mortarmq
from mortarmq import current_async_job, current_job

log = logging.getLogger(__name__)
CORRECT, MISTAKEN = [], []
SHARED = []


def correct(handler):
    CORRECT.append(handler)


def mistaken(handler):
    """In each of these, the step "a" changes the variable `it`."""
    MISTAKEN.append(handler)


def step(name, *args):
    return current_job().step(name, *args)


def add(lines):
    lines.append(120)
    return lines


async def add_later(lines):
    await asyncio.sleep(0.01)
    lines.append(120)


def insert(document):
    document["_id"] = 7


def post(payload):
    payload.setdefault("source", "shop")


@dataclass
class Api:
    token: str = ""

    def get(self):
        self.token = self.token or "secret"


@dataclass(slots=True)
class Order:
    paid: bool = False
    total: int = 5

    def pay(self):
        self.paid = True


class Invoice(pydantic.BaseModel):
    paid: bool = False


class State(TypedDict):
    order: int | None


class Proxy:
    __slots__ = ("target",)

    def __getattr__(self, name):
        raise RuntimeError("outside a request")


def create(state):
    state["order"] = 17


def mail(state):
    return state["order"]


def sign(headers):
    headers["key"] = current_job().step_key
    return len(headers)


@correct
def sorts():
    items = [2, 1]
    step("a", lambda: items.sort())
    return len(items)


@correct
def driver_adds_an_id():
    document = {"total": 5}
    step("a", insert, document)
    step("b", post, document)
    return document["total"]


@correct
def reads_another_key():
    payload = {"total": 5}
    step("a", post, payload)
    return payload["total"] + payload.get("fee", 0)


@correct
def reads_a_defaultdict():
    stock = defaultdict(int, pens=2)
    step("a", lambda: stock["ink"])
    return stock["pens"]


@correct
def counts_for_a_log():
    count, skipped = 0, []

    def send():
        nonlocal count
        count += 1
        skipped.append(1)

    for name in "ab":
        step(name, send)
    log.info(f"sent {count}")
    if skipped:
        current_job().log.info("skipped %s", len(skipped))


@correct
def opens_on_demand():
    file = None

    def opened():
        nonlocal file
        if file is None:
            file = io.StringIO()
        return file

    try:
        step("a", lambda: opened().write("a"))
        step("b", lambda: opened().write("b"))
    finally:
        if file:
            file.close()


@correct
def keeps_a_client():
    api = Api()
    step("a", api.get)
    return step("b", api.get)


@correct
def uses_it_only_before():
    payload = {}
    size = len(payload)
    step("a", post, payload)
    return [size, [payload for payload in "ab"], step("b", lambda payload: payload, 1)]


@correct
def creates_it_in_each_round():
    for n in range(2):
        payload = {"n": n}
        step(f"post-{len(payload)}-{n}", post, payload)


@correct
def takes_the_value():
    lines, total = [], 0

    def count():
        nonlocal total
        total += 1
        return total

    lines = step("a", add, lines)
    longer = step("b", lambda: add(lines))
    lines = longer
    total = step("c", count)
    return sum(lines) + total


@correct
def adds_to_what_outlives_the_run():
    cache = SHARED
    step("a", lambda: cache.append(1))
    return bool(cache is SHARED)


@correct
async def another_branch_changes_it():
    job, done, last = current_async_job(), [], ""

    async def branch(name, delay):
        nonlocal last
        await job.step(name, lambda: asyncio.sleep(delay, f"{done} {last}"))
        done.append(name)
        last = name

    await asyncio.gather(branch("a", 0.1), branch("b", 0))
    return len(done) + len(last)


@correct
def passes_a_client_on():
    api = Api()
    step("a", api.get)
    step("b", lambda client: client.get(), api)
    return step("c", lambda: api.get())


@correct
def changes_a_row_that_each_run_loads():
    table = {"paid": False}
    row, order = dict(table), Order(**table)

    def pay():
        row["paid"] = order.paid = True

    step("a", pay)
    return [row["paid"], order.paid]


@correct
def builds_a_row_only_if_it_finds_none():
    order = {1: Order()}.get(1)
    if order is None:
        order = Order()
    step("a", order.pay)
    return order.paid


@correct
def counts_in_a_dict_for_a_log():
    stats = {"sent": 0, "bytes": 0, "all": 2}

    def send(name):
        stats["sent"] += 1
        stats["bytes"] = stats["bytes"] + 1
        stats[name] = stats.get(name, 0) + 1

    for name in "ab":
        step(name, send, name)
    log.info("sent %s", stats)
    return stats["all"]


@correct
def reads_another_attribute():
    order = Order()
    step("a", lambda: order.pay())
    step("b", order.pay)
    return order.total


@correct
def sets_a_header_in_each_step():
    headers, given, shared = {"accept": "json"}, {"key": ""}, {"key": ""}

    def prepare():
        shared["key"] = current_job().step_key

    def call():
        headers["key"] = current_job().step_key
        prepare()
        return len(headers) + len(shared)

    for name in "ab":
        step(name, call)
    step("c", sign, given)
    step("d", sign, given)


@correct
def takes_the_key():
    state, order = {}, Order()

    def fill():
        state["order"] = 17
        return state["order"]

    state["order"] = step("a", fill)
    order.paid = step("b", order.pay)
    return [state, order.paid]


@correct
async def merges_the_result():
    state = {"order": None}

    def fill():
        state["order"], state["tag"] = 17, "new"
        return {"order": 17, "tag": "new"}

    state.update(await current_async_job().step("a", fill))
    return state


@correct
def keeps_a_connection_in_a_dict():
    state = {"file": None}

    def write():
        if state["file"] is None:
            state["file"] = io.StringIO()
        state["file"].write("a")

    step("a", write)
    step("b", write)


@correct
def captures_a_proxy():
    request, model = Proxy(), pydantic.BaseModel
    return step("a", lambda: len([request, model]))


@correct
async def another_branch_changes_a_key():
    job, stats = current_async_job(), {"done": 0}

    async def branch(name, delay):
        await job.step(name, lambda: asyncio.sleep(delay, stats["done"]))
        stats["done"] += 1

    await asyncio.gather(branch("a", 0.1), branch("b", 0))
    return stats


@mistaken
def counts_in_a_dict():
    it = {"sent": 0}

    def send():
        it["sent"] = it["sent"] + 1

    step("a", send)
    it["sent"] = it["sent"] + 1
    return it


@mistaken
def counts_in_a_defaultdict():
    it = defaultdict(int)

    def send(name):
        it[name] += 1

    step("a", send, "sent")
    return dict(it)


@mistaken
def overwrites_a_key():
    it = {"order": None}

    def fill():
        it["order"] = 17

    step("a", fill)
    return step("b", lambda: it["order"])


@mistaken
def updates_a_key():
    it = {"total": 0}
    step("a", lambda: it.update(total=5))
    return it["total"]


@mistaken
def overwrites_a_key_of_an_argument():
    it = State(order=None)
    step("a", create, it)
    return step("b", mail, it)


@mistaken
def overwrites_a_key_in_a_global_helper():
    it = {"order": None}
    step("a", lambda: create(it))
    return it["order"]


@mistaken
def takes_only_one_of_two_keys():
    it = {"order": None, "tag": None}

    def fill():
        it["order"], it["tag"] = 17, "new"
        return 17

    it["order"] = step("a", fill)
    return it


@mistaken
def merges_another_key():
    it = {}

    def fill():
        it["order"] = 17
        return {"tag": "new"}

    it.update(step("a", fill))
    return it


@mistaken
def sets_a_header_only_sometimes():
    it = {"key": ""}

    def call(name):
        if name == "a":
            it["key"] = name
        return it["key"]

    return [step(name, call, name) for name in "ab"]


@mistaken
def assigns_an_attribute():
    it = Invoice()

    def pay():
        it.paid = True

    step("a", pay)
    return it.paid


@mistaken
def adds_an_attribute():
    it = SimpleNamespace()

    def pay():
        it.paid = True

    step("a", pay)
    return vars(it)


@mistaken
def assigns_an_attribute_in_a_method():
    it = Order()
    step("a", it.pay)
    return it.paid


@mistaken
def assigns():
    it = False

    def pay():
        nonlocal it
        it = True

    step("a", pay)
    return it


@mistaken
def appends_in_a_closure():
    it, other = [], 0
    step("a", lambda: it.append(120))
    return sum(it) + other


@mistaken
def appends_to_an_argument():
    it: list[int] = [0] * 100_000
    step("a", add, it)
    return sum(it)


@mistaken
def passes_a_method():
    it = set()
    return step("a", it.add, 1) or len(it)


@mistaken
def appends_in_a_helper():
    it = list("ab")

    def helper():
        it.append("c")

    step("a", lambda: helper())
    return step("b", len, it)


@mistaken
def reads_in_a_helper():
    it = {}

    def helper():
        step("a", post, it)
        return len(it)

    return helper()


@mistaken
def reads_the_new_key():
    it = {"total": 5}
    step("a", insert, it)
    return it.get("_id")


@mistaken
def reads_in_the_next_round():
    it = []
    for name in "ab":
        total = sum(it)
        step(name, add, it)
    return total


@mistaken
def spends_a_credit_in_steps():
    it = 100

    def pay():
        nonlocal it
        amount = min(it, 70)
        it -= amount
        return amount

    return sum([step(name, pay) for name in "ab"])


@mistaken
def reads_after_a_failure():
    it = []
    try:
        current_job().options(attempts=1).step("a", lambda: add(it)[9])
    except mortarmq.StepFailed:
        return len(it)


@mistaken
def resets_it_only_sometimes():
    it = []
    step("a", add, it)
    if SHARED is None:
        it = []
    return len(it)


@mistaken
def assumes_a_connection():
    it = None

    def begin():
        nonlocal it
        it = io.StringIO()

    step("a", begin)
    return bool(it)


@mistaken
async def appends_in_a_branch():
    job, it = current_async_job(), []

    async def fetch():
        await asyncio.sleep(0.01)
        it.append(1)

    await asyncio.gather(job.step("a", fetch), job.step("b", int))
    return len(it)


@mistaken
def adds_to_a_set_with_a_type():
    it = set[int]()
    step("a", lambda: it.add(1))
    return len(it)


@mistaken
def adds_to_a_list_from_an_assignment_expression():
    step("count", len, it := [])
    step("a", lambda: it.append(1))
    return len(it)


@correct
def logs_with_an_imported_function():
    it = []
    step("a", lambda: it.append(1))
    info("%s", it)  # noqa: LOG015


@mistaken
async def passes_it_to_a_branch():
    job, it = current_async_job(), []
    await asyncio.gather(job.step("a", add_later, it), job.step("b", int))
    return len(it)


def replayed(handler):
    """Return a task's function that makes even a real worker replay `handler`."""

    def plain() -> None:
        handler()
        current_job().wait("pause", "10ms")

    async def awaiting() -> None:
        await handler()
        await current_async_job().wait("pause", "10ms")

    return awaiting if inspect.iscoroutinefunction(handler) else plain


def verdict(job):
    while not ((info := job.info()).held or info.state in ("done", "dead")):
        time.sleep(0.02)
    return info.error if info.held else info.state


def verdicts(handlers, is_real):
    """Return the reason for which each handler is held, or "done"."""
    app = mortarmq.App()
    tasks = {each.__name__: app.task(each.__name__)(replayed(each)) for each in handlers}
    with app.worker() if is_real else app.testing() as test:
        jobs = {name: task.publish() for name, task in tasks.items()}
        if not is_real:
            test.drain(raise_errors=False)
        return {name: verdict(job) for name, job in jobs.items()}


@pytest.mark.parametrize("is_real", [True, False])
def test_only_the_mistaken_handlers_are_held(request, is_real):
    if is_real:
        request.getfixturevalue("mortarmq_broker")
    reason = "step 'a', which has changed the handler's 'it'"
    found = verdicts(CORRECT + MISTAKEN, is_real)
    assert {name: "held" if reason in text else text for name, text in found.items()} == {
        each.__name__: "done" if each in CORRECT else "held" for each in CORRECT + MISTAKEN
    }


def test_a_handler_without_source_is_not_checked():
    scope = {"step": step, "add": add}
    exec("def lost():\n it = []\n step('a', add, it)\n return len(it)", scope)  # noqa: S102
    assert verdicts([scope["lost"]], is_real=False) == {"lost": "done"}


def test_a_step_that_an_earlier_release_has_marked_holds_its_job():
    app = mortarmq.App()

    @app.task
    def order() -> None:
        step("a", int)
        current_job().wait_for_signal("go")

    with app.testing() as test:
        job = order.publish()
        test.drain()
        test.jobs[0].workflow.steps["a"].setdefault("facts", {})["changed"] = "row"
        job.signal("go")
        with pytest.raises(Exception, match="has changed the handler's 'row'"):
            test.drain()
