import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trustme

import mortarmq

Spawn = Callable[[str], subprocess.Popen[str]]


def mutual_tls(tmp_path: Path) -> tuple[str, Path, list[str]]:
    """Return an authority, a certificate with its key, and the flags of a broker with both."""
    authority = trustme.CA()
    ca, both = str(tmp_path / "ca"), tmp_path / "both"
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("broker.test").private_key_and_cert_chain_pem.write_to_path(both)
    both.chmod(0o600)
    flags = ["--tls-cert-file", str(both), "--tls-key-file", str(both), "--tls-client-ca-file", ca]
    return ca, both, flags


def until(holds: Callable[[], object]) -> None:
    """Wait for a state. The timeout of the test ends a wait that hangs."""
    while not holds():
        time.sleep(0.02)


@pytest.fixture(autouse=True)
def no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.startswith("MORTARMQ_") and name != "MORTARMQ_BIN":
            monkeypatch.delenv(name)


@pytest.fixture
def queue(mortarmq_client: mortarmq.Client) -> mortarmq.Queue:
    queue = mortarmq_client.queue("jobs")
    queue.create(retry_backoff_base_ms=0, delivery_max_attempts=2)
    return queue


@pytest.fixture
def spawn() -> Iterator[Spawn]:
    """Run a program that has `queue`, with pipes for all its streams."""
    processes = []

    # Children inherit an ignored SIGINT, as tests have it that run in the background.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    def start(program: str) -> subprocess.Popen[str]:
        head = "import asyncio, os, sys, time, mortarmq\nqueue = mortarmq.Client().queue('jobs')\n"
        pipe = subprocess.PIPE
        command = [sys.executable, "-u", "-c", head + program]
        processes.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()
