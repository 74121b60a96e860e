"""Pickles that release 0.5.0 has written name this module."""

from ._tasks.call import Call
from ._tasks.task import Arguments

__all__ = ["Arguments", "Call"]
