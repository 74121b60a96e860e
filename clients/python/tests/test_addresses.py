import contextlib
import socket
import sys
import threading
from collections.abc import Iterator
from functools import partialmethod
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import ClassVar

import aiohttp
import pytest

from mortarmq import Client

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Node(BaseHTTPRequestHandler):
    """Keeps its connections open, and serves only if it is the leader."""

    protocol_version = "HTTP/1.1"
    leader = ""
    asked: ClassVar[list[str]] = []

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        host = self.connection.getsockname()[0]
        Node.asked.append(host)
        body = b'{"items":[{"job":"7","deduplicated":false}],"failed":0}'
        self.send_response_only(200 if host == Node.leader else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def url(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A name with three addresses. Each node has a free port, which the resolver supplies."""
    with contextlib.ExitStack() as stack:
        found = []
        for host in HOSTS:
            server = stack.enter_context(ThreadingHTTPServer((host, 0), Node))
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
            stack.callback(server.shutdown)
            found.append((socket.AF_INET, socket.SOCK_STREAM, 0, "", server.server_address))
        monkeypatch.setattr(aiohttp.connector, "DefaultResolver", aiohttp.ThreadedResolver)
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        # On a busy machine, aiohttp would skip an address that has not connected in 250 ms.
        patient = partialmethod(aiohttp.TCPConnector.__init__, happy_eyeballs_delay=None)
        monkeypatch.setattr(aiohttp.TCPConnector, "__init__", patient)
        yield "http://mq.test:7180"


@pytest.mark.skipif(sys.platform != "linux", reason="it needs several loopback addresses")
@pytest.mark.parametrize("fast", [True, False])
def test_one_name_for_all_nodes(url: str, fast: bool) -> None:
    """Goal: a client leaves an address that is connected but fails, and stays at the next."""
    with Client(url, fast_transport=fast) as client:
        for failed, leader in zip(HOSTS, HOSTS[1:] + HOSTS[:1], strict=True):
            Node.leader, Node.asked = leader, []
            for n in range(3):
                client.queue("jobs").publish(n)
            assert Node.asked == [failed, leader, leader, leader]
