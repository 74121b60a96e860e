"""Publishes at a limit of the broker. A stand-in decides when there is room."""

import json

import pytest
from proxy import Relay, proxy_to

from mortarmq import Client, UnavailableError


@pytest.fixture
def limit():
    class Limit(Relay):
        reason = "delayed_room"  # with which it refuses delays; empty if there is room
        stored: list[str]
        url: str

        def do_POST(self):
            assert self.headers["Mortarmq-Quota"] == "refuse"
            lines = self.rfile.read(int(self.headers["Content-Length"])).splitlines()
            items = [self.store(json.loads(line)) for line in lines]
            failed = sum("error" in item for item in items)
            self.answer(200, json.dumps({"items": items, "failed": failed}).encode())

        def store(self, job):
            if self.reason and "delay_ms" in job:
                return {
                    "error": {"name": "QUOTA_EXCEEDED", "reason": self.reason, "message": "full"}
                }
            self.stored.append(job["value"])
            return {"job": "j", "partition": 0, "sequence": "1", "deduplicated": False}

    with proxy_to("") as proxy:
        proxy.RequestHandlerClass = Limit
        Limit.stored = []
        Limit.url = proxy.url
        yield Limit


@pytest.mark.parametrize(
    ("reason", "overtakes"), [("delayed_room", ["key"]), ("delayed_key_room", [])]
)
def test_only_its_order_holds_a_job_up(limit, monkeypatch, reason, overtakes):
    """Goal: others overtake a job that lacks room, and the rest follows it in order."""
    monkeypatch.setattr("mortarmq._queues.room._PAUSE_SECONDS", 3600)
    limit.reason = reason
    with Client(limit.url) as client:
        queue = client.queue("jobs")
        queue.submit("delayed", delay="1h", key="k", name="n")
        queue.publish("first")
        queue.submit("key", key=b"k")
        queue.submit("name", name="n")
        queue.publish("second")
        before = limit.stored.copy()

        limit.reason = ""
        monkeypatch.setattr("mortarmq._queues.room.WaitingRoom.seconds_left", lambda _: 0)
        queue.publish("last")
    assert before == ["first", *overtakes, "second"]
    held = [job for job in ("delayed", "key", "name") if job not in overtakes]
    assert limit.stored == [*before, *held, "last"]


def test_the_wait_ends_with_a_certain_refusal(limit, monkeypatch):
    monkeypatch.setattr("mortarmq._queues.room._LAST_TRY_SECONDS", 9.5)
    with Client(limit.url, timeout=10) as client, pytest.raises(UnavailableError) as raised:
        client.queue("jobs").publish("delayed", delay="1h")
    assert (raised.value.message, raised.value.outcome_unknown) == ("full", False)
