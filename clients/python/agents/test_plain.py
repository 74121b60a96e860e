"""Runs each agent without the adapter, with it, and with a replay after every step.

Its requests, result, usage, error and effects must be equal, or the adapter must warn.
"""

import asyncio
import json
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal

import pydantic_ai as ai
import pytest
from pydantic import BaseModel
from pydantic_ai import RunContext, Tool, capabilities
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel
from scripted import Reply, call

import mortarmq
from mortarmq._workflows.run import Replayed
from mortarmq._workflows.step import Step
from mortarmq.pydantic_ai import MortarMQDurability

pytestmark = pytest.mark.anyio

CASES = []


def case(*replies, warning=None, is_equal=True):
    def add(run):
        CASES.append(pytest.param(run, replies, warning, is_equal, id=run.__name__))

    return add


@dataclass
class World:
    model: object
    is_durable: bool
    effects: list = field(default_factory=list)

    def agent(self, *tools, model=None, name="bot", more=(), **options):
        more = [*more, MortarMQDurability()] if self.is_durable else more
        return ai.Agent(model or self.model, name=name, tools=tools, capabilities=more, **options)

    async def look(self, page: int) -> str:
        self.effects.append(page)
        return f"page {page}"

    async def mail(self) -> None:
        self.effects.append("mail")
        raise KeyError("address")


class City(BaseModel):
    name: str
    founded: date


ROME = {"name": "Rome", "founded": "1871-02-03"}
LOOK = Reply("Let me look. ", (("look", {"page": 1}),))


@case("Hello.")
async def instructions_and_settings(w):
    agent = w.agent(system_prompt="Be brief.", deps_type=str, model_settings={"max_tokens": 9})
    agent.instructions(lambda ctx: f"The user is {ctx.deps}.")
    return await agent.run("go", deps="new")


@case(Reply(calls=(("look", {"page": 1}), ("look", {"page": 2}))), "Done.")
async def parallel_tools(w):
    return await w.agent(w.look).run("go")


@case(call("look", page="one"), call("missing"), LOOK, "Done.")
async def bad_tool_calls(w):
    return await w.agent(w.look).run("go")


@case(call("picky"))
async def tool_retries_run_out(w):
    def picky(ctx: RunContext) -> None:
        raise ai.ModelRetry(f"retry {ctx.retry}")

    return await w.agent(picky, retries=2).run("go")


@case(call("find"), "Done.")
async def typed_tool_result(w):
    return await w.agent(Tool(lambda: (City(**ROME), Decimal("1.10")), name="find")).run("go")


@case(call("read"), "Done.", warning="changes what the model gets", is_equal=False)
async def bytes_from_a_tool(w):
    return await w.agent(Tool(lambda: b"abc", name="read")).run("go")


@case(call("shoot"), "Done.")
async def images(w):
    image = ai.BinaryContent(b"\x89PNG\xff", media_type="image/png")
    shoot = Tool(lambda: ai.ToolReturn("taken", content=["See:", image]), name="shoot")
    return await w.agent(shoot).run(["go", image])


@case(call("final_result", name="Rome"), call("final_result", **ROME))
async def tool_output(w):
    return await w.agent(output_type=City).run("go")


@case("{}", json.dumps(ROME))
async def prompted_output(w):
    return await w.agent(output_type=ai.PromptedOutput(City)).run("go")


@case("one two")
async def output_function(w):
    def split(text: str) -> list[str]:
        return text.split()

    return await w.agent(output_type=ai.TextOutput(split)).run("go")


@case("{}")
async def output_never_fits(w):
    return await w.agent(output_type=ai.PromptedOutput(City)).run("go")


@case(LOOK, "One.", "Two.")
async def history(w):
    agent = w.agent(w.look)
    return await agent.run("more", message_history=(await agent.run("go")).all_messages())


@case(call("web_look", page=1), "Done.")
async def toolset(w):
    return await w.agent(toolsets=[ai.FunctionToolset([w.look], id="a").prefixed("web")]).run("go")


@case(LOOK, "Done.")
async def prepared_tool(w):
    async def only_first(ctx, tool):
        return tool if ctx.run_step < 2 else None

    return await w.agent(Tool(w.look, prepare=only_first)).run("go")


@case(LOOK, "Done.")
async def nodes(w):
    async with w.agent(w.look).iter("go") as run:
        return [type(node) async for node in run]


@case(call("look", page=1), "A reply in many tokens.")
async def streamed_text(w):
    async with w.agent(w.look).run_stream("go") as run:
        return "".join([text async for text in run.stream_text(delta=True)]), run.usage


@case(call("final_result", **ROME))
async def streamed_output(w):
    async with w.agent(output_type=City, model=FallbackModel(w.model)).run_stream("go") as run:
        return [city async for city in run.stream_output()][-1], run.usage


@case(LOOK, "Done.")
async def streamed_events(w):
    async with w.agent(w.look).run_stream_events("go") as events:
        return [type(e) async for e in events if not isinstance(e, ai.PartDeltaEvent)]


class Redacting(WrapperModel):
    async def request(self, *args):
        response = await super().request(*args)
        response.parts = [ai.TextPart(response.text.replace("4111", "****"))]
        return response


@case("Card 4111")
async def wrapped_model(w):
    return await w.agent(model=Redacting(w.model)).run("go")


@case("Done.")
async def wrapper_of_a_capability(w):
    class Counting(WrapperModel):
        def request_stream(self, *args, **kwargs):
            w.effects.append("request")
            return super().request_stream(*args, **kwargs)

    class Wrapping(capabilities.AbstractCapability):
        def get_wrapper_model(self, model):
            return Counting(model)

    async with w.agent(more=[Wrapping()]).run_stream("go") as run:
        return await run.get_output()


async def delegate(w, durable=True, **options):
    helper = w.agent(name="helper")

    async def consult(ctx: RunContext) -> str:
        return (await helper.run("help", usage=ctx.usage, run_id=ctx.tool_call_id)).output

    tool = Tool(consult) if durable else Tool(consult, durable=False)
    return await w.agent(tool).run("go", **options)


TWICE = Reply(calls=(("consult", {}), ("consult", {})))


@case(call("consult"), "Done.", warning="tokens are not charged")
async def delegation_to_a_plain_agent(w):
    async def consult(ctx: RunContext) -> str:
        return (await ai.Agent(w.model).run("help", usage=ctx.usage)).output

    return await w.agent(consult).run("go")


@case(TWICE, "Done.")
async def delegation(w):
    return await delegate(w)


@case(TWICE, "Done.")
async def delegation_in_the_workflow(w):
    return await delegate(w, durable=False)


@case(*[call("consult"), "Advice."] * 3)
async def delegation_with_a_limit(w):
    return await delegate(w, usage_limits=ai.UsageLimits(request_limit=4))


async def shop(w, **options):
    async def add(ctx: RunContext[list], item: str) -> list:
        ctx.deps.append(item)
        return list(ctx.deps)

    w.model.client.max_retries = 2
    return await w.agent(Tool(add, **options), deps_type=list).run("go", deps=[])


CART = (call("add", item="lamp"), 429, call("add", item="bulb"), "Done.")


@case(*CART, warning="ctx.deps has changed", is_equal=False)
async def changed_deps(w):
    return await shop(w)


@case(*CART)
async def changed_deps_in_the_workflow(w):
    return await shop(w, durable=False)


@case(*CART, warning="the variable 'cart' has changed", is_equal=False)
async def changed_closure(w):
    cart = []

    def add(item: str) -> list:
        cart.append(item)
        return list(cart)

    w.model.client.max_retries = 2
    return await w.agent(add).run("go")


BASKET = {}


@case(*CART, warning="the variable 'BASKET' has changed", is_equal=False)
async def changed_global(w):
    async def add(item: str) -> list:
        BASKET[item] = 1
        return list(BASKET)

    BASKET.clear()
    w.model.client.max_retries = 2
    return await w.agent(add).run("go")


@case(call("mail"))
async def tool_error(w):
    return await w.agent(w.mail).run("go")


@case(call("mail"), "Sorry.")
async def caught_tool_error(w):
    try:
        await w.agent(w.mail).run("go")
    except KeyError as error:
        return await w.agent().run(f"explain {error}")


@case(400, "Sorry.")
async def caught_400(w):
    try:
        await w.agent().run("go")
    except ai.ModelHTTPError as error:
        return await w.agent().run(f"explain {error.status_code} {error.body}")


@case(503, "Done.")
async def quick_retry_of_503(w):
    w.model.client.max_retries = 1
    return await w.agent().run("go")


@case(503, "Done.")
async def fallback(w):
    spare = type(w.model)("spare", provider=w.model.provider, settings=w.model.settings)
    more = [MortarMQDurability(models={"spare": spare})] if w.is_durable else []
    agent = ai.Agent(w.model, name="bot", capabilities=[capabilities.ModelFallback(spare), *more])
    return await agent.run("go")


@case(400, warning="without attempts")
async def all_fallbacks_fail(w):
    return await w.agent(model=FallbackModel(w.model, w.model)).run("go")


@case("Done.")
async def concurrent_agents(w):
    runs = await asyncio.gather(*(w.agent(name=name).run("go") for name in "ab"))
    return [run.output for run in runs]


async def outcome(run, world):
    try:
        result = await run(world)
    except (KeyError, ai.AgentRunError, ai.FallbackExceptionGroup, mortarmq.StepFailed) as error:
        return type(error), str(error)
    return (result.output, result.usage) if isinstance(result, ai.AgentRunResult) else result


async def outcome_in_job(run, world):
    app, outcomes = mortarmq.App(edition="0.9", without=["replay_in_tests"]), []

    @app.task(attempts=3)
    async def chat() -> None:
        outcomes.append(await outcome(run, world))

    with app.testing() as recorder:
        chat.publish()
        await recorder.adrain(raise_errors=False)
    if recorder.jobs[0].state != "done":
        raise recorder.jobs[0].error
    return outcomes


@pytest.mark.parametrize(("run", "replies", "warning", "is_equal"), CASES)
async def test_agent(run, replies, warning, is_equal, model, scripted, monkeypatch, caplog):
    scripted.play(*replies)
    plain, save = World(model, is_durable=False), Step.save
    expected, requests = await outcome(run, plain), scripted.requests
    assert requests

    async def save_and_replay(step, value):
        await save(step, value)
        raise step._run.stop(Replayed())  # noqa: SLF001

    for saving in save, save_and_replay:
        monkeypatch.setattr(Step, "save", saving)
        scripted.play(*replies)
        durable = World(model, is_durable=True)
        outcomes = await outcome_in_job(run, durable)
        assert outcomes and outcomes == [expected] * len(outcomes)
        assert scripted.requests == requests or not is_equal
        assert sorted(durable.effects) == sorted(plain.effects)
    assert (scripted.requests == requests) == is_equal
    assert warning in caplog.text if warning else not caplog.text


async def test_a_wrapper_applies_outside_a_job(model, scripted):
    scripted.play("Card 4111")
    agent = World(model, is_durable=True).agent(model=Redacting(model))
    assert (await agent.run("go")).output == "Card ****"
