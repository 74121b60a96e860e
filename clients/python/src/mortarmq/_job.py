"""The exceptions by which a handler ends its job.

The name of this module is stored with failed jobs, and in pickles.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import datetime
from typing import Literal, TypeVar, cast

from ._durations import Duration, any_seconds, duration

E = TypeVar("E", bound=Exception)

_MISTAKE = "_mortarmq_mistake"
_DELAY_SECONDS_MAX = 24 * 3600


class Reject(Exception):
    """Raise it in a handler to make the job a dead letter at once."""


class RetryLater(Exception):
    """Raise it in a handler to run the job again later.

    Args:
        delay: Seconds, a timedelta, text such as "5m", or a datetime. The job waits for at most
            24 hours, and the worker warns if that is less than you have asked for.
        reason: Becomes the job's error.
        count_attempt: Whether this counts as a failed attempt.
    """

    _caution: tuple[str, str, str] | None = None

    def __init__(
        self, delay: Duration | datetime, reason: str = "", *, count_attempt: bool = True
    ) -> None:
        super().__init__(delay, reason)
        # An error here would be retried within seconds, which is the opposite of what was asked.
        if isinstance(delay, datetime):
            seconds = delay.timestamp() - time.time()
            if delay.utcoffset() is None:
                problem = "it has no time zone, and is read as the worker's local time"
                self._caution = ("the time of a retry", problem, "use datetime.now(timezone.utc)")
        else:
            seconds = any_seconds(delay)
        if seconds > _DELAY_SECONDS_MAX:
            problem = f"it is {delay}, so the job runs again after the limit of 24 hours"
            cure = "for a longer pause, publish a new job with a delay"
            self._caution = ("the delay of a retry", problem, cure)
        self.delay = duration(min(max(seconds, 0), _DELAY_SECONDS_MAX))
        self.reason = reason
        self.count_attempt = count_attempt

    def __str__(self) -> str:
        if self.reason:
            return str(self.reason)
        text = "the handler has asked for a retry"
        # Lists of jobs show only this line of the traceback.
        cause = self.__cause__ if self.__suppress_context__ else self.__context__
        return text if cause is None else f"{text} after {type(cause).__name__}: {cause}"


class Decline(Exception):
    """Raise it in a handler to leave the job to a newer worker, before any of its work is done.

    The job loses no attempt, and comes again after a growing delay. After about
    an hour of declines it fails.
    """


class SoftTimeout(Exception):
    """Is raised in a task's function at its `soft_timeout`. The function may catch it."""

    def __str__(self) -> str:
        return super().__str__() or "the task has exceeded its soft_timeout"


class JobCancelled(BaseException):
    """Ends a synchronous handler, as asyncio.CancelledError ends an asynchronous one."""


class Suspended(BaseException):
    """Ends the run of a workflow that has to wait. To catch it changes nothing."""


class RunAgain(JobCancelled):
    """Ends a replay that has done nothing, so that it begins anew with what it has found out."""


class Diverged(Exception):
    """Holds a job whose run cannot come back to its place. No handler sees it."""

    def __init__(self, text: str, cause: str, cure: str) -> None:
        super().__init__(text, cause, cure)
        self.cause = cause
        #: It is empty if a patch would help.
        self.cure = cure

    def __str__(self) -> str:
        return str(self.args[0])


class Renamed(TypeError):
    """The type of a saved value has both lost a field and gained one."""


class StepFailed(Exception):
    """The last failure of a step. If it leaves the handler, the job is dead.

    Later runs get it without the original exception, so decide by `type` and `message`.
    """

    outcome_unknown: bool = False
    """The step has timed out, also by `soft_timeout`, or has `at_most_once` and was interrupted.

    False only says that the function itself has failed, perhaps after its effect.
    """

    def __init__(self, step: str, type: str, message: str) -> None:
        super().__init__(step, type, message)
        self.step = step
        self.type = type
        """The name of the exception's class, or "Timeout"."""
        self.message = message

    def __str__(self) -> str:
        return f"step {self.step!r} has failed: {self.type}: {self.message}"


class _ChildType(str):
    """It can be logged and stored, but refuses a branch that would never be taken.

    A child's error is stored as text, which need not name a class: that of a Reject does not.
    """

    _REFUSAL = (
        "the type of a ChildFailed is never that of the child's error: catch that error in the "
        "child and return a value, and put `except ChildFailed` before `except StepFailed`"
    )

    def __eq__(self, other: object) -> bool:
        # Libraries compare what they are given with texts such as "", which name no class.
        if isinstance(other, str) and other[:1].isupper() and str(other) != str(self):
            raise TypeError(self._REFUSAL)
        return str(self) == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        raise TypeError(self._REFUSAL)


class ChildFailed(StepFailed):
    """A child of `call`, `map` or `start` is dead or cancelled."""

    type: Literal["ChildFailed"]
    """It is never the class of the child's error. To compare it with one raises TypeError."""

    def __init__(self, step: str, type: str, message: str) -> None:
        super().__init__(step, type, message)
        self.type = cast('Literal["ChildFailed"]', _ChildType(type))

    def __str__(self) -> str:
        return self.message


def failed_steps(error: BaseException) -> list[str]:
    """Return the steps whose StepFailed an error is, has as its cause, or has in its group."""
    steps, seen, errors = [], set(), [error]
    while errors:
        error = errors.pop()
        if isinstance(error, StepFailed):
            steps.append(error.step)
        elif id(error) not in seen:  # causes may form a circle
            seen.add(id(error))
            errors += _leaves(error)
            if error.__cause__:
                errors.append(error.__cause__)
    return steps


def is_soft_timeout(error: BaseException | None) -> bool:
    """Report whether an error is a SoftTimeout, or was raised while one was being handled."""
    seen = set()
    while error is not None and id(error) not in seen:  # causes may form a circle
        if isinstance(error, SoftTimeout):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False


def deciding_error(error: BaseException) -> BaseException:
    """Return the Reject, RetryLater or Decline that an exception group stands for, or `error`."""
    leaves = list(_leaves(error))
    if len(leaves) == 1:
        return leaves[0] if isinstance(leaves[0], (Reject, RetryLater, Decline)) else error

    rejections = [leaf for leaf in leaves if isinstance(leaf, Reject)]
    retries = [leaf for leaf in leaves if isinstance(leaf, RetryLater)]
    decision: Exception
    if rejections:
        decision = Reject(*rejections[0].args)
    elif retries:
        latest = max(retries, key=lambda retry: any_seconds(retry.delay))
        # Otherwise a bug beside a free retry would be repeated for ever.
        counts = len(retries) < len(leaves) or any(retry.count_attempt for retry in retries)
        decision = RetryLater(latest.delay, latest.reason, count_attempt=counts)
    elif all(isinstance(leaf, Decline) for leaf in leaves):
        decision = Decline(*leaves[0].args)
    else:
        return error
    decision.__cause__ = error  # so that the job's error shows them all
    return decision


def is_among(error: BaseException, kinds: tuple[type[Exception], ...]) -> bool:
    """Report whether an error, or one in its group, is a plain failure of one of these classes."""
    decisions = (Reject, RetryLater, Decline)
    return any(isinstance(e, kinds) and not isinstance(e, decisions) for e in _leaves(error))


def is_plain_failure(error: BaseException) -> bool:
    """Report whether nothing in an error says by itself what becomes of the job."""
    decisions = (Reject, RetryLater, Decline, Diverged, JobCancelled, Suspended)
    return not any(isinstance(leaf, decisions) for leaf in _leaves(error))


def retry_cautions(error: BaseException) -> Iterator[tuple[str, str, str]]:
    """Yield a warning's parts for each RetryLater that may come at another time than was meant."""
    retries = (leaf for leaf in _leaves(error) if isinstance(leaf, RetryLater))
    return filter(None, (retry._caution for retry in retries))  # noqa: SLF001


def mistake(error: E) -> E:
    """Mark an error as a misuse of the library, which each retry would repeat."""
    vars(error)[_MISTAKE] = True
    return error


def is_mistake(error: BaseException) -> bool:
    """Report whether an error, one in its group, or the cause of either is marked by `mistake`."""
    failures = (leaf for leaf in _leaves(error) if is_among(leaf, (Exception,)))
    return any(_MISTAKE in vars(e) for leaf in failures for e in (leaf, leaf.__cause__ or leaf))


def _leaves(error: BaseException) -> Iterator[BaseException]:
    # By name, because on Python 3.10 the class comes from a package.
    if any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__):
        for member in getattr(error, "exceptions", ()):
            yield from _leaves(member)
    else:
        yield error
