"""Runs the operations of an agent, such as requests and tool calls, as steps."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Sequence
from contextvars import ContextVar
from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Any, cast

from pydantic_ai import RunContext, RunUsage, exceptions, messages
from pydantic_ai import durable_exec as durable
from pydantic_ai.capabilities import ModelFallback
from pydantic_ai.toolsets import ToolsetTool

from .._convert.digest import digests
from .._convert.parts import is_mapping
from .._job import Reject, RetryLater, StepFailed, is_plain_failure
from .._tasks.options import StepOptions
from .._values import JSON
from .._workflows.frames import is_handler_variable
from .._workflows.job import current_async_job, held_of, workflow_of
from .._workflows.run import running_step
from .._workflows.step import ERROR_DETAILS
from .errors import dump_error, load_error
from .results import capabilities_of, find_loss, function_of, has_hooks, is_page_event, restore
from .runs import caller_waiting, job_agents, prefix_of, short, warn
from .streams import Event, is_cut, listener
from .text import Draft, write_whole

_RETRY_AFTER_SECONDS_MAX = 3600
_DEPS = "ctx.deps"
_INNER_AGENT_ADVICE = (
    "The tool {!r} has one attempt, so the job's attempts do not retry this request. "
    "Declare the tool with durable=False and give its agent MortarMQDurability, "
    'or give the tool metadata={{"mortarmq": {{"attempts": 5}}}} if it is safe to repeat.'
)
# Keys that this module adds to saved step values.
_HAS_DRAFT = "mortarmq_draft"
_USAGE = "mortarmq_usage"
_IS_TUPLE = "mortarmq_tuple"
_NEEDS_TYPE = "mortarmq_typed"

_write_token: ContextVar[Callable[[str], Awaitable[None]] | None] = ContextVar(
    "mortarmq_write", default=None
)


class RequestFailed(Exception):
    """Wraps a transient model error, which `reject_on=AgentRunError` would treat as permanent."""


async def pass_events_on(_: object, events: AsyncIterable[messages.AgentStreamEvent]) -> None:
    write, queue = _write_token.get(), listener.get()
    async for event in events:
        if queue:
            queue.put_nowait(cast(Event, event))
        match event:
            case (
                messages.PartStartEvent(part=messages.TextPart(content=text))
                | messages.PartDeltaEvent(delta=messages.TextPartDelta(content_delta=text))
            ) if text and write:
                await write(text)


@dataclass
class Backend(durable.DurableOperationBackend[StepOptions]):
    """Runs the operations of one agent, such as model requests and tool calls, as steps."""

    agent: str
    model_options: StepOptions
    saves_events: bool
    writes_text: bool
    requires_end: bool

    def bind[P, R](self, operation: durable.DurableOperation[P, Any, R]) -> _Step[P, R]:
        match operation.operation_id:
            case durable.ModelRequestId():
                return _Request(self, operation)
            case durable.ToolsetCallToolId():
                return _ToolCall(self, operation)
        return _Step(self, operation)

    def config_for_tool[P, R](
        self, operation: durable.DurableOperation[P, Any, R], *, tool: object, tool_name: str
    ) -> StepOptions:
        is_call = isinstance(operation.operation_id, durable.ToolsetCallToolId)
        metadata = tool.tool_def.metadata if is_call and isinstance(tool, ToolsetTool) else None
        options = (metadata or {}).get("mortarmq", {})
        if not isinstance(options, dict | frozendict):
            problem = f'the metadata "mortarmq" has step options, not {options!r}'
            raise exceptions.UserError(f"tool {tool_name}: {problem}")
        return cast(StepOptions, options)

    def registrations(self) -> Sequence[Callable[..., object]]:
        return ()

    def execution_attempt(self) -> int:
        return current_async_job().attempt


class _Step[P, R]:
    """Runs one kind of operation as a step."""

    def __init__(self, backend: Backend, operation: durable.DurableOperation[P, Any, R]) -> None:
        self._backend = backend
        self.operation = operation
        paid = (durable.ModelRequestId, durable.ModelCompactMessagesId)
        self._asks_model = isinstance(operation.operation_id, paid)

    async def __call__(self, params: P, *, config: object = None) -> R:
        if self.operation.config_role == "event" and not self._backend.saves_events:
            return cast(R, None)  # the step of the model request already writes the text
        codec = self.operation.result_codec

        async def run() -> object:
            return codec.dump(await self._execute(params))

        given = self._backend.model_options if self._asks_model else cast(StepOptions, config or {})
        return codec.load(await self._step(params, given, run))

    async def _step(
        self,
        params: P,
        given: StepOptions,
        function: Callable[[], Awaitable[object]],
        details: Callable[[], JSON] = dict,
    ) -> Any:
        """Run `function` as a step, and return its saved value or raise its saved error.

        The result of `details` is saved together with an error.
        """
        job, name = current_async_job(), self._name(params)

        # `run` takes no arguments, so a replay has none to compare, and a changed prompt cannot
        # make a suspended job diverge.
        async def run() -> Any:
            try:
                return await function()
            except Exception as error:
                decision = _decide(error)
                if is_plain_failure(error):
                    vars(decision)[ERROR_DETAILS] = dump_error(error) | details()
                if decision is error:
                    raise
                raise decision from error

        options: StepOptions = {**given, "numbered": True}
        prefix = prefix_of(self._backend.agent, _context_of(params))
        try:
            with caller_waiting(prefix):  # a metered step may wait for its budget
                return await job.options(**options).step(name, run)
        except StepFailed as failure:
            saved = vars(failure).get(ERROR_DETAILS, {})
            if _USAGE in saved:
                _add_usage(cast(durable.ToolsetCallToolParams, params).ctx, saved)
            # The first run also raises the exception that was rebuilt from JSON, and not the
            # original, so that it takes the same path as a replay.
            if error := load_error(saved):
                raise error from failure
            if isinstance(id := self.operation.operation_id, durable.ModelRequestId):
                # ModelAPIError is the class that makes Pydantic AI fall back to another model.
                raise exceptions.ModelAPIError(id.model_name, failure.message) from failure
            raise
        finally:
            await _let_steps_end()

    def _name(self, params: P) -> str:
        """Return the step name of this operation.

        Suspended jobs depend on these names, so the format must not change. The name omits the
        model, because a deploy may change the model.
        """
        ctx = _context_of(params)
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
        call = f":{short(ctx.tool_call_id)}" if ctx and ctx.tool_call_id else ""
        return f"{prefix_of(self._backend.agent, ctx)}.{what}{call}"

    async def _execute(self, params: P) -> R:
        with durable.durable_unit_scope():
            result = await self.operation.handler(params)
        if self._asks_model:
            await current_async_job().report_cost(_response_of(result).usage.total_tokens)
        return result


class _Request[P, R](_Step[P, R]):
    """Runs a model request as a step, and writes the reply to the job's stream."""

    async def __call__(self, params: P, *, config: object = None) -> R:
        request, agents = cast(durable.ModelRequestParams, params), job_agents()
        prefix = prefix_of(self._backend.agent, request.run_context)
        if previous := agents.drafts.pop(prefix, None):
            if _follows_rejection(request):
                previous.take_back()
            else:
                await previous.accept()

        draft, options = Draft(agents.number(f"{prefix}.text")), self._backend.model_options
        if request.attempt == 1 and _has_fallback(request.run_context):
            options = {"attempts": 1, **options}
        try:
            saved = await self._step(params, options, lambda: self._ask(params, draft))
        except Exception:
            draft.take_back()
            raise
        # An earlier run may have streamed this request, and saved more than the response.
        value = saved if self._is_streamed else saved.get("response", saved)
        result = self.operation.result_codec.load(value)
        if _HAS_DRAFT in saved:
            draft.text = _text_of(_response_of(result))
            if saved[_HAS_DRAFT] == "answer":
                agents.drafts[prefix] = draft
            else:
                await draft.accept()
        return result

    @property
    def _is_streamed(self) -> bool:
        return cast(durable.ModelRequestId, self.operation.operation_id).streaming

    async def _ask(self, params: P, draft: Draft) -> JSON:
        request = cast(durable.ModelRequestParams, params)
        token = _write_token.set(draft.write)
        try:
            result = await self._execute(params)
        finally:
            _write_token.reset(token)
        response, saved = _response_of(result), cast(JSON, self.operation.result_codec.dump(result))
        if self._is_streamed and self._backend.requires_end:
            self._check_end(response, request.run_context)
        if self._backend.writes_text and (text := _text_of(response)):
            outputs = {tool.name for tool in request.model_request_parameters.output_tools}
            if all(call.tool_name in outputs for call in response.tool_calls):
                saved[_HAS_DRAFT] = "answer"
            elif draft.is_written:
                saved[_HAS_DRAFT] = "remark"
            else:  # no output validator can reject this text, so it needs no step to accept it
                await write_whole(text)
        return saved

    def _check_end(self, response: messages.ModelResponse, ctx: RunContext[Any]) -> None:
        if is_cut(response, ctx.model):
            problem = "the reply has no end, so it was probably cut off"
            cure = "if this provider never sends one, set require_end=False"
            raise exceptions.ModelConnectionError(response.model_name or "", f"{problem}: {cure}")


class _ToolCall[P, R](_Step[P, R]):
    """Calls a tool, and saves what the agents inside it have added to the run's usage."""

    async def __call__(self, params: P, *, config: object = None) -> R:
        call = cast(durable.ToolsetCallToolParams, params)
        ctx, before = call.ctx, deepcopy(call.ctx.usage)
        given = cast(StepOptions, config or {})
        options: StepOptions = given if given.get("at_most_once") else {"attempts": 1, **given}
        # Give the tool its own copy of the usage counter. With a shared counter, parallel tools
        # would save each other's usage.
        call = replace(call, ctx=replace(ctx, usage=deepcopy(before)))

        def usage() -> JSON:
            added = call.ctx.usage - before
            is_empty = added == before - before
            return {} if is_empty else {_USAGE: durable.JSON_CODEC.dump(RunUsage, added)}

        async def run() -> JSON:
            job = held_of(current_async_job())
            state, reports = _digest_state(call), len(job.costs or ())
            try:
                result = await self._execute(cast(P, call))
            finally:
                for name, _ in _digest_state(call) - state:
                    is_lost = name == _DEPS or is_handler_variable(job, name)
                    if is_lost and (step := running_step.get()):
                        step.changed = name
            if call.ctx.usage.requests > before.requests and len(job.costs or ()) == reports:
                problem = "it has asked a model, and those tokens are not charged to the job"
                cure = "give its agent MortarMQDurability, or call job.report_cost"
                warn(f"the cost of tool {call.name!r}", problem, cure)
            saved = cast(JSON, self.operation.result_codec.dump(result))
            self._check_result(result, saved, call)
            return saved | usage()

        try:
            saved = await self._step(params, options, run, usage)
        except (exceptions.ModelAPIError, exceptions.FallbackExceptionGroup) as error:
            has_default = not {"attempts", "at_most_once"} & set(given)
            if has_default and not _is_final(error):
                error.add_note(_INNER_AGENT_ADVICE.format(call.name))
            raise
        _add_usage(ctx, saved)
        outcome = self._load(saved)
        # A result that release 0.11.0 or earlier has saved may lack the key `_NEEDS_TYPE`. Try to
        # convert that too.
        if saved.get(_NEEDS_TYPE, hasattr(outcome, "result")):
            plain, outcome.result = outcome.result, restore(outcome.result, call)
            if saved.get(_NEEDS_TYPE) and outcome.result is plain and self._is_observed(ctx):
                _refuse_plain_data(call.name)
        return cast(R, outcome)

    def _load(self, saved: JSON) -> Any:
        outcome: Any = self.operation.result_codec.load(saved)
        if _IS_TUPLE in saved:
            outcome.result = tuple(outcome.result)
        return outcome

    def _check_result(self, outcome: R, saved: JSON, call: durable.ToolsetCallToolParams) -> None:
        """Add flags to `saved` that say how to load the result. Fail if that would be wrong."""
        if not hasattr(outcome, "result"):  # such as a ModelRetry
            return
        result = outcome.result
        if isinstance(result, tuple | set | frozenset):
            # Remember that this was no list, because Pydantic AI sends a list to some providers as
            # one block for each item.
            saved[_IS_TUPLE] = True
        loaded = self._load(saved).result
        typed = restore(loaded, call) if find_loss(result, loaded) else loaded
        saved[_NEEDS_TYPE], loaded = typed is not loaded, typed
        lost = find_loss(result, loaded)
        # A workflow that has begun under an earlier release must still finish.
        if not lost or held_of(current_async_job()).began_untimed:
            return
        place = f"saving the result of tool {call.name!r} as JSON"
        # Equal results can be shown differently, because a rebuilt set may have another order.
        if _shown(result) != _shown(loaded):
            cure = "return text or plain data, and wrap bytes in BinaryContent"
            raise Reject(f"{place} changes what the model gets: {cure}")
        if is_page_event(lost):
            cure = "annotate the tool with the exact type of its result"
            raise Reject(f"{place} keeps its {lost.__name__} from the page: {cure}")

    def _is_observed(self, ctx: RunContext[Any]) -> bool:
        is_streamed = prefix_of(self._backend.agent, ctx) in job_agents().streamed
        return self._backend.saves_events or is_streamed or has_hooks(ctx)


def _refuse_plain_data(tool: str) -> None:
    """Diverge, because hooks would get plain data where an earlier run gave them a typed value."""
    job = current_async_job()
    if (workflow := workflow_of(job)) and not held_of(job).notes.accepts(f"tool:{tool}"):
        problem = f"finds that the saved result of tool {tool!r} does not fit its annotation"
        raise workflow.replay.diverge(problem, "Give the type's new fields defaults.")


async def _let_steps_end() -> None:
    """If the run is ending, wait for the steps that are still executing.

    Pydantic AI cancels the other tools as soon as one raises, so the next run would otherwise
    repeat them.
    """
    job = current_async_job()
    workflow = workflow_of(job)
    while workflow and workflow.end and workflow.working and not held_of(job).cancelled:
        await workflow.pause()


def _decide(error: Exception) -> Exception:
    """Return the exception that tells the workflow whether to try the step again, and when."""
    text = f"{type(error).__name__}: {error}"
    if _is_final(error):
        return Reject(text)
    if delay := durable.model_error_retry_after(error, maximum=_RETRY_AFTER_SECONDS_MAX):
        return RetryLater(delay, text)
    reject_on = held_of(current_async_job()).reject_on
    if isinstance(error, exceptions.ModelAPIError | exceptions.FallbackExceptionGroup):
        members = getattr(error, "exceptions", [error])
        listed = {kind for kind in reject_on for each in members if isinstance(each, kind)}
        if listed == {exceptions.AgentRunError}:
            return RequestFailed(text)
    return error


def _is_final(error: Exception) -> bool:
    if isinstance(error, exceptions.FallbackExceptionGroup):
        return all(map(_is_final, error.exceptions))
    is_rejected = isinstance(error, exceptions.ModelRequestRejectedError)
    return is_rejected or durable.is_non_retryable(error)


def _context_of(params: object) -> RunContext[Any] | None:
    return getattr(params, "ctx", None) or getattr(params, "run_context", None)


def _response_of(result: object) -> messages.ModelResponse:
    return cast(messages.ModelResponse, getattr(result, "response", result))


def _text_of(response: messages.ModelResponse) -> str:
    return "".join(part.content for part in response.parts if isinstance(part, messages.TextPart))


def _shown(value: object) -> str:
    """Return the text that a model gets for a tool's result."""
    content = value.return_value if isinstance(value, messages.ToolReturn) else value
    return messages.ToolReturnPart("", content, "").model_response_str()


def _follows_rejection(request: durable.ModelRequestParams) -> bool:
    # A request that ends with the model's own reply only continues that paused reply.
    if isinstance(request.messages[-1], messages.ModelResponse):
        return False
    return request.attempt > 1 or any(
        isinstance(part, messages.RetryFeedbackPart) or getattr(part, "outcome", "") == "retried"
        for part in request.run_context.messages[-1].parts
    )


def _has_fallback(ctx: RunContext[Any]) -> bool:
    return any(isinstance(each, ModelFallback) for each in capabilities_of(ctx))


def _add_usage(ctx: RunContext[Any], saved: JSON) -> None:
    if _USAGE in saved:
        ctx.usage.incr(durable.JSON_CODEC.load(RunUsage, saved[_USAGE]))


def _digest_state(call: durable.ToolsetCallToolParams) -> set[tuple[str, str]]:
    """Return (name, digest) pairs for `ctx.deps` and the variables of the tool's closure."""
    state = {(_DEPS, ",".join(_digest_deps(call.ctx.deps)))}
    # A tool may have no function, or a variable that is not assigned yet.
    with contextlib.suppress(AttributeError, TypeError, ValueError):
        outer = inspect.getclosurevars(inspect.unwrap(cast(Any, function_of(call))))
        for name, value in outer.nonlocals.items():
            # Check only plain data, because objects such as agents and clients change in normal
            # use.
            if is_mapping(type(value)) or issubclass(type(value), list | set | int | float | str):
                state.add((name, " ".join(digests(value))))
    return state


def _digest_deps(deps: object) -> list[str]:
    """Return a digest of `deps`, and one of each of its public attributes.

    The separate digests detect a change in an ordinary class, which `digest` does not look into, or
    next to an attribute that is too large to digest.
    """
    public = (value for name, value in getattr(deps, "__dict__", {}).items() if name[0] != "_")
    return [" ".join(digests(each)) for each in (deps, *public)]
