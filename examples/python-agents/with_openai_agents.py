"""Saves the model requests and tool calls of the OpenAI Agents SDK as steps."""

from dataclasses import replace
from functools import partial
from typing import Any

import mortarmq
from agents import FunctionTool, ModelResponse, OpenAIChatCompletionsModel
from agents.tool_context import ToolContext
from pydantic import TypeAdapter

responses = TypeAdapter(ModelResponse)


class DurableModel(OpenAIChatCompletionsModel):
    async def get_response(self, *args: Any, **kwargs: Any) -> ModelResponse:
        job, request = mortarmq.current_async_job(), super().get_response

        async def ask() -> ModelResponse:
            response = await request(*args, **kwargs)
            await job.report_cost(response.usage.total_tokens)
            return response

        return await job.options(
            numbered=True,
            metered=True,
            encode=partial(responses.dump_python, mode="json", exclude_unset=True),
            decode=responses.validate_python,
        ).step("model", ask)


def durable(tool: FunctionTool) -> FunctionTool:
    async def invoke(context: ToolContext[Any], arguments: str) -> Any:
        async def call() -> Any:
            return await tool.on_invoke_tool(context, arguments)

        name = f"{tool.name}:{context.tool_call_id}"
        return await mortarmq.current_async_job().step(name, call)

    return replace(tool, on_invoke_tool=invoke)
