"""A pytest plugin that runs the last release's tests against today's package."""

import pytest

# The tests that cannot hold for a later release, each with the reason.
OUTDATED = {
    "test_edition.py::test_bad_options": "it asserts that there is no edition 0.9",
}


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if reason := OUTDATED.get(item.nodeid.partition("[")[0].rpartition("/")[2]):
            item.add_marker(pytest.mark.skip(reason=reason))
