"""Reads the Server-Sent Events of a job's stream."""

from __future__ import annotations

import asyncio
import json

import aiohttp
from aiohttp.http import HttpProcessingError

from .._values import JSON
from .exchange import Broken

NETWORK_ERRORS = (Broken, aiohttp.ClientError, HttpProcessingError, OSError, asyncio.TimeoutError)


class EventSource:
    """One open response. The broker puts each whole event into one line of data."""

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._response = response
        self._rest = bytearray()

    async def read(self) -> list[JSON]:
        """Wait for events. None come once the response has ended, in whichever way."""
        try:
            while data := await self._response.content.readany():
                self._rest += data
                if b"\n" not in data:  # a large event comes in many pieces
                    continue
                *lines, self._rest = self._rest.split(b"\n")
                found = (json.loads(line[5:]) for line in lines if line.startswith(b"data:"))
                # A failure has no cursor. If it lasts, the next request is refused with it.
                if events := [event for event in found if "cursor" in event]:
                    return events
        except NETWORK_ERRORS:
            pass
        return []

    def close(self) -> None:
        self._response.close()
