"""An agent of 60 turns, through a kill, a deploy beyond the grace period and a failover."""

import contextlib
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
from collections import Counter
from pathlib import Path
from urllib.request import urlopen

import pytest

import mortarmq
from mortarmq._programs import find_program

pytestmark = pytest.mark.skipif(
    not os.environ.get("MORTARMQ_LONG_TESTS"), reason="needs MORTARMQ_LONG_TESTS"
)

KILL, APPROVAL, FAILOVER, DEPLOY, TURNS = 15, 30, 45, 57, 60
SIZES = {10: 200_000, 55: 3_000_000}


def kill(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def start():
    with contextlib.ExitStack() as stack:

        def start(*command, **options):
            process = subprocess.Popen(command, start_new_session=True, **options)
            stack.callback(kill, process)
            return process

        yield start


@pytest.fixture
def nodes(start, tmp_path):
    with contextlib.ExitStack() as stack:

        def address():
            probe = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            return f"127.0.0.1:{probe.getsockname()[1]}"

        ports = ("client", "admin", "peer", "http")
        configs = [{"node_id": n} | {f"listen_{p}": address() for p in ports} for n in (1, 2, 3)]
    peers = [
        {"id": c["node_id"], "addr": c["listen_peer"], "client_addr": c["listen_client"]}
        for c in configs
    ]
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(secrets.token_hex(32))
    shared = {"peers": peers, "storage_reserve": "0%", "cluster_secret_file": "secret"}
    for config in configs:
        file = tmp_path / f"{config['node_id']}.json"
        file.write_text(json.dumps(config | shared | {"data_dir": file.stem}))
        config["process"] = start(find_program("mortarmqd"), "--config", file, cwd=tmp_path)
    return configs


def is_leader(node):
    with urlopen(f"http://{node['listen_admin']}/v1/broker") as response:
        return json.load(response)["role"] == "leader"


def test_only_interrupted_calls_are_repeated(provider, nodes, start, tmp_path):
    url = ",".join(f"http://{node['listen_http']}" for node in nodes)
    workers, effects = [], tmp_path / "effects"

    def start_worker():
        env = {"MORTARMQ_URL": url, "PROVIDER_URL": provider.url, "RELEASE": str(len(workers))}
        command = [sys.executable, "-m", "mortarmq", "worker", "researcher:app", "--grace=1s"]
        with effects.open("a") as out:
            here = Path(__file__).parent
            workers.append(start(*command, cwd=here, env=os.environ | env, stdout=out))

    def on_turn(turn):
        if turn == FAILOVER:
            kill(next(filter(is_leader, nodes))["process"])
        elif turn in (KILL, DEPLOY) and provider.calls[turn] == 1:
            kill(workers[-1]) if turn == KILL else workers[-1].terminate()
            workers[-1].wait()
            start_worker()
            raise ConnectionError

    for turn in range(TURNS - 1):
        sizes = {f"{turn}a": SIZES.get(turn, 10), f"{turn}b": 10}
        provider.script.append([("read", {"page": p, "size": size}) for p, size in sizes.items()])
    provider.script[APPROVAL].append(("pay", {"amount": 138}))
    provider.on_turn = on_turn
    start_worker()
    with mortarmq.Client(url, timeout=120) as client:
        job = client.queue("default").publish({}, task="researcher.research")
        [(name, subject)] = job.status("questions", timeout=300).items()
        assert subject == {"tool": "pay", "input": {"amount": 138}}
        job.signal(name, True)
        chunks = []
        for event in job.stream():
            event.apply(chunks)
        assert job.result().json() == "Turn 59. "
        assert job.info().reported_cost == 100 * TURNS
    assert "".join(chunk.value for chunk in chunks) == "".join(f"Turn {n}. " for n in range(TURNS))
    assert provider.calls == Counter([*range(TURNS), KILL, DEPLOY])
    reads = [f"read {turn}{side}" for turn in range(TURNS - 1) for side in "ab"]
    assert Counter(effects.read_text().splitlines()) == Counter([*reads, "pay 138"])
    assert set(SIZES.values()) < set(map(len, provider.results))
    assert sum(node["process"].poll() is None for node in nodes) == 2
