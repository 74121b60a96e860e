"""Typed functions, and how a call of one becomes a job."""
