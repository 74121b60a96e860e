"""No error, log or report has the token."""

import contextlib
import traceback
from pathlib import Path

import pytest
import sentry_sdk
from proxy import proxy_to
from sentry_sdk.utils import event_from_exception

import mortarmq
from mortarmq.testing import Broker

# In two parts, because an event has the source around each frame.
TOKEN = "sesame" + "-0123456789"


def assert_hidden(raised: pytest.ExceptionInfo[Exception]) -> None:
    """Look at what Sentry would send without its scrubber, and at a traceback with locals."""
    client = sentry_sdk.Client(default_integrations=False)
    event, _ = event_from_exception(raised.value, client.options)
    trace = traceback.TracebackException.from_exception(raised.value, capture_locals=True)
    text = repr(event) + "".join(trace.format())
    assert "'self'" in text and text.count(TOKEN) == 0


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("fault", ["refused", "silent", "gone"])
def test_failed_publish(mortarmq_broker: Broker, fault: str, fast: bool) -> None:
    with contextlib.ExitStack() as stack:
        proxy = stack.enter_context(proxy_to(mortarmq_broker.url))
        client = mortarmq.Client(proxy.url, token=TOKEN, fast_transport=fast, timeout=1)
        client.queue("jobs").publish("opens the fast ways")
        if fault == "refused":
            proxy.foreign["batch"] = 401, b'{"code": "1", "name": "AUTH_FAILED", "message": "no"}'
        elif fault == "silent":
            proxy.delay["batch"] = 60
        else:
            stack.close()
        with client, pytest.raises(mortarmq.MortarMQError) as raised:
            client.queue("jobs").publish("fails")
    assert_hidden(raised)


def test_wrong_options(tmp_path: Path) -> None:
    (tmp_path / "token").write_bytes(TOKEN.encode() + b"\xff")
    (tmp_path / "key").write_text(f"-----BEGIN PRIVATE KEY-----\n{TOKEN}\n")
    for make in (
        lambda: mortarmq.App("ftp://broker", token=TOKEN),
        lambda: mortarmq.App(token=TOKEN + "\nmore"),
        lambda: mortarmq.Client(token_file=tmp_path / "token"),
        lambda: mortarmq.Client(cert_file=tmp_path / "key"),
    ):
        with pytest.raises(ValueError) as raised:
            make()
        assert_hidden(raised)
