"""Pickles that release 0.5.0 has written name this module."""

from ._workflows.results import Outcome

__all__ = ["Outcome"]
