import os
import threading
from collections.abc import AsyncIterator, Iterator
from socketserver import BaseServer

import pytest
from anthropic import AsyncAnthropic
from openai import AsyncOpenAI
from provider import Provider
from pydantic_ai.models import Model
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider
from scripted import Scripted

# No test may send traces anywhere.
os.environ.update(OPENAI_AGENTS_DISABLE_TRACING="1", LANGSMITH_TRACING="false")
os.environ.update(FASTMCP_CHECK_FOR_UPDATES="off")


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


def serve(server: BaseServer) -> Iterator[BaseServer]:
    with server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def provider() -> Iterator[BaseServer]:
    yield from serve(Provider())


@pytest.fixture
def scripted() -> Iterator[BaseServer]:
    yield from serve(Scripted())


@pytest.fixture(params=["openai", "anthropic"])
async def model(request: pytest.FixtureRequest, scripted: Scripted) -> AsyncIterator[Model]:
    kind = AsyncOpenAI if request.param == "openai" else AsyncAnthropic
    async with kind(base_url=scripted.url, api_key="none", max_retries=0) as client:
        if isinstance(client, AsyncOpenAI):
            yield OpenAIChatModel("mock", provider=OpenAIProvider(openai_client=client))
        else:
            provider = AnthropicProvider(anthropic_client=client)
            yield AnthropicModel("mock", provider=provider, settings={"max_tokens": 1000})
