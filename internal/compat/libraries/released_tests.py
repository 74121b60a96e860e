"""A pytest plugin that runs the last release's tests against today's package."""

from collections.abc import Iterator

import pytest

# A part of each warning that the release did not have.
NEW_WARNINGS = [
    "would arrive without its zone",
    "it keeps its slot meanwhile",
    "all steps of a run share it",
    "so its hook will not run",
    "its app has another address",
    "so it takes another path",
]


@pytest.fixture(autouse=True)
def released_test(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    # These programs are right, so such a warning would be false.
    for record in caplog.get_records("call"):
        for warning in NEW_WARNINGS:
            assert warning not in record.getMessage()
