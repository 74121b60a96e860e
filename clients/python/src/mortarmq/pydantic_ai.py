"""Runs an agent of Pydantic AI as a workflow. It needs `pip install "mortarmq[pydantic-ai]"`.

It uses only the public API of both libraries, so it can serve as a model for other adapters.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import AsyncIterable, Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Generic, TypeVar, cast
from weakref import WeakKeyDictionary

from pydantic_ai import (
    AgentRunResult,
    DeferredToolRequests,
    DeferredToolResults,
    RunContext,
    ToolDenied,
    exceptions,
    messages,
)
from pydantic_ai import durable_exec as durable
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.tools import AgentDepsT
from pydantic_ai.toolsets import ToolsetTool

from . import (
    JobCancelled,
    Reject,
    RetryLater,
    StepFailed,
    StepOptions,
    Suspended,
    current_async_job,
)

__all__ = ["MortarMQDurability"]

P = TypeVar("P")
R = TypeVar("R")

_ID_CHARS_MAX = 64
_RETRY_AFTER_SECONDS_MAX = 3600

#: What the names of the current agent run's steps begin with.
_prefix: ContextVar[str] = ContextVar("mortarmq_agent")
_is_in_model_step = ContextVar("mortarmq_model_step", default=False)


@dataclass
class _Agents:
    """What the agents in one run of a handler share."""

    counts: Counter[str] = field(default_factory=Counter)
    running: set[str] = field(default_factory=set)
    default_run_ids: set[str] = field(default_factory=set)

    def number(self, name: str) -> str:
        self.counts[name] += 1
        return f"{name}#{self.counts[name]}"


_agents_by_job: WeakKeyDictionary[object, _Agents] = WeakKeyDictionary()


def _agents() -> _Agents:
    return _agents_by_job.setdefault(current_async_job(), _Agents())


def _is_in_step() -> bool:
    try:
        return bool(current_async_job().step_key)
    except RuntimeError:
        return False


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def _short(id: str) -> str:
    """A provider may put anything into an id, but the name of a step is limited."""
    fits = id.isascii() and id.isprintable() and len(id) <= _ID_CHARS_MAX
    return id if fits else _digest(id.encode(errors="replace"))


class MortarMQDurability(durable.BaseDurabilityCapability[AgentDepsT]):
    """Add it to an agent's `capabilities`. Inside a job, its requests and tool calls are steps.

    A tool takes `StepOptions` from its metadata, as in
    `metadata={"mortarmq": {"at_most_once": True}}`.

    Args:
        name: Begins the names of its steps. The default is the agent's name.
        stream: Streams each response, and writes its text to the job's stream.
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
        stream: bool = True,
        metered: bool = True,
        model_options: StepOptions | None = None,
        approval_timeout: float | timedelta | str | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
    ) -> None:
        handler = event_stream_handler or (_write_text if stream else None)
        super().__init__(name=name, models=models, event_stream_handler=handler)
        self._model_options: StepOptions = {"metered": metered, **(model_options or {})}
        self._saves_events = event_stream_handler is not None
        self._approval_timeout = approval_timeout

    @property
    def in_durable_context(self) -> bool:
        """An agent that runs inside a step, such as a tool, is saved with that step."""
        return bool(current_async_job().id) and not _is_in_step()

    def get_durable_operation_backend(self) -> durable.DurableOperationBackend[StepOptions]:
        return _Backend(self.name, self._model_options, self._saves_events)

    def get_default_run_id(self) -> str | None:
        if not self.in_durable_context:
            return None
        job, agents = current_async_job(), _agents()
        # After a restart the count begins anew, and the arguments may hold earlier runs' messages.
        id = agents.number(f"{job.workflow_id}-{_digest(job.bytes)}-{self.name}")
        agents.default_run_ids.add(id)
        return id

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable.conversation_id_from_run_id(run_id) if self.in_durable_context else None

    async def wrap_run(
        self, ctx: RunContext[AgentDepsT], *, handler: Callable[[], Awaitable[AgentRunResult[Any]]]
    ) -> AgentRunResult[Any]:
        if not self.in_durable_context:
            return await handler()
        running, prefix = _agents().running, _prefix_of(self.name, ctx)
        if prefix in running:
            problem = f"two runs of agent {prefix!r} overlap, so a replay could swap their steps"
            raise Reject(f"{problem}: give each a run_id of its own, such as its item's id")
        running.add(prefix)
        token = _prefix.set(prefix)
        try:
            return await super().wrap_run(ctx, handler=handler)
        finally:
            _prefix.reset(token)
            running.remove(prefix)

    async def after_model_request(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        request_context: ModelRequestContext,
        response: messages.ModelResponse,
    ) -> messages.ModelResponse:
        if _is_in_step():  # the request has had no step of its own to report it
            await current_async_job().report_cost(response.usage.total_tokens)
        return response

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        if not (self.in_durable_context and requests.approvals):
            return None
        prefix, results = _prefix_of(self.name, ctx), DeferredToolResults()

        async def ask(call: messages.ToolCallPart) -> None:
            name = _agents().number(f"{prefix}.approve:{_short(call.tool_call_id)}")
            subject = {"tool": call.tool_name, "input": call.args_as_dict()}
            answer = await current_async_job().ask(name, subject, bool, self._approval_timeout)
            late = ToolDenied("Nobody approved the tool call in time.")
            results.approvals[call.tool_call_id] = late if answer is None else answer

        await asyncio.gather(*map(ask, requests.approvals))
        return results

    async def durable_sleep(self, seconds: float) -> None:
        name = _agents().number(f"{_prefix.get(self.name)}.sleep")
        await current_async_job().wait(name, seconds)


def _prefix_of(agent: str, ctx: RunContext[Any] | None) -> str:
    if ctx is None or ctx.run_id is None or ctx.run_id in _agents().default_run_ids:
        return agent
    return f"{agent}[{_short(ctx.run_id)}]"


async def _write_text(_: object, events: AsyncIterable[messages.AgentStreamEvent]) -> None:
    async for event in events:
        match event:
            case (
                messages.PartStartEvent(part=messages.TextPart(content=text))
                | messages.PartDeltaEvent(delta=messages.TextPartDelta(content_delta=text))
            ) if text and _is_in_model_step.get():
                await current_async_job().write(text)


@dataclass
class _Backend(durable.DurableOperationBackend[StepOptions]):
    """Makes steps of one agent's operations."""

    agent: str
    model_options: StepOptions
    saves_events: bool

    def bind(self, operation: durable.DurableOperation[P, Any, R]) -> _Step[P, R]:
        return _Step(self, operation)

    def config_for_tool(
        self, operation: durable.DurableOperation[P, Any, R], *, tool: object, tool_name: str
    ) -> StepOptions:
        is_call = isinstance(operation.operation_id, durable.ToolsetCallToolId)
        metadata = tool.tool_def.metadata if is_call and isinstance(tool, ToolsetTool) else None
        options = (metadata or {}).get("mortarmq", {})
        if not isinstance(options, dict):
            problem = f'the metadata "mortarmq" has step options, not {options!r}'
            raise exceptions.UserError(f"tool {tool_name}: {problem}")
        return cast(StepOptions, options)

    def registrations(self) -> Sequence[Callable[..., object]]:
        return ()

    def execution_attempt(self) -> int:
        return current_async_job().attempt


class _Step(Generic[P, R]):
    """Runs one kind of operation, such as a model request, as a step."""

    def __init__(self, backend: _Backend, operation: durable.DurableOperation[P, Any, R]) -> None:
        self._backend = backend
        self.operation = operation
        paid = (durable.ModelRequestId, durable.ModelCompactMessagesId)
        self._asks_model = isinstance(operation.operation_id, paid)

    async def __call__(self, params: P, *, config: object = None) -> R:
        operation = self.operation
        if operation.config_role == "event" and not self._backend.saves_events:
            return cast(R, None)  # the text is written by the model's own step

        # It has no arguments for a replay to compare, so a new prompt holds no sleeping job.
        async def run() -> Any:
            return operation.result_codec.dump(await self._execute(params))

        given = self._backend.model_options if self._asks_model else cast(StepOptions, config or {})
        options: StepOptions = {**given, "numbered": True}
        try:
            saved = await current_async_job().options(**options).step(self._name(params), run)
        except StepFailed as failure:
            if isinstance(id := operation.operation_id, durable.ModelRequestId):
                # This is the class for which Pydantic AI falls back to another model.
                raise exceptions.ModelAPIError(id.model_name, failure.message) from failure
            raise
        return operation.result_codec.load(saved)

    def _name(self, params: P) -> str:
        """Sleeping jobs depend on these names. They leave out the model, which may change."""
        ctx = getattr(params, "ctx", None) or getattr(params, "run_context", None)
        match id := self.operation.operation_id:
            case durable.ModelRequestId():
                what = "model"
            case durable.ModelCompactMessagesId():
                what = "compact"
            case durable.ModelCountTokensId():
                what = "count_tokens"
            case durable.ModelCancelSuspendedResponseId():
                what = "cancel_response"
            case durable.ToolsetCallToolId():
                what = cast(durable.ToolsetCallToolParams, params).name
            case _:
                what = durable.JournalOperationNamer("").operation_name(id).lstrip("_")
        call = f":{_short(ctx.tool_call_id)}" if ctx and ctx.tool_call_id else ""
        return f"{_prefix_of(self._backend.agent, ctx)}.{what}{call}"

    async def _execute(self, params: P) -> R:
        token = _is_in_model_step.set(self._asks_model)
        try:
            with durable.durable_unit_scope():
                result = await self.operation.handler(params)
        except Exception as error:
            text = f"{type(error).__name__}: {error}"
            is_rejected = isinstance(error, exceptions.ModelRequestRejectedError)
            if is_rejected or durable.is_non_retryable(error):
                raise Reject(text) from error
            if delay := durable.model_error_retry_after(error, maximum=_RETRY_AFTER_SECONDS_MAX):
                raise RetryLater(delay, text) from error
            raise
        finally:
            _is_in_model_step.reset(token)
        if self._asks_model:
            response = cast(messages.ModelResponse, getattr(result, "response", result))
            await current_async_job().report_cost(response.usage.total_tokens)
        return result
