"""Tasks on three nodes, while leaders and workers are killed. CELERY_TASKS sets their number."""

import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import urlopen

import pytest
from conftest import free_port, kill, notes, until

import mortarmq
from mortarmq._programs import find_program

TASKS = int(os.environ.get("CELERY_TASKS", "1000"))
KILLS = 4
SHARE = TASKS // KILLS
SLOTS = 4


def configure_nodes():
    Path("secret").touch(0o600)
    Path("secret").write_text(os.urandom(32).hex())
    ports = "listen_client", "listen_admin", "listen_http", "listen_peer"
    nodes = {id: {port: f"127.0.0.1:{free_port()}" for port in ports} for id in (1, 2, 3)}
    peers = [
        {"id": id, "addr": node["listen_peer"], "client_addr": node["listen_client"]}
        for id, node in nodes.items()
    ]
    common = {"peers": peers, "cluster_secret_file": "secret", "storage_reserve": "0%"}
    for id, node in nodes.items():
        own = {"node_id": id, "data_dir": f"node{id}"}
        Path(f"{id}.json").write_text(json.dumps(node | common | own))
    return nodes


def leader_of(nodes):
    for id, node in nodes.items():
        with contextlib.suppress(OSError), urlopen(f"http://{node['listen_admin']}/v1/broker") as r:
            if json.load(r)["role"] == "leader":
                return id
    return None


@pytest.mark.timeout(1200)
def test_no_late_task_is_lost_and_no_early_one_begins_twice(site, monkeypatch):
    def start(id):
        return site.spawn(f"node{id}", program, "--config", f"{id}.json")

    def publish(number):
        kind = ("early", "late")[number % 2]
        site.send(kind, f"{kind} {number}", f"gate{number // SHARE}", ignore_result=True)

    def await_starts(first, count):
        until(
            lambda: (
                sum(int(line.split()[2]) >= first for line in notes() if "began" in line) >= count
            )
        )

    def starts(kind):
        return [count for line, count in notes().items() if line.startswith(f"began {kind}")]

    program, nodes = find_program("mortarmqd"), configure_nodes()
    monkeypatch.delenv("MORTARMQ_BIN", raising=False)
    brokers = {id: start(id) for id in nodes}
    addresses = [node["listen_http"] for node in nodes.values()]
    site.config["broker_url"] = ";".join(f"mortarmq://{address}" for address in addresses)
    site.queue = site.stack.enter_context(mortarmq.Client(addresses)).queue("celery")
    workers = [site.worker(), site.worker("-P threads")]

    for first in range(0, TASKS, SHARE):
        with ThreadPoolExecutor(4) as publishers:
            published = publishers.map(publish, range(first, first + SHARE))
            # The worker dies with running and prefetched tasks, and the leader under load.
            await_starts(first, SLOTS)
            kill(workers.pop(0))
            Path(f"gate{first // SHARE}").touch()
            await_starts(first, SHARE // 10)
            leader = until(lambda: leader_of(nodes))
            kill(brokers[leader])
            workers.append(site.worker())
            brokers[leader] = start(leader)
            list(published)
    site.drain()

    early, late, dead = starts("early"), starts("late"), site.dead(0)
    print(f"early: {len(early)} began, {len(dead)} dead; late: {len(late)} in {sum(late)} runs")
    assert len(late) == TASKS // 2
    assert set(early) == {1}
    assert len(dead) + sum(late) - len(late) >= KILLS, "the kills have met no running task"
    # A task that a kill has kept from beginning is not lost in silence.
    reported, seen = {job.value.json()["args"].split("'")[1] for job in dead}, notes()
    for number in range(0, TASKS, 2):
        assert seen[f"began early {number}"] or f"early {number}" in reported
