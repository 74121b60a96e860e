"""Runs each recipe with a real broker, and checks that the manual prints it as it is."""

import time
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from agent import agent
from approval import claim
from chat import Question, ask
from checkout import buy
from graph import build_all
from saga import fulfil
from services import app, effects

PATIENCE = 120


@pytest.fixture(autouse=True)
def worker(mortarmq_broker: object) -> Iterator[None]:
    effects.clear()
    with app.worker(concurrency=4):
        yield


def await_effects(*wanted: str) -> None:
    end = time.monotonic() + PATIENCE
    while len(effects) < len(wanted) and time.monotonic() < end:
        time.sleep(0.02)
    assert effects == list(wanted)


def test_a_saga_ships_or_refunds() -> None:
    for order, end, last in [
        (1, "shipped", ["ship 1"]),
        (13, "refunded", ["refund payment-13", "release 13"]),
    ]:
        effects.clear()
        handle = fulfil.publish(order)
        handle.signal("packed")
        assert handle.result(timeout=PATIENCE) == end
        assert effects == [f"reserve {order}", f"charge {order}", *last]


def test_a_cancel_undoes_a_saga() -> None:
    handle = fulfil.publish(2)
    await_effects("reserve 2", "charge 2")
    handle.cancel()
    await_effects("reserve 2", "charge 2", "refund payment-2", "release 2")


def test_the_first_decision_counts() -> None:
    handle = claim.publish("a taxi")
    handle.signal("rejected", "finance")
    handle.signal("approved", "sales")
    assert handle.result(timeout=PATIENCE) == "rejected by finance"
    late = claim.publish("a yacht", timedelta(milliseconds=50))
    assert late.result(timeout=PATIENCE) == "expired"


def test_a_double_click_pays_once() -> None:
    assert buy(3) == buy(3) == "payment-3"
    assert effects == ["charge 3"]


def test_a_session_remembers_over_restarts() -> None:
    for turn in range(12):
        question = Question(f"q{turn}", f"line {turn}")
        answer = f"I saw {2 * turn + 1} lines, the last being: line {turn}"
        assert ask("anna", question) == ask("anna", question) == answer


def test_a_graph_is_built_in_order() -> None:
    needs = {"app": ["lib", "ui"], "lib": ["base"], "ui": ["base"], "base": []}
    built = build_all.publish(needs).result(timeout=PATIENCE)
    assert built["app"] == "app(lib(base()), ui(base()))"


@pytest.mark.parametrize("allowed", [True, False])
def test_an_agent_asks_first(allowed: bool) -> None:
    handle = agent.publish("please tidy up")
    proposal = handle.status("proposal", timeout=PATIENCE)
    assert (proposal["command"], effects) == ("tidy up", [])
    handle.signal(proposal["signal"], "maybe")  # no bool, so it is set aside
    handle.signal(proposal["signal"], allowed)
    assert handle.result(timeout=PATIENCE).endswith("worked" if allowed else "allowed")
    assert effects == ["tidy up"] * allowed


def test_the_manual_has_this_code() -> None:
    here = Path(__file__).parent
    page = (here / "../../../docs/guide/recipes.md").read_text()
    for name in ["saga", "approval", "chat", "graph", "agent"]:
        _, code = (here / f"{name}.py").read_text().split("\n\n\n", 1)
        assert f"```python\n{code}```" in page
