"""A mock of OpenAI's chat completions, which counts its calls."""

import contextlib
import json
from collections import Counter
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

USAGE = {"prompt_tokens": 90, "completion_tokens": 10, "total_tokens": 100}


class Provider(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        #: The tool calls of each turn. After the last one, the model only answers.
        self.script: list[list[tuple[str, dict[str, object]]]] = []
        #: The HTTP errors with which the next requests fail.
        self.errors: list[int] = []
        #: It is called with the turn, in the middle of a streamed response.
        self.on_turn: Callable[[int], object] = int
        self.calls: Counter[int] = Counter()
        self.results: list[str] = []


class _Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        server = self.server
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        turn = sum(message["role"] == "assistant" for message in request["messages"])
        server.calls[turn] += 1
        server.results = [m["content"] for m in request["messages"] if m["role"] == "tool"]
        status = server.errors.pop(0) if server.errors else 200
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.end_headers()
        with contextlib.suppress(ConnectionError):
            if status == 200:
                self._respond(turn, request.get("stream", False))

    def _respond(self, turn: int, is_streamed: bool) -> None:
        script, count = self.server.script, self.server.calls.total()
        calls = [
            {"index": index, "id": f"call_{count}_{index}", "type": "function"}
            | {"function": {"name": name, "arguments": json.dumps(arguments)}}
            for index, (name, arguments) in enumerate(script[turn] if turn < len(script) else ())
        ]
        message = {"role": "assistant", "content": f"{turn}. ", "tool_calls": calls or None}
        end = "tool_calls" if calls else "stop"
        if not is_streamed:
            message["content"] = f"Turn {turn}. "
            self._send("%s", "chat.completion", USAGE, message=message, finish_reason=end)
            return
        event = ("data: %s\n\n", "chat.completion.chunk")
        self._send(*event, None, delta={"role": "assistant", "content": "Turn "})
        self.server.on_turn(turn)
        self._send(*event, USAGE, delta=message, finish_reason=end)
        self.wfile.write(b"data: [DONE]\n\n")

    def _send(self, frame: str, kind: str, usage: object, **choice: object) -> None:
        body = {"id": "1", "object": kind, "created": 1, "model": "mock", "usage": usage}
        self.wfile.write(
            (frame % json.dumps(body | {"choices": [{"index": 0, **choice}]})).encode()
        )

    def log_message(self, *_: Any) -> None:
        pass
