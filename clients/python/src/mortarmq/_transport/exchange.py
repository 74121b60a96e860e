"""The bytes of the requests that bypass aiohttp's session, and of their answers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import httptools
from aiohttp.http import SERVER_SOFTWARE
from yarl import URL

from .secret import SecretBytes

#: Almost all paths begin with it.
TOPICS = "/v1/topics"

#: As in aiohttp. A firewall may have forgotten an older connection, and a name may have moved.
FRESH_SECONDS = 15


class Broken(Exception):
    """The connection has failed, or has been silent for too long."""


class Response(NamedTuple):
    status: int
    body: bytes
    lineage: str | None  # the header Mortarmq-Lineage


class Exchange:
    """One request at a time on one connection. httptools calls the methods that begin with `on`."""

    def __init__(self, url: str) -> None:
        parts = URL(url)
        self._prefix = parts.raw_path.rstrip("/")
        # A firewall is to treat all of our requests alike.
        self._headers = (
            f"Host: {parts.raw_authority}\r\nUser-Agent: {SERVER_SOFTWARE}\r\nAccept: */*\r\n"
        )
        self._body: list[bytes] = []
        self.on_body = self._body.append
        self._fields: dict[bytes, bytes] = {}
        self.on_header = self._fields.__setitem__
        self._parser = httptools.HttpResponseParser(self)  # it looks its callbacks up now
        #: It is 0 until the answer is complete.
        self.status = 0
        self.keep_alive = False

    def begin(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes, root: str = TOPICS
    ) -> bytes:
        """Return the bytes of the next request. Its path and headers are escaped already."""
        self.status, self.keep_alive = 0, False
        self._fields.clear()
        head = f"{method} {self._prefix}{root}{path} HTTP/1.1\r\n{self._headers}"
        for name, value in headers.items():
            head += f"{name}: {value}\r\n"
        if method != "GET":
            head += f"Content-Length: {len(body)}\r\n"
        return SecretBytes(f"{head}\r\n".encode() + body)

    def feed(self, data: bytes) -> None:
        """Take a part of the answer. An empty one stands for the end of the connection."""
        if data:
            try:
                self._parser.feed_data(data)
            except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
                raise Broken(error) from error
        elif self._body:
            # An answer without a length ends so. One that is cut off is no JSON.
            self.status = self._parser.get_status_code()
        else:
            raise Broken("Server disconnected")

    def on_message_complete(self) -> None:
        if (status := self._parser.get_status_code()) >= 200:  # the real one follows a 1xx
            self.status, self.keep_alive = status, self._parser.should_keep_alive()

    def header(self, lower_name: bytes) -> str | None:
        for name in self._fields:
            if name.lower() == lower_name:
                return self._fields[name].decode(errors="replace")
        return None

    def take_answer(self) -> Response:
        body = b"".join(self._body)
        self._body.clear()
        return Response(self.status, body, self.header(b"mortarmq-lineage"))
