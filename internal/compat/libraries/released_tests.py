"""A pytest plugin that runs the last release's tests against today's package."""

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
    "takes another time",
]


@pytest.fixture(autouse=True)
def released_test(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    # These programs are right, so such a warning would be false.
    for record in caplog.get_records("call"):
        for warning in NEW_WARNINGS:
            assert warning not in record.getMessage()
