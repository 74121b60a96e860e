"""Runs each agent without the adapter, with it, and with a replay after every step.

Its requests, result, usage, error and effects must be equal. So must its messages, the requests of
a second and a third turn, and what its hooks get, unless the case says otherwise.
"""

import asyncio
import json
from copy import deepcopy
from dataclasses import dataclass, field, fields, is_dataclass
from datetime import date
from decimal import Decimal

import pydantic_ai as ai
import pytest
from ag_ui.core import RunAgentInput, StateSnapshotEvent, UserMessage
from pydantic import BaseModel, Field, SecretStr, field_validator
from pydantic_ai import RunContext, Tool, capabilities
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.ui.ag_ui import AGUIAdapter
from scripted import Reply, call

import mortarmq
from mortarmq._workflows.run import Replayed
from mortarmq._workflows.step import Step
from mortarmq._workflows.workflow import Workflow
from mortarmq.pydantic_ai import MortarMQDurability

pytestmark = pytest.mark.anyio

CASES = []


def case(*replies, warning=None, are_hooks_equal=True):
    def add(run):
        CASES.append(pytest.param(run, replies, warning, are_hooks_equal, id=run.__name__))

    return add


#: These differ between any two runs. A timestamp in `provider_details` is saved as text.
VARYING = {"run_id", "conversation_id", "timestamp", "duration"}


def shape(value):
    """Return a copy that is equal only to values of the same types."""
    if isinstance(value, ai.BinaryContent):
        return value.data, value.media_type
    if isinstance(value, ai.RequestUsage):  # a default of 0 comes back as 0.0
        return deepcopy(value)
    if is_dataclass(value) and type(value).__module__.startswith("pydantic_ai"):
        names = [each.name for each in fields(value) if each.name not in VARYING and each.compare]
        return type(value), {name: shape(getattr(value, name)) for name in names}
    if isinstance(value, BaseModel | dict):
        return type(value), {k: shape(v) for k, v in dict(value).items() if k not in VARYING}
    if isinstance(value, list | tuple):
        return type(value), [shape(each) for each in value]
    if isinstance(value, set):
        return set, sorted(value)
    if isinstance(value, BaseException):
        return type(value)
    return type(value), value


@dataclass
class World:
    model: object
    is_durable: bool
    has_hooks: bool = True
    effects: list = field(default_factory=list)
    #: What the hooks have got in the latest run of the handler.
    seen: list = field(default_factory=list)
    last_agent: ai.Agent | None = None

    def agent(self, *tools, model=None, name="bot", more=(), **options):
        more = [*more, self.hooks()] if self.has_hooks and name == "bot" else [*more]
        if self.is_durable:
            more.append(MortarMQDurability())
        agent = ai.Agent(model or self.model, name=name, tools=tools, capabilities=more, **options)
        self.last_agent = agent
        return agent

    def hooks(self):
        def noting(key):
            async def hook(ctx, **given):
                self.seen.append((key, shape(given[key])))
                if key == "error":
                    raise given[key]
                return given[key]

            return hook

        return capabilities.Hooks(
            after_model_request=noting("response"),
            before_tool_execute=noting("args"),
            after_tool_execute=noting("result"),
            tool_execute_error=noting("error"),
        )

    async def note_events(self, ctx, events):
        """A saved reply gives its text in one piece."""
        text = ""
        async for event in events:
            if isinstance(event, ai.PartStartEvent):
                text += getattr(event.part, "content", "")
            elif isinstance(event, ai.PartDeltaEvent):
                text += getattr(event.delta, "content_delta", "")
            else:
                self.seen.append(shape(event))
        self.seen.append(shape(text))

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
    def find() -> tuple[City, Decimal]:
        return City(**ROME), Decimal("1.10")

    return await w.agent(find).run("go")


class Customer(BaseModel):
    card: str
    # The order of a set of strings would depend on the process's hash seed.
    regions: set[int] = {1, 2, 3}


def find_customer() -> Customer:
    return Customer(card="4111")


def redact(result):
    return result.model_copy(update={"card": "****"}) if isinstance(result, Customer) else result


FIND = (call("find_customer"), "Done.")


@case(*FIND)
async def redacting_hook(w):
    hooks = capabilities.Hooks(after_tool_execute=lambda ctx, *, result, **_: redact(result))
    return await w.agent(find_customer, more=[hooks]).run("go")


@case(*FIND)
async def redacting_toolset(w):
    class Redactor(ai.WrapperToolset):
        async def call_tool(self, *args):
            return redact(await super().call_tool(*args))

    toolset = Redactor(ai.FunctionToolset([find_customer], id="a"))
    return await w.agent(toolsets=[toolset]).run("go")


@case(*FIND)
async def event_handler(w):
    return await w.agent(find_customer).run("go", event_stream_handler=w.note_events)


@case(call("find"), "Done.")
async def typed_tool_return(w):
    def find() -> ai.ToolReturn[list[City]]:
        return ai.ToolReturn([City(**ROME)], metadata={"source": "atlas"})

    return await w.agent(find).run("go")


@case(call("find"), "Done.")
async def plain_data_under_a_loose_annotation(w):
    def find() -> City:
        return ROME

    return await w.agent(find).run("go")


@case(call("find"), "Done.", are_hooks_equal=False)
async def tool_without_an_annotation(w):
    return await w.agent(Tool(lambda: City(**ROME), name="find")).run("go")


class Price(BaseModel):
    cents: int

    @field_validator("cents")
    @classmethod
    def from_euros(cls, value):
        return value * 100


@case(call("find"), "Done.", are_hooks_equal=False)
async def validator_that_changes_a_value(w):
    def find() -> Price:
        return Price(cents=5)

    return await w.agent(find).run("go")


class Account(BaseModel):
    password: SecretStr
    card: str = Field("", exclude=True)


@case(call("find"), "Done.", are_hooks_equal=False)
async def hidden_fields(w):
    def find() -> Account:
        return Account(password="1234", card="4111")

    return await w.agent(find).run("go")


async def page_events(w, tool):
    message = UserMessage(id="1", content="go")
    empty = {"state": {}, "tools": [], "context": [], "forwarded_props": {}}
    request = RunAgentInput(thread_id="t", run_id="r", messages=[message], **empty)
    events = [event async for event in AGUIAdapter(w.agent(tool), request).run_stream()]
    assert "RUN_ERROR" not in [event.type for event in events]
    return [(e.type, getattr(e, "snapshot", None)) for e in events if "delta" not in dict(e)]


@case(call("find"), "Done.")
async def state_event_of_ag_ui(w):
    def find() -> StateSnapshotEvent:
        return StateSnapshotEvent(snapshot={"cart": 1}, timestamp=1)

    return await page_events(w, find)


@case(call("find"), "Done.")
async def state_event_in_metadata(w):
    def find() -> ai.ToolReturn:
        return ai.ToolReturn("found", metadata=[StateSnapshotEvent(snapshot={"cart": 1})])

    w.has_hooks = False
    return await page_events(w, find)


@case("A summary.", LOOK, "A summary.", "Done.")
async def summary_of_the_history(w):
    more = [MortarMQDurability(stream=False)] if w.is_durable else []
    summarizer = ai.Agent(w.model, name="summary", capabilities=more)

    async def summarize(messages):
        await summarizer.run(f"sum up {len(messages)} messages")
        return messages

    return await w.agent(w.look, more=[capabilities.ProcessHistory(summarize)]).run("go")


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


async def changed_deps(w):
    return await shop(w)


@case(*CART)
async def changed_deps_in_the_workflow(w):
    return await shop(w, durable=False)


async def changed_closure(w):
    cart = []

    def add(item: str) -> list:
        cart.append(item)
        return list(cart)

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
    w.last_agent = agent
    return await agent.run("go")


@case(400, are_hooks_equal=False)
async def all_fallbacks_fail(w):
    return await w.agent(model=FallbackModel(w.model, w.model)).run("go")


@case("Done.")
async def concurrent_agents(w):
    runs = await asyncio.gather(*(w.agent(name=name).run("go") for name in "ab"))
    return [run.output for run in runs]


async def outcome(run, world):
    """Return what the caller and the hooks see, and the messages for a next turn as JSON."""
    world.seen, history = [], None
    try:
        result = await run(world)
    except (KeyError, ai.AgentRunError, ai.FallbackExceptionGroup, mortarmq.StepFailed) as error:
        result = type(error), str(error)
    if isinstance(result, ai.AgentRunResult):
        history, messages = result.all_messages_json(), result.all_messages()
        result = result.output, result.usage
        world.seen.append(shape(messages))
    of_tools = [each for each in world.seen if each[0] in ("args", "result")]
    in_order = [each for each in world.seen if each not in of_tools]
    # Parallel tools may end in any order.
    return (result, in_order + sorted(of_tools, key=str)), history


async def outcome_in_job(run, world):
    app, outcomes = mortarmq.App(), []

    @app.task(attempts=3)
    async def chat() -> None:
        outcomes.append(await outcome(run, world))

    with app.testing() as recorder:
        chat.publish()
        await recorder.adrain(raise_errors=False)
    if recorder.jobs[0].state != "done":
        raise recorder.jobs[0].error
    assert all(each[0] == outcomes[0][0] for each in outcomes)
    return outcomes[-1]


async def converse(run, world, scripted, replies):
    """Each turn is a job of its own. Return the results, the hooks' views, and the requests."""
    scripted.play(*replies)
    take_turn = outcome_in_job if world.is_durable else outcome
    turn, history = await take_turn(run, world)
    turns = [turn]
    for question in "and then?", "thanks":
        if not history:
            break

        def ask(w, question=question, history=history):
            messages = ai.ModelMessagesTypeAdapter.validate_json(history)
            return w.last_agent.run(question, message_history=messages)

        turn, history = await take_turn(ask, world)
        turns.append(turn)
    results, seen = zip(*turns, strict=True)
    return results, seen, scripted.requests


@pytest.mark.parametrize(("run", "replies", "warning", "are_hooks_equal"), CASES)
async def test_agent(run, replies, warning, are_hooks_equal, model, scripted, monkeypatch, caplog):
    plain, save = World(model, is_durable=False), Step.save
    expected, expected_seen, expected_requests = await converse(run, plain, scripted, replies)
    assert expected_requests

    # The first round runs on after each step, as a worker does.
    monkeypatch.setattr(Workflow, "_replay_if_due", lambda self, _: setattr(self, "_unreplayed", 0))

    async def save_and_replay(step, value):
        await save(step, value)
        raise step._run.stop(Replayed())  # noqa: SLF001

    for saving in save, save_and_replay:
        monkeypatch.setattr(Step, "save", saving)
        durable = World(model, is_durable=True)
        results, seen, requests = await converse(run, durable, scripted, replies)
        assert results == expected
        if are_hooks_equal and not warning:
            assert seen == expected_seen
        assert requests == expected_requests
        assert sorted(durable.effects) == sorted(plain.effects)
    assert warning in caplog.text if warning else not caplog.text
    if warning:
        return

    monkeypatch.setattr(Step, "save", save)
    untouched = World(model, is_durable=True, has_hooks=False)
    results, _, requests = await converse(run, untouched, scripted, replies)
    assert not caplog.text
    assert (results, requests) == (expected, expected_requests)


@pytest.mark.parametrize(("run", "state"), [(changed_deps, "ctx.deps"), (changed_closure, "cart")])
async def test_a_tool_that_changes_state_holds_a_replay(run, state, model, scripted):
    app = mortarmq.App()

    @app.task
    async def shopping() -> None:
        await run(World(model, is_durable=True))

    scripted.play(*CART)
    with app.testing() as test, pytest.raises(Exception, match=f"handler's '{state}'"):
        shopping.publish()
        await test.adrain()


async def test_a_result_that_json_changes_fails_the_job(model, scripted):
    app = mortarmq.App()

    @app.task
    async def reading() -> None:
        await bytes_from_a_tool(World(model, is_durable=True))

    scripted.play(call("read"), "Done.")
    with app.testing() as test, pytest.raises(Exception, match="changes what the model gets"):
        reading.publish()
        await test.adrain()
    assert len(scripted.requests) == 1


async def test_the_order_of_a_set_causes_no_warning(model, scripted, caplog):
    def find_customer() -> Customer:
        # These two collide in a set, so they swap places each time that it is rebuilt.
        return Customer(card="4111", regions=[7, 15])

    scripted.play(*FIND)
    await outcome_in_job(lambda w: w.agent(find_customer).run("go"), World(model, is_durable=True))
    assert "4111" in str(scripted.requests[1])
    assert not caplog.text


async def test_a_wrapper_applies_outside_a_job(model, scripted):
    scripted.play("Card 4111")
    agent = World(model, is_durable=True).agent(model=Redacting(model))
    assert (await agent.run("go")).output == "Card ****"
