"""The library as a guest in a process. ../hosts has the tests with real servers."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import Spawn

from mortarmq import Queue


def test_fork_without_hooks(queue: Queue, spawn: Spawn) -> None:
    """Goal: a client works in a child that native code has forked."""
    process = spawn("""
import ctypes
queue.publish("parent")
time.sleep(0.5)  # no thread may want the GIL at such a fork
if ctypes.PyDLL(None).fork() == 0:
    ctypes.CDLL(None).alarm(60)
    queue.submit("child").result()
    os._exit(0)
os.wait()
queue.publish("parent")
""")
    assert (process.wait(), queue.info().ready) == (0, 3)


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_multiprocessing(queue: Queue, tmp_path: Path, method: str) -> None:
    """Goal: the exit of a child waits for its jobs, also for those of a thread that ends last."""
    program = tmp_path / "program.py"
    program.write_text(f"""
import multiprocessing, threading, mortarmq
queue = mortarmq.Client().queue("jobs")
queue.publish("at import", id="once")
def child():
    for n in range(500):
        queue.submit(n)
def late_child():
    queue.submit("early")
    threading.Timer(0.2, queue.submit, ["late"]).start()
if __name__ == "__main__":
    for target in (child, late_child):
        multiprocessing.get_context("{method}").Process(target=target).start()
""")
    subprocess.run([sys.executable, program], check=True)
    assert queue.info().ready == 503


def test_submit_after_flush(queue: Queue) -> None:
    """Goal: a job is stored that is submitted after the library's own function at exit has run."""
    program = """
import atexit
atexit.register(lambda: queue.submit("last"))
import mortarmq
queue = mortarmq.Client().queue("jobs")
queue.publish("first")
"""
    subprocess.run([sys.executable, "-c", program], check=True)
    assert queue.info().ready == 2


def test_application_blocks(queue: Queue, spawn: Spawn) -> None:
    """Goal: a callback may call the library, and a timeout holds while the log blocks."""
    process = spawn("""
import logging, socket, threading
published, free = threading.Event(), threading.Event()
queue.submit(1).add_done_callback(lambda _: queue.publish(2) and published.set())
published.wait()
logging.getLogger("mortarmq").addFilter(lambda record: free.wait())
closed = socket.socket()
closed.bind(("127.0.0.1", 0))
try:
    mortarmq.Client(f"127.0.0.1:{closed.getsockname()[1]}", timeout=1).queue("jobs").info()
except mortarmq.UnavailableError as error:
    print(type(error.__cause__).__name__)
free.set()
""")
    assert process.communicate()[0] == "ClientConnectorError\n"
    assert queue.info().ready == 2


def test_run_beside_a_loop(queue: Queue) -> None:
    """Goal: the blocking worker runs on a thread that has an event loop, as a notebook does."""

    async def cell() -> None:
        worker = queue.worker(lambda job: worker.stop())
        worker.run()

    job = queue.publish("x")
    asyncio.run(cell())
    assert job.info().state == "done"


def test_fixture_redirects(queue: Queue, tmp_path: Path) -> None:
    """Goal: a client from the import of a module, or from an earlier test, uses a test's broker."""
    (tmp_path / "test_app.py").write_text("""
import functools, mortarmq, pytest
early = mortarmq.Client().queue("jobs")
early.publish("real")
lazy = functools.cache(lambda: mortarmq.Client().queue("jobs"))
@pytest.mark.parametrize("round", range(2))
def test_publish(mortarmq_client, round):
    early.publish("a")
    lazy().publish("b")
    assert mortarmq_client.queue("jobs").info().ready == 2
    early.submit("under way at the end")
""")
    subprocess.run([sys.executable, "-m", "pytest", "-qx"], cwd=tmp_path, check=True)
    assert queue.info().ready == 1
