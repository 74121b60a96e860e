"""Runs an agent of Pydantic AI as a workflow. It needs `pip install "mortarmq[pydantic-ai]"`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from datetime import timedelta
from typing import Annotated, Any

import pydantic
from pydantic_ai import (
    AgentRunResult,
    DeferredToolRequests,
    DeferredToolResults,
    RunContext,
    ToolApproved,
    ToolDenied,
    messages,
)
from pydantic_ai import durable_exec as durable
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.capabilities import AgentNode
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.tools import AgentDepsT

from . import JobCancelled, Reject, StepOptions, Suspended, current_async_job
from ._agents.runs import (
    caller_waiting,
    hash_of,
    is_in_step,
    job_agents,
    prefix_of,
    run_prefixes,
    short,
)
from ._agents.steps import Backend, pass_events_on
from ._agents.streams import LiveModel, wraps_only_plain_requests
from ._workflows.questions import YES_OR_NO

__all__ = ["MortarMQDurability"]


class _Verdict(pydantic.BaseModel):
    approved: pydantic.StrictBool
    reason: str | None = None
    override_args: dict[str, Any] | None = None

    def decision(self) -> bool | ToolApproved | ToolDenied:
        if self.approved:
            return ToolApproved(override_args=self.override_args)
        return ToolDenied(self.reason) if self.reason else False


# The discriminator makes `kind` required. Without it, any object would pass as a `ToolApproved`.
_Decision = Annotated[ToolApproved | ToolDenied, pydantic.Discriminator("kind")]
_Answer = Annotated[bool | _Verdict | _Decision, YES_OR_NO]


class MortarMQDurability(durable.BaseDurabilityCapability[AgentDepsT]):
    """An agent capability that runs model requests and tool calls as steps when inside a job.

    Add it to an agent's `capabilities`. A tool takes `StepOptions` from its metadata, as in
    `metadata={"mortarmq": {"at_most_once": True}}`. A tool with `durable=False` is part of the
    workflow instead: it runs in each replay, and may call steps and durable agents.

    A tool has one attempt by default, and `agent.run` raises its error. Hooks, event handlers and
    messages get its result in the type that the tool is annotated with. A rejected answer is taken
    back from the job's stream, which takes one more step for each accepted answer and for any other
    streamed text.

    Args:
        name: The prefix of the agent's step names. The default is the agent's name.
        stream: True streams each response into the job's stream, and False writes nothing there.
            By default it streams only where the plain agent would, and otherwise writes whole
            replies.
        require_end: A streamed reply fails and is retried unless its provider has ended it.
        metered: Lets a model request wait while the job's budget is used up.
        model_options: The `StepOptions` of model requests, such as `attempts` and `timeout`.
        approval_timeout: Denies a tool call that nobody has approved within this time.
        models: Further models that a run may choose, by name.
        event_stream_handler: Gets the run's events inside steps, and replaces `stream`.
    """

    engine_spec = durable.DurabilityEngineSpec(
        engine_name="MortarMQ",
        durable_unit_noun="step",
        durable_container_noun="job",
        codec=durable.JSON_CODEC,
        serialization_failure=lambda error: Reject(f"its value cannot be saved: {error}"),
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-in-durable-unit",
            "dynamic": "enter-never",
        },
        # The tools of a toolset that is passed to `run` would be called again in each replay.
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        tool_config_key="mortarmq",
        control_flow_error_types=(Suspended, JobCancelled),
    )

    def __init__(
        self,
        *,
        name: str | None = None,
        stream: bool | None = None,
        require_end: bool = True,
        metered: bool = True,
        model_options: StepOptions | None = None,
        approval_timeout: float | timedelta | str | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
    ) -> None:
        handler = event_stream_handler or (pass_events_on if stream or stream is None else None)
        super().__init__(name=name, models=models, event_stream_handler=handler)
        self._model_options: StepOptions = {"metered": metered, **(model_options or {})}
        self._saves_events = event_stream_handler is not None
        self._approval_timeout = approval_timeout
        self._stream = stream
        self._writes_text = handler is pass_events_on
        self._requires_end = require_end

    @property
    def has_wrap_run_event_stream(self) -> bool:
        """Whether Pydantic AI streams every model request on behalf of this capability."""
        if self._saves_events or self._stream is not None:
            return super().has_wrap_run_event_stream
        if current_async_job().id:
            return False
        # Outside a job, a model may support only streaming. So stream unless that would bypass
        # one of the model's wrappers.
        return not (self.agent and wraps_only_plain_requests(self.agent.model))

    @property
    def in_durable_context(self) -> bool:
        """Whether the caller runs in a job, but not inside a step.

        An agent that runs inside a step needs no steps of its own, because that step saves its
        result.
        """
        return bool(current_async_job().id) and not is_in_step()

    def get_durable_operation_backend(self) -> durable.DurableOperationBackend[StepOptions]:
        return Backend(
            self.name,
            self._model_options,
            self._saves_events,
            self._writes_text,
            self._requires_end,
        )

    def get_default_run_id(self) -> str | None:
        if not self.in_durable_context:
            return None
        job, agents = current_async_job(), job_agents()
        # The id includes a hash of the job's arguments. A workflow restart resets the counter, and
        # the new arguments may contain messages of earlier agent runs, with their run ids.
        id = agents.number(f"{job.workflow_id}-{hash_of(job.bytes)}-{self.name}")
        agents.default_run_ids.add(id)
        return id

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable.conversation_id_from_run_id(run_id) if self.in_durable_context else None

    async def wrap_run(
        self, ctx: RunContext[AgentDepsT], *, handler: Callable[[], Awaitable[AgentRunResult[Any]]]
    ) -> AgentRunResult[Any]:
        if not self.in_durable_context:
            return await handler()
        running, prefix = job_agents().running, prefix_of(self.name, ctx)
        if prefix in running:
            problem = f"two runs of agent {prefix!r} overlap, so a replay could swap their steps"
            raise Reject(f"{problem}: give each a run_id of its own, such as its item's id")
        running.add(prefix)
        token = run_prefixes.set((prefix, *run_prefixes.get()))
        try:
            result = await super().wrap_run(ctx, handler=handler)
            if answer := job_agents().drafts.pop(prefix, None):
                await answer.accept()
            return result
        finally:
            if rejected := job_agents().drafts.pop(prefix, None):
                rejected.take_back()
            job_agents().callers.pop(prefix, None)
            job_agents().streamed.discard(prefix)
            run_prefixes.reset(token)
            running.remove(prefix)

    async def before_node_run(
        self, ctx: RunContext[AgentDepsT], *, node: AgentNode[AgentDepsT]
    ) -> AgentNode[AgentDepsT]:
        if self.in_durable_context:
            job_agents().callers[prefix_of(self.name, ctx)] = asyncio.current_task()
        return await super().before_node_run(ctx, node=node)

    async def prepare_model_request(
        self, ctx: RunContext[AgentDepsT], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        request = await super().prepare_model_request(ctx, request_context)
        # A request that streams although this capability did not ask for streaming shows that the
        # agent's caller reads the event stream.
        if request.streaming and self.in_durable_context and not self.has_wrap_run_event_stream:
            job_agents().streamed.add(prefix_of(self.name, ctx))
        is_live = request.streaming and self._writes_text and self.in_durable_context
        if is_live and not isinstance(request.model, LiveModel):
            request.model = LiveModel(request.model)
        return request

    async def after_model_request(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        request_context: ModelRequestContext,
        response: messages.ModelResponse,
    ) -> messages.ModelResponse:
        if is_in_step():  # nested in another step, the request has no step that reports its cost
            await current_async_job().report_cost(response.usage.total_tokens)
        return response

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        if not (self.in_durable_context and requests.approvals):
            return None
        prefix, results = prefix_of(self.name, ctx), DeferredToolResults()

        async def ask(call: messages.ToolCallPart) -> None:
            name = job_agents().number(f"{prefix}.approve:{short(call.tool_call_id)}")
            subject = {"tool": call.tool_name, "input": call.args_as_dict()}
            answer = await current_async_job().ask(name, subject, _Answer, self._approval_timeout)
            if isinstance(answer, _Verdict):
                answer = answer.decision()
            late = ToolDenied("Nobody approved the tool call in time.")
            results.approvals[call.tool_call_id] = late if answer is None else answer

        with caller_waiting(prefix):
            await asyncio.gather(*map(ask, requests.approvals))
        return results

    async def durable_sleep(self, seconds: float) -> None:
        prefix = next(iter(run_prefixes.get()), self.name)
        name = job_agents().number(f"{prefix}.sleep")
        await current_async_job().wait(name, seconds)
