"""The client of MortarMQ: publish jobs, and run them in workers.

queue = mortarmq.Client().queue("photos")
queue.publish({"photo": 17})
queue.work(lambda job: print(job.json()))
"""

from ._async import AsyncClient, AsyncJobHandle, AsyncQueue
from ._errors import (
    AuthError,
    ConflictError,
    InvalidError,
    JobFailedError,
    MortarMQError,
    NotFoundError,
    UnavailableError,
)
from ._http import ClientOptions
from ._info import JobInfo, QueueInfo, ScheduleInfo, State
from ._job import Job, JobCancelled, Reject, RetryLater
from ._sync import Client, JobHandle, Queue
from ._values import Priority, PublishOptions, Value
from ._worker import Worker, WorkerOptions

__all__ = [
    "AsyncClient",
    "AsyncJobHandle",
    "AsyncQueue",
    "AuthError",
    "Client",
    "ClientOptions",
    "ConflictError",
    "InvalidError",
    "Job",
    "JobCancelled",
    "JobFailedError",
    "JobHandle",
    "JobInfo",
    "MortarMQError",
    "NotFoundError",
    "Priority",
    "PublishOptions",
    "Queue",
    "QueueInfo",
    "Reject",
    "RetryLater",
    "ScheduleInfo",
    "State",
    "UnavailableError",
    "Value",
    "Worker",
    "WorkerOptions",
]
