"""Fixtures that pytest finds by itself once the package is installed."""

from collections.abc import Iterator

import pytest

from . import Client
from .testing import Broker


@pytest.fixture
def mortarmq_broker(monkeypatch: pytest.MonkeyPatch) -> Iterator[Broker]:
    """An empty broker for one test. MORTARMQ_URL points to it."""
    with Broker() as broker:
        monkeypatch.setenv("MORTARMQ_URL", broker.url)
        yield broker


@pytest.fixture
def mortarmq_client(mortarmq_broker: Broker) -> Iterator[Client]:
    """A client of `mortarmq_broker`."""
    with Client(mortarmq_broker.url) as client:
        yield client
