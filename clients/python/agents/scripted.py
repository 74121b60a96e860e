"""A mock of OpenAI's and Anthropic's APIs, which gives a list of replies in their order."""

import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

JSON = dict[str, Any]


@dataclass
class Reply:
    text: str = ""
    calls: tuple[tuple[str, JSON], ...] = ()
    status: int = 200
    is_cut: bool = False
    #: A stream stops halfway until this is set, and is cut off if that never happens.
    resume: threading.Event | None = None


def call(tool: str, **arguments: object) -> Reply:
    return Reply(calls=((tool, arguments),))


class Scripted(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.play()

    def play(self, *replies: Reply | str | int) -> None:
        """A number is the status of an error. The last reply is repeated."""
        self.replies = replies
        self.requests: list[JSON] = []


class _Handler(BaseHTTPRequestHandler):
    server: Scripted

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append(request)
        reply = self.server.replies[: len(self.server.requests)][-1]
        if not isinstance(reply, Reply):
            reply = Reply(reply) if isinstance(reply, str) else Reply(status=reply)
        self.send_response(reply.status)
        self.send_header("content-type", "application/json")
        if reply.status == 429:
            self.send_header("retry-after-ms", "1")
        self.end_headers()
        api = _openai if "completions" in self.path else _anthropic
        whole, *events = api(reply, f"call_{len(request['messages'])}_")
        if reply.status != 200:
            self.wfile.write(b'{"error": {"type": "invalid_request_error", "message": "no"}}')
        elif not request.get("stream"):
            self.wfile.write(json.dumps(whole).encode()[: 50 if reply.is_cut else None])
        else:
            for index, event in enumerate(events):
                if index == 3 and (reply.is_cut or (reply.resume and not reply.resume.wait(20))):
                    return
                name = f"event: {event['type']}\n" if "type" in event else ""
                self.wfile.write(f"{name}data: {json.dumps(event)}\n\n".encode())

    def log_message(self, *_: Any) -> None:
        pass


def _tokens(text: str) -> list[str]:
    return [text[start : start + 4] for start in range(0, len(text), 4)]


def _openai(reply: Reply, id: str) -> Iterator[JSON]:
    """Yield the whole response, and then the events of its stream."""

    def body(kind: str, **choice: object) -> JSON:
        head = {"id": "1", "object": f"chat.{kind}", "created": 1, "model": "mock"}
        return head | {"choices": [{"index": 0, **choice}]}

    calls = [
        {"index": index, "id": f"{id}{index}", "type": "function"}
        | {"function": {"name": name, "arguments": json.dumps(arguments)}}
        for index, (name, arguments) in enumerate(reply.calls)
    ]
    usage = {"usage": {"prompt_tokens": 900, "completion_tokens": 100, "total_tokens": 1000}}
    message = {"role": "assistant", "tool_calls": calls or None}
    end = "tool_calls" if calls else "stop"
    yield body("completion", message=message | {"content": reply.text}, finish_reason=end) | usage
    for token in _tokens(reply.text):
        yield body("completion.chunk", delta={"content": token})
    yield body("completion.chunk", delta=message, finish_reason=end) | usage


def _anthropic(reply: Reply, id: str) -> Iterator[JSON]:
    blocks: list[JSON] = [{"type": "text", "text": reply.text}] if reply.text else []
    for index, (name, arguments) in enumerate(reply.calls):
        blocks.append({"type": "tool_use", "id": f"{id}{index}", "name": name, "input": arguments})
    usage = {"input_tokens": 900, "output_tokens": 100}
    message = {"id": "1", "type": "message", "role": "assistant", "model": "mock", "usage": usage}
    end = {"stop_reason": "tool_use" if reply.calls else "end_turn"}
    yield message | end | {"content": blocks}
    yield {"type": "message_start", "message": message | {"content": []}}
    for index, block in enumerate(blocks):
        if "text" in block:
            start = block | {"text": ""}
            deltas = [{"type": "text_delta", "text": token} for token in _tokens(reply.text)]
        else:
            start = block | {"input": {}}
            deltas = [{"type": "input_json_delta", "partial_json": json.dumps(block["input"])}]
        yield {"type": "content_block_start", "index": index, "content_block": start}
        for delta in deltas:
            yield {"type": "content_block_delta", "index": index, "delta": delta}
        yield {"type": "content_block_stop", "index": index}
    yield {"type": "message_delta", "delta": end, "usage": usage}
    yield {"type": "message_stop"}
