"""Each recipe under every single fault, and with MORTARMQ_LONG_TESTS under every pair."""

import os
from collections.abc import Callable
from types import ModuleType

import agent
import approval
import chat
import checkout
import graph
import pytest
import saga
import services
from mortarmq.testing import Simulation
from services import app, effects

Scenario = Callable[[Simulation, pytest.MonkeyPatch], None]

# An undo that fails permanently needs a person, so only these may stay down.
MAY_STAY_DOWN = ("reserve", "charge", "ship", "run_tool")
OTHERS = ("release", "refund", "stop_shipment", "notify", "ask_model")


def connect(sim: Simulation, patch: pytest.MonkeyPatch, *recipes: ModuleType) -> None:
    effects.clear()
    services.closed.clear()
    for recipe in recipes:
        for name in vars(recipe).keys() & {*MAY_STAY_DOWN, *OTHERS}:
            stays = name in MAY_STAY_DOWN
            service = sim.service(getattr(services, name), may_stay_down=stays)
            patch.setattr(recipe, name, service)


def check_order() -> None:
    is_shipped = "ship 17" in effects
    is_paid = "charge 17" in effects and "refund 17" not in effects
    assert is_paid or not is_shipped, "shipped and refunded"
    assert is_shipped or not is_paid, "charged and not refunded"
    if "reserve 17" in effects:
        assert ("release 17" in effects) != is_shipped, "stock left reserved"


def a_saga_ships_or_undoes_everything(
    sim: Simulation, patch: pytest.MonkeyPatch
) -> None:
    connect(sim, patch, saga)
    order = saga.fulfil.publish(17)
    sim.eventually("packed", lambda: order.signal("packed"))
    sim.maybe("cancel", order.cancel)
    sim.run()
    check_order()


def a_checkout_loses_no_money(sim: Simulation, patch: pytest.MonkeyPatch) -> None:
    connect(sim, patch, checkout, saga)
    order = checkout.checkout.options(unique="order-17", attempts=3).publish(17)
    sim.eventually("packed", lambda: order.signal("packed"))
    sim.maybe("cancel", order.cancel)
    sim.run()
    if order.info().state == "dead":
        assert effects[-1].startswith("order 17 is stuck")
    else:
        check_order()


def an_agent_runs_a_command_at_most_once(
    sim: Simulation, patch: pytest.MonkeyPatch
) -> None:
    connect(sim, patch, agent)
    run = agent.agent.publish("please deploy")
    sim.eventually("allow", lambda: run.signal("allow-0", True))
    sim.run()
    assert effects in ([], ["deploy"]), "a command has run twice"
    if not run.result().startswith("check whether"):
        assert run.result().endswith("it worked" if effects else "not allowed")


def a_claim_is_decided_or_escalated(sim: Simulation, patch: pytest.MonkeyPatch) -> None:
    connect(sim, patch, approval)
    claim = approval.claim.publish("a taxi")
    sim.eventually("approve", lambda: claim.signal("approved", "anna"))
    sim.maybe("reject", lambda: claim.signal("rejected", "ben"))
    sim.run()
    assert claim.result() in ("approved by anna", "rejected by ben", "expired")
    assert ("nobody has decided on a taxi" in effects) == (claim.result() == "expired")


def a_chat_answers_each_question_once(
    sim: Simulation, patch: pytest.MonkeyPatch, count: int = 2
) -> None:
    connect(sim, patch, chat)
    questions = [chat.Question(f"q{n}", f"text {n}") for n in range(count)]
    for question in questions[:-1]:
        chat.ask("anna", question)
    sim.eventually("ask", lambda: chat.ask("anna", questions[-1]))
    sim.run(may_wait=True)
    [session] = sim.jobs
    assert session.status == {
        f"q{n}": f"I saw {2 * n + 1} lines, the last being: text {n}"
        for n in range(count)
    }


def a_graph_is_built_in_any_order(sim: Simulation, _: pytest.MonkeyPatch) -> None:
    build = graph.build_all.publish({"app": ["a", "b"], "a": [], "b": []})
    sim.run()
    assert build.result() == {"a": "a()", "b": "b()", "app": "app(a(), b())"}
    assert len(sim.jobs) == 4


@pytest.mark.parametrize(
    "scenario",
    [
        a_saga_ships_or_undoes_everything,
        a_checkout_loses_no_money,
        an_agent_runs_a_command_at_most_once,
        a_claim_is_decided_or_escalated,
        a_chat_answers_each_question_once,
        a_graph_is_built_in_any_order,
    ],
)
def test_recipe(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    faults = 2 if os.environ.get("MORTARMQ_LONG_TESTS") else 1
    print(app.simulate(lambda sim: scenario(sim, monkeypatch), faults=faults))


def test_a_chat_survives_its_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    app.simulate(lambda sim: a_chat_answers_each_question_once(sim, monkeypatch, 6))
