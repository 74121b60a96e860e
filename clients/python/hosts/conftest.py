"""Runs the library in real servers. `.ci/clients python_hosts` installs them."""

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from mortarmq.testing import Broker

Start = Callable[[str], subprocess.Popen[bytes]]


@pytest.fixture
def start(
    tmp_path: Path, mortarmq_broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Start]:
    """Run a command in the test's directory, and in the end kill it with its children."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent), prepend=os.pathsep)
    # A host name needs the resolver, which gevent replaces.
    monkeypatch.setenv("MORTARMQ_URL", mortarmq_broker.url.replace("127.0.0.1", "localhost"))
    processes = []

    def run(command: str) -> subprocess.Popen[bytes]:
        words = shlex.split(os.path.expandvars(command))
        processes.append(subprocess.Popen(words, stdin=subprocess.DEVNULL, start_new_session=True))
        return processes[-1]

    yield run
    for process in processes:
        with process, contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
