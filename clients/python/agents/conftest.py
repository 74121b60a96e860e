import os
import threading
from collections.abc import Iterator

import pytest
from provider import Provider

# No test may send traces anywhere.
os.environ.update(OPENAI_AGENTS_DISABLE_TRACING="1", LANGSMITH_TRACING="false")
os.environ.update(FASTMCP_CHECK_FOR_UPDATES="off")


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def provider() -> Iterator[Provider]:
    with Provider() as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()
