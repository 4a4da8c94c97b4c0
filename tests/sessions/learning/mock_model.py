"""A mock model on loopback. It serves OpenAI's chat API for `learn.url`, and the APIs of the real clients."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest.mock import patch

from cortex.sessions.learning.models import failures

Json = dict[str, Any]


@dataclass
class CutOff:
    """A reply that stopped at the model's output limit."""

    text: str


@dataclass
class RawResponse:
    """An HTTP response that is sent as it is, such as an error."""

    status: int
    body: Any = None
    headers: dict[str, str] = field(default_factory=dict)


# None closes the connection without a response.
Reply = str | CutOff | RawResponse | None


@dataclass
class MockModel:
    """Records each request. `reply` is a reply, or a function from the prompt to one. A test may replace it."""

    reply: Reply | Callable[[str], Reply]
    origin: str = ""
    requests: list[Json] = field(default_factory=list)
    headers: list[dict[str, str]] = field(default_factory=list)

    @property
    def url(self) -> str:
        return f"{self.origin}/v1"

    @property
    def environ(self) -> dict[str, str]:
        return {"CORTEX_LEARN_URL": self.url, "CORTEX_LEARN_MODEL": "mock"}

    @property
    def prompts(self) -> list[str]:
        return [read_prompt(request) for request in self.requests]


def read_prompt(request: Json) -> str:
    messages = request.get("messages") or request.get("input") or request["contents"]
    last = [message for message in messages if message.get("role") == "user"][-1]
    content = last.get("content") or last["parts"]
    return content if isinstance(content, str) else content[-1].get("text", "")


def build_chat_response(text: str, is_cut_off: bool = False) -> Json:
    message = {"role": "assistant", "content": text}
    return {"choices": [{"message": message, "finish_reason": "length" if is_cut_off else "stop"}]}


def build_anthropic_events(text: str, is_cut_off: bool) -> list[Json]:
    usage = {"input_tokens": 1, "output_tokens": 1}
    message = {"id": "msg_1", "type": "message", "role": "assistant", "model": "mock", "content": [], "usage": usage}
    return [
        {"type": "message_start", "message": message},
        {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
        {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "max_tokens" if is_cut_off else "end_turn"}, "usage": usage},
        {"type": "message_stop"},
    ]


def build_openai_events(text: str, is_cut_off: bool) -> list[Json]:
    item = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": text}]}
    end: Json = {"type": "response.completed", "response": {"id": "resp_1"}}
    if is_cut_off:
        end["type"] = "response.incomplete"
        end["response"]["incomplete_details"] = {"reason": "max_output_tokens"}
    return [{"type": "response.output_item.done", "item": item}, end]


def build_gemini_events(text: str, is_cut_off: bool) -> list[Json]:
    content = {"role": "model", "parts": [{"text": text}]}
    return [{"candidates": [{"content": content, "finishReason": "MAX_TOKENS" if is_cut_off else "STOP"}]}]


APIS: dict[str, Callable[..., Json | list[Json]]] = {
    "/chat/completions": build_chat_response,
    "/messages": build_anthropic_events,
    "/responses": build_openai_events,
    ":streamGenerateContent": build_gemini_events,
}


def encode_body(body: Any) -> tuple[str, str]:
    """Return the content type and the text. A list is a stream of events."""
    if not isinstance(body, list):
        return "application/json", json.dumps(body)
    text = ""
    for event in body:
        if "type" in event:
            text += f"event: {event['type']}\n"
        text += f"data: {json.dumps(event)}\n\n"
    return "text/event-stream", text


@contextmanager
def serve_replies(reply: Reply | Callable[[str], Reply] = "{}") -> Iterator[MockModel]:
    """Run the mock until the block ends. As a proxy it refuses everything, so that no client reaches another host."""
    model = MockModel(reply)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            api = next((api for end, api in APIS.items() if self.path.partition("?")[0].endswith(end)), None)
            if api is None:
                self.send_error(401 if self.path == "/oauth/token" else 404)
                return
            request = json.loads(body)
            model.requests.append(request)
            model.headers.append({name.lower(): value for name, value in self.headers.items()})
            response = model.reply(read_prompt(request)) if callable(model.reply) else model.reply
            if response is None:
                return
            if isinstance(response, str):
                response = RawResponse(200, api(response, is_cut_off=False))
            elif isinstance(response, CutOff):
                response = RawResponse(200, api(response.text, is_cut_off=True))
            kind, text = encode_body(response.body)
            with suppress(ConnectionError):  # the test has killed the caller
                self.send_response(response.status)
                for name, value in {"content-type": kind, **response.headers}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(text.encode())

        def log_message(self, *_: Any) -> None:
            pass

    without_pauses = patch.object(failures, "RETRIES", failures.RETRIES._replace(first_pause_seconds=0))
    with without_pauses, ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        model.origin = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield model
        finally:
            server.shutdown()
