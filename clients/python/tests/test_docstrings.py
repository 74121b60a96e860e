"""ruff checks a section Args. It does not miss one, and takes all our modules for private."""

import inspect
import re

import pytest

import mortarmq
import mortarmq.sqlalchemy
import mortarmq.testing

# The library makes the objects of the other classes, or their attributes say it all.
MADE_BY_USERS = {"App", "AsyncClient", "Broker", "Client", "RetryLater"}


def public_calls():
    for module in mortarmq, mortarmq.sqlalchemy, mortarmq.testing:
        for name in module.__all__:
            value = getattr(module, name)
            if inspect.isfunction(value) or name in MADE_BY_USERS:
                yield pytest.param(value, id=name)
            for member, method in inspect.getmembers(value, inspect.isfunction):
                if not member.startswith("_") and method.__module__.startswith("mortarmq"):
                    yield pytest.param(method, id=f"{name}.{member}")


@pytest.mark.parametrize("call", list(public_calls()))
def test_parameters_are_documented(call):
    section = inspect.getdoc(call).partition("\nArgs:")[2]
    parameters = [name for name in inspect.signature(call).parameters if name != "self"]
    assert re.findall(r"(?m)^    \**(\w+): ", section) == parameters
