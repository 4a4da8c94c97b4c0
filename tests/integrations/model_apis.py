"""A mock of the model APIs that real clients use, on loopback: a model that makes given tool calls."""

import json
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal

Json = dict[str, Any]
# A tool's name and its arguments. Codex's patch tool takes a text instead.
# A function derives the arguments from the client's first request.
ToolCall = tuple[str, Any]

TOOL_SEARCHES_MAX = 10
# A subagent that is given this task makes no calls.
SUBAGENT_TASK = "Count the files"

# The bodies of the status 429 with which the APIs report a usage limit.
ANTHROPIC_LIMIT = {
    "type": "error",
    "error": {"type": "rate_limit_error", "message": "This request would exceed your account's rate limit."},
}
OPENAI_LIMIT = {
    "error": {"type": "usage_limit_reached", "message": "The usage limit has been reached", "plan_type": "plus"}
}
GEMINI_LIMIT = {
    "error": {
        "code": 429,
        "status": "RESOURCE_EXHAUSTED",
        "message": "You exceeded your current quota.",
        "details": [
            {
                "@type": "type.googleapis.com/google.rpc.QuotaFailure",
                "violations": [{"quotaId": "GenerateRequestsPerDayPerProjectPerModel"}],
            }
        ],
    }
}
LIMIT_HEADERS = {
    "content-type": "application/json",
    "x-should-retry": "false",
    "anthropic-ratelimit-unified-status": "rejected",
    "anthropic-ratelimit-unified-representative-claim": "five_hour",
}


@dataclass
class ScriptedModel:
    """Makes `calls` one by one. `tools` and `results` are those of Cortex in the client's last request.

    `first_request` is the first one that offers any tool. In Codex's code mode, `declarations` replaces `tools`.
    The model says `remark` before its last call. `ending` is its response once all calls are done, which sets `is_done`.
    `answer` is the text of that response. Gemini CLI is told that its request had `prompt_tokens`, and gets `summary`
    when it compresses the conversation.
    """

    calls: list[ToolCall]
    url: str = ""
    tools: list[Json] = field(default_factory=list)
    results: list[str] = field(default_factory=list)
    first_request: str = ""
    declarations: str = ""
    requests: list[str] = field(default_factory=list)
    remark: str = ""
    answer: str = "Done."
    prompt_tokens: int = 1
    summary: str = ""
    ending: Literal["answer", "limit", "silence"] = "answer"
    is_done: threading.Event = field(default_factory=threading.Event)

    def get_remark(self) -> str:
        """Return the text that comes before the next call."""
        return self.remark if len(self.results) == len(self.calls) - 1 else ""

    def make_call(self, number: int) -> ToolCall:
        name, arguments = self.calls[number]
        return name, arguments(self.first_request) if callable(arguments) else arguments

    def next_call(self, tools: list[Json], results: list[Any]) -> ToolCall | None:
        """Return the next tool's name in the client and its arguments, or None if there is nothing to call."""
        ours = [tool for tool in tools if "cortex_" in tool.get("name", "")]
        if not ours:
            return None
        self.tools, self.results = ours, [text_of(result) for result in results]
        if len(results) >= len(self.calls):
            self.is_done.set()
            return None
        name, arguments = self.make_call(len(results))
        return next(tool["name"] for tool in tools if tool["name"].endswith(name)), arguments


def is_from_subagent(request: str) -> bool:
    return SUBAGENT_TASK in request and "Go on" not in request


def text_of(result: str | list[Json]) -> str:
    return result if isinstance(result, str) else "\n".join(block["text"] for block in result)


def anthropic_events(model: ScriptedModel, request: Json) -> list[Json]:
    blocks = [block for turn in request["messages"] if isinstance(turn["content"], list) for block in turn["content"]]
    called = {block["id"]: block["name"] for block in blocks if block["type"] == "tool_use"}
    results = [block["content"] for block in blocks if called.get(block.get("tool_use_id")) not in {None, "ToolSearch"}]
    tools = request.get("tools", [])
    call = model.next_call(tools, results)
    if tools and not model.tools and len(called) < TOOL_SEARCHES_MAX:
        # Claude Code lists a server's tools once the model has searched for them, which waits for the server.
        call = "ToolSearch", {"query": "+cortex", "max_results": 10}
    block: Json = {"type": "text", "text": ""}
    delta = {"type": "text_delta", "text": model.answer}
    if call:
        block = {"type": "tool_use", "id": f"toolu_{len(called)}", "name": call[0], "input": {}}
        delta = {"type": "input_json_delta", "partial_json": json.dumps(call[1])}
    contents = [(block, delta)]
    if remark := model.get_remark():
        contents.insert(0, ({"type": "text", "text": ""}, {"type": "text_delta", "text": remark}))
    usage = {"input_tokens": 1, "output_tokens": 1}
    # Claude Code joins messages that have the same id, even across turns.
    head = {"id": f"msg_{uuid.uuid4().hex}", "type": "message", "role": "assistant", "model": request["model"]}
    events = [{"type": "message_start", "message": head | {"content": [], "usage": usage}}]
    for index, (block, delta) in enumerate(contents):
        events.append({"type": "content_block_start", "index": index, "content_block": block})
        events.append({"type": "content_block_delta", "index": index, "delta": delta})
        events.append({"type": "content_block_stop", "index": index})
    return [
        *events,
        {"type": "message_delta", "delta": {"stop_reason": "tool_use" if call else "end_turn"}, "usage": usage},
        {"type": "message_stop"},
    ]


def list_response_events(model: ScriptedModel, item: Json) -> list[Json]:
    items = [item]
    if remark := model.get_remark():
        content = [{"type": "output_text", "text": remark}]
        items.insert(0, {"type": "message", "role": "assistant", "phase": "commentary", "content": content})
    return [
        *({"type": "response.output_item.done", "item": item} for item in items),
        {"type": "response.completed", "response": {"id": f"resp_{len(model.results)}"}},
    ]


def list_call_outputs(request: Json) -> list[Any]:
    """Return the results of the model's calls. Codex also sends a goal as an output, which belongs to no call."""
    return [item["output"] for item in request["input"] if "output" in item and item.get("call_id")]


def code_mode_events(model: ScriptedModel, request: Json) -> list[Json]:
    """Codex's newer models have one tool that runs JavaScript. Its description declares the other tools."""
    groups = [group for item in request["input"] if item.get("type") == "additional_tools" for group in item["tools"]]
    runner = next(tool for group in groups for tool in group.get("tools", []) if tool["name"] == "exec")
    model.declarations = runner["description"].partition("## mcp__cortex\n")[2]
    outputs = list_call_outputs(request)
    model.results = [text_of(output) for output in outputs]
    item: Json = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": model.answer}]}
    if model.declarations and len(outputs) < len(model.calls):
        name, arguments = model.make_call(len(outputs))
        tool = f"mcp__cortex__{name}" if name.startswith("cortex_") else name
        script = f"text(await tools.{tool}({json.dumps(arguments)}))"
        item = {"type": "custom_tool_call", "call_id": f"call_{len(outputs)}", "name": "exec", "input": script}
        if name.endswith("_agent"):
            item = {"type": "function_call", "call_id": item["call_id"], "namespace": "collaboration"}
            item |= {"name": name, "arguments": json.dumps(arguments)}
    elif model.declarations:
        model.is_done.set()
    return list_response_events(model, item)


def openai_events(model: ScriptedModel, request: Json) -> list[Json]:
    if "tools" not in request:
        return code_mode_events(model, request)
    results = list_call_outputs(request)
    group = next((tool for tool in request["tools"] if "cortex" in tool.get("name", "")), {})
    item: Json = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": model.answer}]}
    own = [tool for tool in request["tools"] if tool.get("type") in ("function", "custom")]
    if call := model.next_call([*group.get("tools", []), *own], results):
        item = {"type": "function_call", "call_id": f"call_{len(results)}"}
        item |= {"namespace": group["name"]} if "cortex_" in call[0] else {}
        item |= {"name": call[0], "arguments": json.dumps(call[1])}
        if isinstance(call[1], str):
            item = {"type": "custom_tool_call", "call_id": item["call_id"], "name": call[0], "input": call[1]}
    return list_response_events(model, item)


def gemini_events(model: ScriptedModel, request: Json) -> list[Json]:
    parts = [part for turn in request["contents"] for part in turn["parts"]]
    results = ["\n".join(part["functionResponse"]["response"].values()) for part in parts if "functionResponse" in part]
    tools = [tool for group in request.get("tools", []) for tool in group.get("functionDeclarations", [])]
    call = model.next_call(tools, results)
    part = {"functionCall": {"name": call[0], "args": call[1]}} if call else {"text": model.answer}
    said = [{"text": remark}] if (remark := model.get_remark()) else []
    return [make_gemini_response([*said, part], model.prompt_tokens)]


def make_gemini_response(parts: list[Json], prompt_tokens: int = 1) -> Json:
    candidate = {"content": {"role": "model", "parts": parts}, "finishReason": "STOP"}
    return {"candidates": [candidate], "usageMetadata": {"promptTokenCount": prompt_tokens}}


def chat_events(model: ScriptedModel, request: Json) -> list[Json]:
    results = [message["content"] for message in request["messages"] if message["role"] == "tool"]
    delta: Json = {"role": "assistant", "content": model.answer}
    if call := model.next_call([tool.get("function", {}) for tool in request.get("tools", [])], results):
        function = {"name": call[0], "arguments": json.dumps(call[1])}
        tool_call = {"index": 0, "id": f"call_{len(results)}", "type": "function", "function": function}
        delta = {"role": "assistant", "content": model.get_remark() or None, "tool_calls": [tool_call]}
    head = {"id": f"chat_{len(results)}", "object": "chat.completion.chunk", "created": 1, "model": request["model"]}
    end = {"index": 0, "delta": {}, "finish_reason": "tool_calls" if call else "stop"}
    usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
    return [
        head | {"choices": [{"index": 0, "delta": delta, "finish_reason": None}]},
        head | {"choices": [end], "usage": usage},
    ]


APIS = {
    "/messages": anthropic_events,
    "/responses": openai_events,
    "/chat/completions": chat_events,
    ":streamGenerateContent": gemini_events,
}
LIMITS = {
    anthropic_events: ANTHROPIC_LIMIT,
    openai_events: OPENAI_LIMIT,
    chat_events: OPENAI_LIMIT,
    gemini_events: GEMINI_LIMIT,
}


@contextmanager
def serve_model(calls: list[ToolCall], **script: Any) -> Iterator[ScriptedModel]:
    """Run the mock until the block ends. As a proxy it refuses everything, so that no client reaches another host."""
    model = ScriptedModel(calls, **script)
    is_closing = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            api = next((api for end, api in APIS.items() if self.path.partition("?")[0].endswith(end)), None)
            if model.summary and self.path.endswith(":generateContent"):
                self.send_json(make_gemini_response([{"text": model.summary}]))
                return
            if api is None:
                self.send_error(404)
                return
            model.requests.append(body.decode())
            if not model.first_request and b'"description"' in body:
                model.first_request = body.decode()
            speaker = ScriptedModel([], tools=[{}]) if is_from_subagent(body.decode()) else model
            events = api(speaker, json.loads(body))
            if not model.is_done.is_set() or model.ending == "answer":
                self.send_events(events)
            elif model.ending == "limit":
                self.send_limit(LIMITS[api])
            else:
                is_closing.wait()

        def send_json(self, response: Json) -> None:
            self.send_response(200)
            self.send_header("content-type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

        def send_limit(self, error: Json) -> None:
            self.send_response(429)
            for name, value in LIMIT_HEADERS.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(json.dumps(error).encode())

        def send_events(self, events: list[Json]) -> None:
            self.send_response(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            for event in events:
                name = f"event: {event['type']}\n" if "type" in event else ""
                self.wfile.write(f"{name}data: {json.dumps(event)}\n\n".encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        model.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield model
        finally:
            is_closing.set()
            server.shutdown()
