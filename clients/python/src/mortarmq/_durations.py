"""The ways to write a duration."""

from __future__ import annotations

import math
import re
from datetime import timedelta
from typing import TypeAlias

#: Seconds, a timedelta, or text as on the command line, such as "90s".
Duration: TypeAlias = float | timedelta | str

_SECONDS = {
    name: length
    for length, names in {
        0.001: "ms millisecond milliseconds",
        1: "s sec secs second seconds",
        60: "m min mins minute minutes",
        3600: "h hr hrs hour hours",
        86400: "d day days",
        604800: "w week weeks",
    }.items()
    for name in names.split()
}
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?) *([a-z]+) *")


def duration(value: Duration) -> str:
    if isinstance(value, str):
        return value
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not 0 <= seconds < math.inf:
        raise ValueError(f"a duration must be finite and not negative: {value!r}")
    return f"{math.ceil(round(seconds * 1000, 3))}ms"


def seconds(value: Duration) -> float:
    """Return the length of a duration, for those that the client itself acts on."""
    text = duration(value)
    parts = _DURATION_PART.findall(text)
    if not parts or _DURATION_PART.sub("", text) or any(u not in _SECONDS for _, u in parts):
        raise ValueError(f'{value!r} is no duration: write it as "500ms", "90s" or "1h30m"')
    return round(sum(float(number) * _SECONDS[unit] for number, unit in parts), 3)
