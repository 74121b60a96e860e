"""Turns typed values into JSON and back. It needs pydantic, so it is imported at first use."""
