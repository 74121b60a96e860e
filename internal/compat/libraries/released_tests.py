"""A pytest plugin that runs the last release's tests against today's package."""

import gc
from collections.abc import Iterator

import pytest
from mortarmq import _clock, _workflows
from mortarmq._workflows import run
from mortarmq._workflows.legacy import replay

# The property test replaces `time` in several private modules, of which one clock is left. It also
# shortens a polling interval, which is elsewhere now and may stay as it is.
vars(_workflows).update(replay=replay, search=_clock)
vars(replay).update(time=None, _LOOK_SECONDS=None)
vars(run).update(time=None)

# A part of each warning that the release did not have.
NEW_WARNINGS = [
    "is a generator function",
    "which was saved for the signal",
    "has another value in a replay",
    "rule discard_interrupted is off",
    "rule reject_mistakes is off",
    "with other arguments than were recorded",
    "is abandoned",
    "could not wait for",
]

# These assert that a result above 512 KiB is rejected.
OLD_LIMITS = (
    "test_django.py::test_worker_command_and_backend",
    "test_traps.py::test_large_result",
    "test_worker.py::test_failures",
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.nodeid.partition("[")[0].endswith(OLD_LIMITS):
            item.add_marker(pytest.mark.skip(reason="it asserts a limit that was raised"))


@pytest.fixture(autouse=True, scope="module")
def no_garbage() -> None:
    """An abandoned asyncio task logs when it is collected, which must not be in a later test."""
    gc.collect()


@pytest.fixture(autouse=True)
def no_cached_results(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """One test counts the requests that the replay cache saves."""
    if request.node.originalname == "test_a_replay_reads_only_long_results":
        monkeypatch.setattr("mortarmq._queues.saved.Saved.keep_page", lambda *_: None)


@pytest.fixture(autouse=True)
def released_test(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    # These programs are right, so such a warning would be false.
    for record in caplog.get_records("call"):
        for warning in NEW_WARNINGS:
            assert warning not in record.getMessage()
