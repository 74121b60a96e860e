"""A worker on several queues: one receive for all, their order, and brokers that lack both."""

import contextlib
import hashlib
import json
import os
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
from conftest import Command, output, until
from proxy import Proxy

import mortarmq
from mortarmq._loop import wait_for_courier
from mortarmq._programs import find_program
from mortarmq._worker import joint, receiver, slots
from mortarmq.testing import Broker

ROOT = Path(__file__).parents[3]
RELEASE = "9c614c603"
WARNING = "take turns instead of keeping their listed order"

NOT_IMPLEMENTED = (501, b"<html>")
UNSERVED = {
    "proxy without the method": NOT_IMPLEMENTED,
    "proxy without the path": (404, b"<html>"),
    "proxy that forbids it": (403, b"<html>"),
    "sign-in page": (302, b"<html>"),
}


class Shop:
    """An app whose jobs note their queue, and then wait for a gate if they have one."""

    def __init__(self, url: str | None = None, token: str | None = None) -> None:
        self.app = mortarmq.App(url, token=token)
        self.order = ""
        self.gate = threading.Event()

        @self.app.task("chore", attempts=1)
        def chore(waits: bool = False) -> int:
            self.order += mortarmq.current_job().queue
            if waits:
                self.gate.wait()
            return mortarmq.current_job().attempt

        self._chore = chore

    def publish(self, queues: str, waits: bool = False) -> list[mortarmq.TaskHandle[int]]:
        return [self._chore.options(queue=queue).publish(waits) for queue in queues]

    def run(self, queues: str) -> None:
        """Publish a job to each queue, and see that it runs on its first delivery."""
        assert {job.result() for job in self.publish(queues)} == {1}


def lack_joint(proxy: Proxy, answer: tuple[int, bytes] | None) -> None:
    proxy.by_path = {"/v1/receive": answer} if answer else {}
    proxy.unknown = b'"queues"' if answer else b""


def test_no_job_goes_to_a_busy_worker(mortarmq_broker: Broker) -> None:
    """Goal: beside workers with long jobs, the other queue's jobs go straight to the idle one."""
    shop = Shop()
    with contextlib.ExitStack() as stack:
        workers = [stack.enter_context(shop.app.worker("a", "b")) for _ in range(6)]
        stack.callback(shop.gate.set)
        until(lambda: all(worker.health().ready for worker in workers))
        shop.run("ab")
        shop.publish("aaaaa", waits=True)
        until(lambda: len(shop.order) == 7)
        shop.run("b" * 10)  # a job that a busy worker had given back would have a second delivery


@pytest.mark.parametrize("work_ahead", [False, True])
def test_one_request_for_a_job(proxy: Proxy, work_ahead: bool) -> None:
    """Goal: queues with a backlog take turns, and each ack fetches the job of the next queue."""
    jobs, shop = Shop().publish("a" * 10 + "b" * 10 + "c" * 10), Shop(proxy.url)
    with shop.app.worker(*"abcd", work_ahead=work_ahead):
        for job in jobs:
            job.result()
    assert proxy.seen.count("receive") + proxy.seen.count("ack") <= 30 + (15 if work_ahead else 5)
    assert set(shop.order[:6]) == set("abc")


@pytest.mark.parametrize("options", [{}, {"concurrency": 3}, {"work_ahead": False}])
def test_listed_order(
    mortarmq_client: mortarmq.Client, caplog: pytest.LogCaptureFixture, options: dict
) -> None:
    """Goal: a later queue waits for the earlier ones, except for one that is paused."""
    shop = Shop()
    jobs, paused = shop.publish("abc" * 9), shop.publish("p")
    mortarmq_client.queue("p").pause()
    with shop.app.worker(*"pcab", queue_order="listed", **options):
        for job in jobs:
            job.result()
        mortarmq_client.queue("p").resume()
        paused[0].result()
    if "concurrency" in options:  # threads may note their jobs in another order
        assert "b" not in shop.order[:15] and "c" not in shop.order[12:]
    else:
        assert shop.order == "c" * 9 + "a" * 9 + "b" * 9 + "p"
    wait_for_courier()
    assert WARNING not in caplog.text


def test_listed_order_in_the_command(command: Command) -> None:
    Path("ordered.py").write_text(
        "import mortarmq\napp = mortarmq.App()\n"
        "@app.task('chore')\ndef chore(waits: bool) -> None:\n"
        "    print('ran', mortarmq.current_job().queue, flush=True)\n"
    )
    Shop().publish("ababab")
    assert command("worker ordered --queue-order listed").wait() == 1
    assert "needs --queues" in output()
    assert command("worker ordered --queues b,a --queue-order listed --until-end").wait() == 0
    assert [line[-1] for line in output().splitlines() if line.startswith("ran")] == list("bbbaaa")


@pytest.mark.parametrize("count", [129, 300])
def test_more_queues_than_fit_in_a_request(proxy: Proxy, count: int) -> None:
    """Goal: a few requests cover all queues, and no queue has a request of its own."""
    shop, names = Shop(proxy.url), [f"q{n}" for n in range(count)]
    with shop.app.worker(*names):
        Shop().run([names[0], names[1], names[2], names[-1]])
    assert {path for path in proxy.paths if path.endswith("/receive")} == {"/v1/receive"}


def test_mistakes() -> None:
    app = Shop().app
    with pytest.raises(ValueError, match="needs the queues"):
        app.worker(queue_order="listed")
    with pytest.raises(ValueError, match="not 'strict'"):
        app.worker("a", "b", queue_order="strict")
    with pytest.raises(ValueError, match="at most 128"):
        app.worker(*map(str, range(129)), queue_order="listed")


@pytest.mark.parametrize("order", ["turns", "listed"])
@pytest.mark.parametrize("answer", UNSERVED)
def test_broker_lacks_it(
    proxy: Proxy, caplog: pytest.LogCaptureFixture, answer: str, order: str
) -> None:
    """Goal: all queues are served in turns, with one warning if that is not what was asked for."""
    lack_joint(proxy, UNSERVED[answer])
    jobs, shop = Shop().publish("aaaabbbb"), Shop(proxy.url)
    with shop.app.worker(*"abc", queue_order=order):
        assert {job.result() for job in jobs} == {1}
        Shop().run("c")
    assert set(shop.order[:4]) == {"a", "b"}
    wait_for_courier()
    assert caplog.text.count(WARNING) == (order == "listed")


def test_rollback_and_upgrade(proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a running worker follows its broker in both directions, and keeps its running job."""
    monkeypatch.setattr(joint, "_PROBE_SECONDS", 0.5)
    shop, publisher = Shop(proxy.url), Shop()
    with shop.app.worker("a", "b", concurrency=2, lease=600), contextlib.ExitStack() as stack:
        stack.callback(shop.gate.set)
        (running,) = publisher.publish("a", waits=True)
        until(lambda: shop.order)
        lack_joint(proxy, NOT_IMPLEMENTED)
        for job in publisher.publish("abab"):
            job.result()
        until(lambda: "/v1/topics/b/receive" in proxy.paths)

        lack_joint(proxy, None)
        proxy.bodies.clear()
        until(lambda: any(body.count(b'"topic"') == 2 for body in proxy.bodies))
        for job in publisher.publish("abab"):
            job.result()
        shop.gate.set()
        assert running.result() == 1
    assert len(shop.order) == 9


@pytest.mark.parametrize("then", [None, NOT_IMPLEMENTED])
@pytest.mark.parametrize("queues", ["ab", "abcd"])
def test_lost_answer(
    proxy: Proxy, then: tuple[int, bytes] | None, queues: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the job of a lost answer is not stranded, even if a proxy then rejects the path."""
    shop, publisher = Shop(proxy.url), Shop()
    monkeypatch.setattr(slots, "QUEUES_MAX", 2)
    publisher.app.client.queue("a").create()
    jobs = publisher.publish("b", waits=True)
    with shop.app.worker(*queues, lease=600):
        until(lambda: shop.order)
        jobs += publisher.publish("b")
        proxy.lose.add("ack")  # it has asked for the next job
        proxy.by_path = {"/v1/receive": then} if then else {}
        shop.gate.set()
        for job in jobs:
            job.result()
    assert shop.order == "bb"


def test_failing_acks_hold_up_only_their_queue(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(receiver, "_STALL_SECONDS", 0.2)
    proxy.by_path["/v1/topics/a/ack"] = (502, b"")
    shop, publisher = Shop(proxy.url), Shop()
    jobs = publisher.publish("a" * 10)
    with shop.app.worker("a", "b", lease=600, work_ahead=False):
        until(lambda: len(shop.order) >= 2)
        publisher.run("bbb")
        assert shop.order.count("a") == 2
        proxy.by_path.clear()
        assert {job.result() for job in jobs} == {1}


def test_suspect_holds_up_only_its_queue(mortarmq_client: mortarmq.Client) -> None:
    """Goal: while a suspect waits for the running job of its queue, other queues are served."""
    shop, queue = Shop(), mortarmq_client.queue("a")
    queue.create(retry_backoff_base_ms=0)
    suspect = shop.app.task("suspect", queue="a", attempts=2)(lambda: 1).publish()
    urlopen(f"{os.environ['MORTARMQ_URL']}/v1/topics/a/receive?lease=1s", b"").close()
    until(lambda: suspect.info().state != "running")
    shop.publish("a", waits=True)
    with shop.app.worker("a", "b", concurrency=3), contextlib.ExitStack() as stack:
        stack.callback(shop.gate.set)
        until(lambda: shop.order and queue.info().in_flight == 2)
        shop.run("bbb")
        assert suspect.info().state == "running"
        shop.gate.set()
        assert suspect.result() == 1


def test_refusals_stop_the_worker(tmp_path: Path) -> None:
    """Goal: as with one queue, a worker ends if a queue is forbidden, or is deleted under it."""
    token, users = "t" * 32, tmp_path / "users.json"
    user = {"name": "worker", "digests": [hashlib.sha256(token.encode()).hexdigest()]}
    user |= {right: ["a", "b"] for right in ("create", "publish", "consume", "delete", "operate")}
    users.write_text(json.dumps({"users": [user]}))
    users.chmod(0o600)
    with Broker("--users-file", str(users)) as broker:
        shop = Shop(broker.url, token)
        with pytest.raises(mortarmq.AuthError):
            shop.app.work("a", "c")
        with pytest.raises(mortarmq.NotFoundError), shop.app.worker("a", "b") as worker:
            shop.run("ab")
            shop.app.client.queue("b").delete()
            until(lambda: not worker.health().live)


FLEET = """
import os, time, mortarmq
app = mortarmq.App()

@app.task("chore", attempts=1)
def chore(number: int) -> None:
    with open("runs", "a") as runs:
        runs.write(f"{number} {os.environ['AGE']} {mortarmq.current_job().failures}\\n")
    time.sleep(0.02)
"""

Start = Callable[..., subprocess.Popen[bytes]]


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:

        def start(*words: str, **variables: str) -> subprocess.Popen[bytes]:
            env = {name: v for name, v in os.environ.items() if name != "MORTARMQ_BIN"}
            process = stack.enter_context(subprocess.Popen(words, env=env | variables))
            stack.callback(process.kill)
            return process

        yield start


def configure_nodes() -> dict[int, dict[str, str]]:
    """Write the configurations of three nodes, and return their addresses."""
    Path("secret").touch(0o600)
    Path("secret").write_text(os.urandom(32).hex())
    with contextlib.ExitStack() as stack:

        def address() -> str:
            server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            return f"127.0.0.1:{server.getsockname()[1]}"

        ports = "client", "admin", "http", "peer"
        nodes = {id: {f"listen_{port}": address() for port in ports} for id in (1, 2, 3)}
    peers = [
        {"id": id, "addr": node["listen_peer"], "client_addr": node["listen_client"]}
        for id, node in nodes.items()
    ]
    for id, node in nodes.items():
        own = {"node_id": id, "data_dir": f"node{id}", "storage_reserve": "0%", "peers": peers}
        Path(f"{id}.json").write_text(json.dumps(node | own | {"cluster_secret_file": "secret"}))
    return nodes


def leader_of(nodes: dict[int, dict[str, str]]) -> int:
    while True:
        for id, node in nodes.items():
            url = f"http://{node['listen_admin']}/v1/broker"
            with contextlib.suppress(OSError), urlopen(url) as answer:
                if json.load(answer)["role"] == "leader":
                    return id


@pytest.mark.timeout(600)
def test_old_and_new_workers_through_failovers(start: Start) -> None:
    """Goal: workers of 0.12.0 and of today share queues while leaders die, and lose no attempt.

    Each job has a single attempt, so a lease that is lost makes it a dead letter.
    """
    archive = ["git", "-C", ROOT, "archive", f"{RELEASE}:clients/python/src"]
    Path("old").mkdir()
    subprocess.run(["tar", "-xCold"], input=subprocess.check_output(archive), check=True)
    Path("fleet.py").write_text(FLEET)
    Path("runs").touch()

    def runs() -> list[list[str]]:
        return [line.split() for line in Path("runs").read_text().split("\n")[:-1]]

    def start_node(id: int) -> subprocess.Popen[bytes]:
        return start(find_program("mortarmqd"), "--config", f"{id}.json")

    nodes = configure_nodes()
    brokers = {id: start_node(id) for id in nodes}
    urls = ",".join(node["listen_http"] for node in nodes.values())
    work = sys.executable, "-m", "mortarmq", "worker", "fleet", "--queues", "a,b,c"
    start(*work, "--concurrency", "2", MORTARMQ_URL=urls, AGE="old", PYTHONPATH="old")
    start(*work, "--concurrency", "2", MORTARMQ_URL=urls, AGE="new")

    chore = mortarmq.App(urls).task("chore", attempts=1)(lambda number: None)
    jobs = []

    def publish(count: int) -> None:
        numbers = range(len(jobs), len(jobs) + count)
        sent = [chore.options(queue="abc"[number % 3]).submit(number) for number in numbers]
        jobs.extend(future.result() for future in sent)

    def work_until_both_have_run() -> None:
        before = len(runs())
        while {age for _, age, _ in runs()[before:]} != {"old", "new"}:
            publish(6)
            jobs[-1].wait()

    for backlog in 90, 0, 90:  # without a backlog, the leader dies under waiting receives
        work_until_both_have_run()
        leader, before = leader_of(nodes), len(runs())
        publish(backlog)
        until(lambda least=before + backlog // 6: len(runs()) >= least)
        brokers[leader].kill()
        brokers[leader].wait()
        brokers[leader] = start_node(leader)
    work_until_both_have_run()

    assert {job.wait().state for job in jobs} == {"done"}
    assert Counter(int(number) for number, _, _ in runs()) == Counter(range(len(jobs)))
    assert {failures for _, _, failures in runs()} == {"0"}
