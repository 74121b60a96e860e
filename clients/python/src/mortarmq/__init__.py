"""The client of MortarMQ: publish jobs, and run them in workers.

`App` has tasks: typed functions that a worker runs. `Client` and `AsyncClient`
have the queues below them, whose jobs are bytes.
"""

from ._app import App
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
from ._job import (
    AsyncJob,
    Decline,
    Job,
    JobCancelled,
    Reject,
    RetryLater,
    Suspended,
    current_async_job,
    current_job,
)
from ._results import Outcome, Results
from ._sync import Client, JobHandle, Queue
from ._task import (
    Arguments,
    AsyncTask,
    AsyncTaskHandle,
    Call,
    CallOptions,
    Task,
    TaskHandle,
    TaskOptions,
)
from ._values import Priority, PublishOptions, Value
from ._worker import Worker, WorkerOptions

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
