"""A connection on which a blocked caller sends its own request.

For a lone publish, the way through the I/O thread and aiohttp takes longer than
the broker and its disk. This one resolves no name and retries nothing: it
connects where aiohttp has just been, and leaves each failure to `Http.request`.
"""

from __future__ import annotations

import select
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, TypeVar

import aiohttp
import httptools
from aiohttp.http import SERVER_SOFTWARE
from yarl import URL

from .._host import forks_unsafely, is_green
from .._loop import SIGNAL_CHECK_SECONDS

T = TypeVar("T")

# As in aiohttp. A firewall may have forgotten an older connection, and a name may have moved.
_FRESH_SECONDS = 15
_CONNECT_SECONDS = 1
_READ_BYTES_MAX = 16 << 10


class Broken(Exception):
    """The connection has failed, or has been silent for too long."""


class _Route(NamedTuple):
    url: URL
    address: tuple[Any, ...]
    tls: ssl.SSLObject | None
    used: float


class Connector(aiohttp.TCPConnector):
    """Remembers where its last request went."""

    route: _Route | None = None

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Any:
        connection = await super().connect(req, *args, **options)
        transport = connection.transport
        if transport and (address := transport.get_extra_info("peername")):
            tls = transport.get_extra_info("ssl_object")
            self.route = _Route(req.url, address, tls, time.monotonic())
        return connection


class _Response:
    """Collects what httptools has parsed."""

    def __init__(self) -> None:
        self.parser = httptools.HttpResponseParser(self)
        self.body: list[bytes] = []
        self.status = 0  # once it is complete
        self.keep_alive = False

    def on_body(self, part: bytes) -> None:
        self.body.append(part)

    def on_message_complete(self) -> None:
        if (status := self.parser.get_status_code()) >= 200:  # the real one follows a 1xx
            self.status, self.keep_alive = status, self.parser.should_keep_alive()


class Direct:
    """The direct connection of a client in one process. It is for one thread at a time."""

    def __init__(self, connector: Connector) -> None:
        self._connector = connector
        self._socket: socket.socket | None = None
        self._url = ""
        self._used = 0.0
        self._rest_until = 0.0

    def open(self, url: str, deadline: float, on_poll: Callable[[], None]) -> bool:
        """Report whether `post` can reach this address now."""
        self._on_poll = on_poll
        # A green socket belongs to the thread that has made it.
        if is_green() or socket.socket.__module__ != "socket" or not hasattr(select, "poll"):
            return False
        now = time.monotonic()
        # An idle socket that is readable has ended, or has a proxy's 408.
        is_fresh = self._socket and url == self._url and now - self._used < _FRESH_SECONDS
        if is_fresh and not self._poll(select.POLLIN, 0):
            return True
        self.close()

        route = self._connector.route
        if not route or now - route.used > _FRESH_SECONDS or now < self._rest_until:
            return False
        if route.url.origin() != URL(url).origin() or forks_unsafely():
            return False
        try:
            self._connect(url, route, min(now + _CONNECT_SECONDS, (now + deadline) / 2))
        except Broken:
            self.close()
            self._rest_until = now + _FRESH_SECONDS
            return False
        return True

    def _connect(self, url: str, route: _Route, deadline: float) -> None:
        def begin() -> socket.socket:
            family = socket.AF_INET if len(route.address) == 2 else socket.AF_INET6
            self._socket = socket.socket(family)
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            self._socket.connect_ex(route.address)
            return self._socket

        plain = self._call(begin, select.POLLOUT, deadline)
        self._wait(select.POLLOUT, deadline)
        self._call(plain.getpeername, select.POLLOUT, deadline)  # fails unless it is connected
        if tls := route.tls:
            wrap = partial(
                tls.context.wrap_socket,
                plain,
                server_hostname=tls.server_hostname,
                do_handshake_on_connect=False,
            )
            self._socket = secure = self._call(wrap, select.POLLIN, deadline)
            self._call(secure.do_handshake, select.POLLIN, deadline)
        parts = URL(url)
        self._prefix = parts.raw_path.rstrip("/")
        # A firewall is to treat all of our requests alike.
        self._headers = f"Host: {parts.raw_authority}\r\nUser-Agent: {SERVER_SOFTWARE}\r\n"
        self._response = _Response()
        self._url = url

    def post(
        self, path: str, headers: Mapping[str, str], body: bytes, deadline: float
    ) -> tuple[int, bytes]:
        """Send a request after `open`, and return the status and the body of its answer."""
        head = f"POST {self._prefix}{path} HTTP/1.1\r\n{self._headers}"
        for name, value in headers.items():
            head += f"{name}: {value}\r\n"
        request = f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body
        response = self._response
        response.status, response.keep_alive = 0, False
        response.body.clear()
        try:
            self._exchange(request, response, deadline)
        finally:
            # Also after Ctrl-C, or the next request would get this one's answer.
            if not response.keep_alive:
                self.close()
        self._used = time.monotonic()
        return response.status, b"".join(response.body)

    def _exchange(self, request: bytes, response: _Response, deadline: float) -> None:
        assert self._socket
        send, read = self._socket.send, partial(self._socket.recv, _READ_BYTES_MAX)
        while request:
            request = request[self._call(partial(send, request), select.POLLOUT, deadline) :]
        self._wait(select.POLLIN, deadline)
        while not response.status:
            if data := self._call(read, select.POLLIN, deadline):
                try:
                    response.parser.feed_data(data)
                except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
                    raise Broken(error) from error
            elif response.body:
                # An answer without a length ends so. One that is cut off is no JSON.
                response.status = response.parser.get_status_code()
            else:
                raise Broken("Server disconnected")

    def _call(self, call: Callable[[], T], event: int, deadline: float) -> T:
        """Repeat a call of the socket until it does not have to wait for an event."""
        while True:
            try:
                return call()
            except ssl.SSLWantReadError:
                event = select.POLLIN
            except ssl.SSLWantWriteError:
                event = select.POLLOUT
            except BlockingIOError:
                pass
            except OSError as error:
                if error.errno is None:  # such as the TimeoutError of a signal's handler
                    raise
                raise Broken(error) from error
            self._wait(event, deadline)

    def _wait(self, event: int, deadline: float) -> None:
        while not self._poll(event, min(deadline - time.monotonic(), SIGNAL_CHECK_SECONDS)):
            self._on_poll()
            # A poll does not look again after a signal's handler has used up its time.
            if time.monotonic() >= deadline and not self._poll(event, 0):
                raise Broken("no answer in time")

    def _poll(self, event: int, seconds: float) -> bool:
        assert self._socket
        poll = select.poll()
        poll.register(self._socket, event)
        return bool(poll.poll(max(seconds, 0) * 1000))

    def close(self) -> None:
        self._url = ""
        if self._socket:
            self._socket.close()
            self._socket = None
