"""The client of MortarMQ: publish jobs, and run them in workers.

`App` has tasks: typed functions that a worker runs. `Client` and `AsyncClient`
have the queues below them, whose jobs are bytes.
"""

from ._app import App
from ._async import AsyncClient, AsyncQueue
from ._errors import (
    AuthError,
    ConflictError,
    InvalidError,
    JobFailedError,
    MortarMQError,
    NotFoundError,
    UnavailableError,
)
from ._info import JobInfo, QueueInfo, ScheduleInfo, State
from ._job import Decline, JobCancelled, Reject, RetryLater, Suspended
from ._queues.handles import AsyncJobHandle, JobHandle
from ._sync import Client, Queue
from ._tasks.call import Call
from ._tasks.options import CallOptions, TaskOptions
from ._tasks.task import Arguments, AsyncTask, AsyncTaskHandle, Task, TaskHandle
from ._transport.http import ClientOptions
from ._values import Priority, PublishOptions, Value
from ._worker.worker import Worker, WorkerOptions
from ._workflows.job import AsyncJob, Job, current_async_job, current_job
from ._workflows.results import Outcome, Results

__all__ = [
    "App",
    "Arguments",
    "AsyncClient",
    "AsyncJob",
    "AsyncJobHandle",
    "AsyncQueue",
    "AsyncTask",
    "AsyncTaskHandle",
    "AuthError",
    "Call",
    "CallOptions",
    "Client",
    "ClientOptions",
    "ConflictError",
    "Decline",
    "InvalidError",
    "Job",
    "JobCancelled",
    "JobFailedError",
    "JobHandle",
    "JobInfo",
    "MortarMQError",
    "NotFoundError",
    "Outcome",
    "Priority",
    "PublishOptions",
    "Queue",
    "QueueInfo",
    "Reject",
    "Results",
    "RetryLater",
    "ScheduleInfo",
    "State",
    "Suspended",
    "Task",
    "TaskHandle",
    "TaskOptions",
    "UnavailableError",
    "Value",
    "Worker",
    "WorkerOptions",
    "current_async_job",
    "current_job",
]
