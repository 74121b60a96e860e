"""The exceptions by which a handler ends its job.

The name of this module is stored with failed jobs, and in pickles.
"""

from __future__ import annotations

from datetime import timedelta

from ._durations import duration


class Reject(Exception):
    """Raise it in a handler to make the job a dead letter at once."""


class RetryLater(Exception):
    """Raise it in a handler to run the job again after `delay`, up to 24 hours.

    `delay` is seconds or a timedelta. This counts as a failed attempt, unless
    `count_attempt` is false.
    """

    def __init__(
        self, delay: float | timedelta, reason: str = "", *, count_attempt: bool = True
    ) -> None:
        super().__init__(delay, reason)
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not 0 <= seconds <= 24 * 3600:
            raise ValueError(f"the delay of a retry must be from 0 to 24 hours, not {delay!r}")
        self.delay = duration(seconds)
        self.reason = reason
        self.count_attempt = count_attempt


class Decline(Exception):
    """Raise it in a handler to leave the job to a newer worker, before any of its work is done.

    The job loses no attempt, and comes again after a growing delay. After about
    an hour of declines it fails.
    """


class JobCancelled(BaseException):
    """Ends a synchronous handler, as asyncio.CancelledError ends an asynchronous one."""


class Suspended(BaseException):
    """Ends the run of a workflow that has to wait. To catch it changes nothing."""
