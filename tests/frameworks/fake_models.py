"""Scripted responses in the formats of Anthropic's and OpenAI's APIs."""

import json
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from typing import Any

Json = dict[str, Any]
Responder = Callable[[Json], Json]


def list_tool_results(requests: list[Json]) -> list[Json]:
    """Return each request's new results. The SDK may leave out earlier messages, which the API remembers."""
    blocks = [block for request in requests if "messages" in request for block in request["messages"][-1]["content"]]
    return [block for block in blocks if isinstance(block, dict) and block["type"] == "tool_result"]


def script_anthropic(tool: str, inputs: list[Json]) -> Responder:
    """Call a tool once with each input, then finish."""
    steps = count()

    def respond(request: Json) -> Json:
        step = next(steps)
        block: Json = {"type": "text", "text": "Done."}
        if step < len(inputs):
            block = {"type": "tool_use", "id": f"toolu_{step}", "name": tool, "input": inputs[step]}
        return {
            "id": f"msg_{step}",
            "type": "message",
            "role": "assistant",
            "model": request["model"],
            "content": [block],
            "stop_reason": "tool_use" if step < len(inputs) else "end_turn",
            "usage": {"input_tokens": 1, "output_tokens": 1},
        }

    return respond


def respond_as_openai(request: Json, tool: str | None = None, arguments: str = "{}") -> Json:
    """Call the tool once, if one is named. Then repeat everything that the user has said."""
    items = request["input"]
    text = " | ".join(item["content"] for item in items if item.get("role") == "user")
    content = [{"type": "output_text", "text": text, "annotations": []}]
    output: Json = {"type": "message", "role": "assistant", "content": content}
    if tool and not any(item.get("type") == "function_call_output" for item in items):
        call_id = "call_" + "x7Kq9ZmT2vLp4RbN8cWy3HdJ"
        output = {"type": "function_call", "call_id": call_id, "name": tool, "arguments": arguments}
    output |= {"id": f"item_{len(items)}", "status": "completed"}
    return {"id": "resp_1", "object": "response", "created_at": 1, "model": request["model"], "output": [output]}


def encode_openai_stream(response: Json) -> bytes:
    """Encode a response as the events of OpenAI's Responses API, with one word in each delta."""
    [item] = response["output"]
    place = {"output_index": 0, "item_id": item["id"]}
    words = [word for part in item.get("content", ()) for word in re.findall(r"\s*\S+", part["text"])]
    events = [
        {"type": "response.created", "response": response},
        {"type": "response.output_item.added", "item": item, **place},
        *({"type": "response.output_text.delta", "delta": word, **place} for word in words),
        {"type": "response.output_item.done", "item": item, **place},
        {"type": "response.completed", "response": response | {"usage": {"input_tokens": 1, "output_tokens": 1}}},
    ]
    return "".join(f"data: {json.dumps(event)}\n\n" for event in events).encode()


@contextmanager
def serve_responses(respond: Responder) -> Iterator[tuple[str, list[Json]]]:
    """Answer on a loopback port. Yield the URL and the list of requests."""
    requests: list[Json] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            response = respond(requests[-1])
            is_stream = requests[-1].get("stream") and "output" in response
            body = encode_openai_stream(response) if is_stream else json.dumps(response).encode()
            self.send_response(400 if "error" in response else 200)
            self.send_header("Content-Type", "text/event-stream" if is_stream else "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()
            thread.join()
