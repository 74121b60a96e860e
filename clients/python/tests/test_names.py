"""The names of modules that have left the process, in pickles and in the errors of jobs."""

import pickle

import pytest

import mortarmq

RELEASED = {
    "_errors": "MortarMQError NotFoundError JobFailedError",
    "_info": "JobInfo QueueInfo ScheduleInfo",
    "_job": "Reject RetryLater Decline JobCancelled Suspended",
    "_results": "Outcome",
    "_task": "Arguments Call",
    "_values": "Value",
}


@pytest.mark.parametrize("module", RELEASED)
def test_released_pickles_load(module):
    for name in RELEASED[module].split():
        cls = pickle.loads(f"cmortarmq.{module}\n{name}\n.".encode())
        assert cls is getattr(mortarmq, name)
        if issubclass(cls, BaseException):
            assert cls.__module__ == f"mortarmq.{module}"
