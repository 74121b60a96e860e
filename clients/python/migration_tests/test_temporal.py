"""Runs each row of docs/guide/from-temporal.md on Temporal's server, and on MortarMQ."""

import contextlib
import importlib
import subprocess
from uuid import uuid4

import pytest
import temporal_original
from anyio.from_thread import start_blocking_portal
from conftest import closed_port, is_listening, outcome, running
from guide import Guide
from notes import await_notes, note, notes, until
from temporalio.client import Client, WorkflowFailureError
from temporalio.worker import Worker

guide = Guide("from-temporal.md")


class Side:
    """What the scenarios do in the same way on both systems."""

    def call(self, flow, *args):
        return self.result(self.start(flow, *args))

    def attempt(self, how, attempts=0):
        """Return how an activity ends, and how often it has run."""
        key = str(uuid4())
        return self.call("attempt", key, how, attempts), len(notes(key))

    def paused(self, flow):
        job = self.start(flow)
        until(lambda: self.is_waiting(job))
        return job

    def resume(self, job):
        self.signal(job, "go", True)
        return self.result(job)


class Peer(Side):
    is_peer = True

    def __init__(self, stack):
        with closed_port() as port:
            address = f"127.0.0.1:{port}"
        server = f"temporal server start-dev --headless --ip 127.0.0.1 --port {port}"
        stack.enter_context(running("env", "TEMPORAL_VERSION_CHECK_DISABLED=1", *server.split()))
        until(lambda: is_listening(port))
        probe = ["temporal", "workflow", "count", "--address", address]
        until(lambda: subprocess.call(probe) == 0)
        self.portal = stack.enter_context(start_blocking_portal())
        self.client = self.run(Client.connect(address))
        for queue in "default", "other":
            worker = self.portal.call(self.new_worker, queue)
            stack.enter_context(self.portal.wrap_async_context_manager(worker))

    def new_worker(self, queue):
        return Worker(
            self.client,
            task_queue=queue,
            workflows=[temporal_original.Flow],
            activities=[temporal_original.act],
            max_cached_workflows=0,  # Each wake is a replay, as after a deploy.
            debug_mode=True,  # A busy machine would look like a deadlock.
        )

    def run(self, coroutine):
        return self.portal.call(lambda: coroutine)

    def start(self, flow, *args, id=None, signal=None):
        options = {"id": id or str(uuid4()), "task_queue": "default"}
        if signal:
            options |= {"start_signal": signal[0], "start_signal_args": signal[1:]}
        return self.run(self.client.start_workflow("Flow", args=[flow, args], **options))

    def handle(self, id):
        return self.client.get_workflow_handle(id)

    def result(self, job):
        return self.run(job.result())

    def succeeds(self, job):
        with contextlib.suppress(WorkflowFailureError):
            self.result(job)
            return True
        return False

    def signal(self, job, name, value):
        self.run(job.signal(name, value))

    def cancel(self, job):
        self.run(job.cancel())

    def stage(self, job):
        return self.run(job.query("stage"))

    def is_waiting(self, job):
        return self.stage(job) == "waiting"

    def has_diverged(self, job):
        return "NON_DETERMINISTIC" in self.run(job.fetch_history()).to_json()


class Ours(Side):
    is_peer = False

    def __init__(self, stack):
        self.flows = importlib.import_module("temporal_moved")  # It reads the broker's address.
        stack.enter_context(self.flows.app.worker(concurrency=4))

    def start(self, flow, *args, id=None, signal=None):
        options = {"unique": id, "if_running": "join", "signal": signal} if id else {}
        return getattr(self.flows, flow).options(**options).publish(*args)

    def handle(self, id):
        return self.flows.pause.job(id)

    def result(self, job):
        return job.result()

    def succeeds(self, job):
        return job.wait().state == "done"

    def signal(self, job, name, value):
        job.signal(name, value)

    def cancel(self, job):
        job.cancel()

    def stage(self, job):
        return job.status("stage")

    def is_waiting(self, job):
        return job.info().suspended

    def has_diverged(self, job):
        return job.info().held


@pytest.fixture(scope="module", params=[Peer, Ours])
def side(request, environment, tmp_path_factory):
    environment.chdir(tmp_path_factory.mktemp("notes"))
    with contextlib.ExitStack() as stack:
        yield request.param(stack)


def test_each_row_has_its_scenario():
    assert guide.rows() == guide.tested


# Activities and failures


@guide.same("an activity", ("done", 3))
def test_activity(side):
    return side.attempt("flaky")


@guide.same("a retry policy", ("OSError", 3))
def test_retry_policy(side):
    return side.attempt("fail", 3)


@guide.same("an activity's timeout", ("Timeout", 2))
def test_timeout(side):
    return side.attempt("hang", 2)


@guide.same("a single attempt", [("OSError", 1), ("Timeout", 1)])
def test_single_attempt(side):
    return [side.attempt(how, 1) for how in ("fail", "hang")]


@guide.same("an error that is not retried", ("Declined", 1))
def test_not_retryable(side):
    return side.attempt("decline")


@guide.same("another task queue", "other")
def test_other_queue(side):
    return side.call("elsewhere")


@guide.same("failing a workflow", [False, False])
def test_failing(side):
    return [side.succeeds(side.start("declined", in_activity)) for in_activity in (False, True)]


@guide.same("any other error in a workflow", "done")
def test_bug(side):
    return side.call("buggy")


# Children


@guide.same("a child workflow", 2)
def test_child(side):
    return side.call("nest", 2)


@guide.same("the first of several children", 1)
def test_first(side):
    return side.call("race")


@guide.same("a child's timeout", "stopped")
def test_child_timeout(side):
    return side.call("limit_child")


@guide.pin("a child's error", peer=["Declined", True], ours=["ChildFailed", True])
def test_child_error(side):
    return list(side.call("child_error"))


@guide.pin("the end of a parent", peer=False, ours=True)
def test_parent_close(side):
    side.call("leave_child")
    child = side.handle(await_notes("orphan")[0])
    if not side.is_peer:  # On Temporal, the signal could overtake the termination.
        side.signal(child, "go", True)
    return side.succeeds(child)


@guide.pin("nested children", peer=True, ours=False)
def test_nesting(side):
    return side.succeeds(side.start("nest", 17))


# Starting, signals and cancels


@guide.pin("a workflow id", peer="WorkflowAlreadyStartedError", ours=True)
def test_workflow_id(side):
    first = side.start("pause", id="order-17")
    until(lambda: side.is_waiting(first))
    return outcome(lambda: side.start("pause", id="order-17").id == first.id)


@guide.same("signal with start", [1, 2])
def test_signal_with_start(side):
    jobs = [side.start("collect", id="cart", signal=("add", item)) for item in (1, 2)]
    return side.resume(jobs[0])


@guide.same("collecting signals", [3, 0, 3, 1])
def test_collecting(side):
    job = side.paused("collect")
    for item in 3, 0, 3, 1:
        side.signal(job, "add", item)
    return side.resume(job)


@guide.same("a query", ("waiting", "resumed"))
def test_query(side):
    job = side.paused("pause")
    before = side.stage(job)
    side.resume(job)
    return before, side.stage(job)


@guide.pin("cleaning up after a cancel", peer=["except"], ours=["hook"])
def test_cancel(side):
    side.cancel(side.paused("cancellable"))
    return await_notes("cleanup")


@guide.same("continue as new", (0, ["2", "1", "0"]))
def test_continue_as_new(side):
    return side.call("count_down", 2), notes("count")


# Replays and deploys


@guide.same("a timer in a loop", True)
def test_timers(side):
    return side.call("poll")


@guide.same("the time and ids", 1)
def test_stamps(side):
    side.resume(side.paused("stamps"))
    return len(set(await_notes("stamps", 2)))


@guide.pin("the system's random numbers", peer="rejected", ours="changed")
def test_random(side):
    side.resume(side.paused("dice"))
    first, *_, last = notes("dice")
    return first if first == last else "changed"


@guide.same("`finally` around a wait", ["body", "finally"])
def test_finally(side):
    side.resume(side.paused("guarded"))
    return notes("guarded")


@guide.same("a deploy that removes a call", (["audit"], ["audit", "pay"]))
def test_removed_call(side):
    job = side.paused("shortened")
    note("removal", "new")
    side.signal(job, "go", True)
    until(lambda: side.has_diverged(job))
    while_held = notes("shortened")
    note("removal", "old")
    side.result(job)
    return while_held, notes("shortened")


@guide.same("a patch", [False, True])
def test_patch(side):
    old = side.paused("patched")
    note("patch", "new")
    return [side.resume(job) for job in (old, side.paused("patched"))]
