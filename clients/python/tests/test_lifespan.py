"""A worker's start and stop hooks, and its health."""

import http.client
import re
from contextlib import closing
from pathlib import Path

import pytest
from conftest import output, until

import mortarmq

POOLS = """
import asyncio, os, time
import mortarmq

app = mortarmq.App(defaults={"attempts": 1})

@app.on_start
def load():
    asyncio.run(asyncio.sleep(0))  # like Django's queries, it fails within a running loop
    while os.path.exists("hold"):
        time.sleep(0.02)
    print("hook start", os.getpid())

@app.on_start
async def connect():
    global loop
    loop = asyncio.get_running_loop()

@app.on_stop
async def close():
    assert loop is asyncio.get_running_loop()
    print("hook stop", os.getpid())

app.on_stop(lambda: 1 / 0)

@app.task
async def query():
    assert loop is asyncio.get_running_loop()
    return str(os.getpid())

@app.task
def query_from_function():
    return asyncio.run_coroutine_threadsafe(query(), loop).result(10)
"""

STALLS = """
import signal, time
import mortarmq
from mortarmq._command import main_thread

main_thread._LOOP_PAUSE_SECONDS = 0.5
app = mortarmq.App()

@app.task
def stall_later():
    signal.signal(signal.SIGALRM, lambda *_: time.sleep(0.5))
    signal.setitimer(signal.ITIMER_REAL, 0.1)

app.on_stop(lambda: print("hook stop"))
"""


@pytest.mark.parametrize("concurrency", [1, 2])
def test_each_process_has_hooks(command, mortarmq_client, concurrency):
    """Goal: replacements run them too, on the tasks' loop, and the supervisor does not."""
    Path("pools.py").write_text(POOLS)
    jobs = [mortarmq_client.queue("default").publish({}, task="pools.query") for _ in range(3)]
    assert command(f"worker pools --max-jobs 2 --until-end --concurrency {concurrency}").wait() == 0
    pids = sorted({job.result().json() for job in jobs})
    assert len(pids) == output().count("a stop hook has failed") == 2
    for hook in "start", "stop":
        assert sorted(re.findall(rf"hook {hook} (\d+)", output())) == pids


def test_the_loop_of_a_hook_runs_beside_a_function(command, mortarmq_client):
    Path("pools.py").write_text(POOLS)
    job = mortarmq_client.queue("default").publish({}, task="pools.query_from_function")
    assert command("worker pools --until-end").wait() == 0
    assert job.info().state == "done"


def test_a_stall_between_jobs(command, mortarmq_client):
    """Goal: the loop goes on after the main thread has missed the end of its wait for a job."""
    Path("stalls.py").write_text(STALLS)
    mortarmq_client.queue("default").publish({}, task="stalls.stall_later")
    assert command("worker stalls --until-end").wait() == 0
    assert "hook stop" in output()


def test_a_failed_start(command):
    Path("pools.py").write_text(POOLS + "app.on_start(lambda: open('model'))")
    assert command("worker pools").wait() == 1
    assert "a start hook has failed" in output() and "FileNotFoundError" in output()
    assert "hook stop" not in output()


def test_probes(command):
    """Goal: a worker is live during its start hooks, and ready only after them."""

    def get(path):
        with closing(http.client.HTTPConnection(address)) as connection:
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read()

    Path("pools.py").write_text(POOLS)
    Path("hold").touch()
    command("worker pools --health 0")
    until(lambda: "health probes" in output())
    address = re.search(r"probes at http://(127\.0\.0\.1:\d+)", output())[1]
    until(lambda: get("/healthz") == (200, b"ok\n"))
    assert get("/readyz") == (503, b"starting\n")
    Path("hold").unlink()
    until(lambda: get("/readyz") == (200, b"ok\n"))
    assert command(f"worker pools --health {address}").wait() == 1
    assert f"--health cannot listen on {address}" in output()


def test_health_in_an_outage(mortarmq_broker, queue, monkeypatch):
    """Goal: without its broker a worker stays live, so that nobody restarts it."""
    monkeypatch.setattr("mortarmq._worker.worker._SILENCE_SECONDS_MAX", 1)
    with queue.worker(print, lease=1) as worker:
        until(lambda: worker.health().ready)
        mortarmq_broker.kill()
        until(lambda: worker.health() == mortarmq.Health(True, False, "the broker does not answer"))
        mortarmq_broker.start()
        until(lambda: worker.health().ready)


def test_wrong_hooks():
    def generator():
        yield

    for hook in generator, lambda sender: None, "close":
        with pytest.raises(TypeError, match=r"yield|without arguments"):
            mortarmq.App().on_stop(hook)
