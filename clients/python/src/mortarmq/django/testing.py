"""Helps to simulate the jobs of a Django project."""

from .._simulation.django_rollback import rolled_back

__all__ = ["rolled_back"]
