"""Stand-ins for a shop's services and for a language model, so that no API key is needed."""

from collections.abc import AsyncIterator

from pydantic_ai.messages import ModelMessage, ToolReturnPart
from pydantic_ai.models.function import (
    AgentInfo,
    DeltaToolCall,
    DeltaToolCalls,
    FunctionModel,
)


async def find_order(order: int) -> str:
    return f"order {order} is a lamp, and arrived broken"


async def pay_back(order: int) -> None:
    print(f"refunded order {order}")


async def think(results: list[ToolReturnPart]) -> str | DeltaToolCall:
    """Look up order 17, ask to refund it, and report the outcome."""
    if len(results) == 2:
        return f"I am sorry about the lamp. {results[-1].content}"
    tool = "refund" if results else "look_up"
    return DeltaToolCall(tool, '{"order": 17}', tool_call_id=f"call_{len(results)}")


async def _stream(
    messages: list[ModelMessage], _: AgentInfo
) -> AsyncIterator[str | DeltaToolCalls]:
    parts = [part for message in messages for part in message.parts]
    reply = await think([part for part in parts if isinstance(part, ToolReturnPart)])
    if isinstance(reply, str):
        for word in reply.split():
            yield word + " "
    else:
        yield {0: reply}


model = FunctionModel(stream_function=_stream)
