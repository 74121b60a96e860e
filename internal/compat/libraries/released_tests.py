"""A plugin of pytest, with which the tests of release 0.5.0 run against today's package."""

import sys
from collections.abc import Iterator
from unittest.mock import NonCallableMock

import pytest

# These patch private modules that have moved. Today's tests have them with the new names.
USE_PRIVATE_NAMES = {
    "test_a_half_spawned_set",
    "test_children_that_were_stored_without_their_mark",
    "test_drain_runs_all_on_this_thread",
    "test_no_room_costs_no_attempt",
    "test_pause_ends",
}

# These expect the limits of format 6: 64 KiB for a value, and 4 MiB for a workflow's values.
# Today's tests have them with the larger limits.
EXPECT_SMALL_LIMITS = {
    ("test_worker", "test_failures"),
    ("test_workflows", "test_mistakes_are_named"),
    ("test_django", "test_worker_command_and_backend"),
}

# test_workflows.py imports these, but most of its tests use neither.
sys.modules["mortarmq._children"] = NonCallableMock(spec=[])
sys.modules["mortarmq._workflow"] = NonCallableMock(spec=[], Workflow=None)


@pytest.fixture(autouse=True)
def released_test(
    request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture
) -> Iterator[None]:
    if request.function.__name__ in USE_PRIVATE_NAMES:
        pytest.skip("it uses private names")
    if (request.path.stem, request.function.__name__) in EXPECT_SMALL_LIMITS:
        request.applymarker(pytest.mark.xfail(reason="format 7 stores larger values", strict=True))
    yield
    # These programs are right, so such a warning would be false.
    for record in caplog.get_records("call"):
        assert "a strict task refuses this" not in record.getMessage()
        assert "this field is unknown here" not in record.getMessage()
