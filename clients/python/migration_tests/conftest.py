import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from mortarmq.testing import Broker


@pytest.fixture(scope="module")
def environment() -> Iterator[pytest.MonkeyPatch]:
    """Start the broker that all scenarios of a guide share."""
    with Broker() as broker, pytest.MonkeyPatch.context() as patch:
        patch.setenv("MORTARMQ_URL", broker.url)
        patch.setenv("PYTHONPATH", str(Path(__file__).parent), prepend=os.pathsep)
        yield patch


@contextlib.contextmanager
def running(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program and its children. pytest shows their output with a test that fails."""
    with subprocess.Popen(command, start_new_session=True) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def closed_port() -> Iterator[int]:
    """Hold a port that refuses connections. After the block it is free."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def outcome(call: Callable[[], object]) -> object:
    """Return the value of a call, or the name of its error."""
    try:
        return call()
    except Exception as error:
        return type(error).__name__
