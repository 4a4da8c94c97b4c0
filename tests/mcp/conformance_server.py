"""A server for the MCP conformance suites that uses Cortex's transports. Run it as a script.

It has only the tools, resources and prompts that the suites require, so only the transports are tested.
"""

import asyncio
import hashlib
import hmac
import json
import os
import sys
from collections.abc import Awaitable, Callable
from typing import Any

from mcp.server.caching import CacheableMethod, CacheHint
from mcp.server.context import ServerRequestContext
from mcp.server.lowlevel import Server
from mcp.server.subscriptions import InMemorySubscriptionBus, ListenHandler, PromptsListChanged, ToolsListChanged
from mcp.shared.exceptions import MCPError
from mcp.shared.message import ServerMessageMetadata
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex import settings
from cortex.mcp.transports.authentication import IncomingMessage
from cortex.mcp.transports.http import McpHttpApp
from cortex.server import server as serving
from cortex.server.headers import decode_headers
from cortex.server.host_check import HostCheck
from mcp import types

Calling = ServerRequestContext[Any, Any]
Answer = dict[str, Any]
Tool = Callable[[Calling, Answer], Awaitable[Answer]]

IMAGE = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8DwHwAFBQIAX8jx0gAAAABJRU5ErkJggg=="
AUDIO = "UklGRiYAAABXQVZFZm10IBAAAAABAAEAQB8AAAB9AAACABAAZGF0YQIAAAA="
PNG = {"type": "image", "data": IMAGE, "mimeType": "image/png"}
BUS = InMemorySubscriptionBus()
SECRET = os.urandom(32)
MISSING_CAPABILITY = -32021


def text(said: str) -> Answer:
    return {"type": "text", "text": said}


def embedded(uri: str, kind: str, said: str) -> Answer:
    return {"type": "resource", "resource": {"uri": uri, "mimeType": kind, "text": said}}


def done(*content: Answer, **more: Any) -> Answer:
    return {"content": list(content), "resultType": "complete", **more}


def says(*content: Answer, **more: Any) -> Tool:
    async def tool(_calling: Calling, _params: Answer) -> Answer:
        return done(*content, **more)

    return tool


async def with_logging(calling: Calling, _params: Answer) -> Answer:
    for said in ("Tool execution started", "Tool processing data", "Tool execution completed"):
        if calling.protocol_version < "2026":
            note = types.LoggingMessageNotification(
                params=types.LoggingMessageNotificationParams(level="info", data=said)
            )
            await calling.session.send_notification(note, related_request_id=calling.request_id)
        await asyncio.sleep(0.05)
    return done(text("Logged."))


async def with_progress(calling: Calling, _params: Answer) -> Answer:
    for percent in (0, 50, 100):
        await calling.session.report_progress(percent, 100)
        await asyncio.sleep(0.05)
    return done(text("Done."))


async def sampling(calling: Calling, params: Answer) -> Answer:
    said = types.SamplingMessage(
        role="user", content=types.TextContent(type="text", text=params["arguments"]["prompt"])
    )
    asked = types.CreateMessageRequest(params=types.CreateMessageRequestParams(messages=[said], max_tokens=100))
    answer = await calling.session.send_request(asked, types.CreateMessageResult, metadata=within(calling))
    return done(text(f"LLM response: {getattr(answer.content, 'text', '')}"))


def within(calling: Calling) -> ServerMessageMetadata:
    return ServerMessageMetadata(related_request_id=calling.request_id)


def eliciting(properties: Answer, message: str = "Please say") -> Tool:
    async def tool(calling: Calling, params: Answer) -> Answer:
        schema = {"type": "object", "properties": properties, "required": list(properties)}
        asked = types.ElicitRequest(
            params=types.ElicitRequestFormParams(
                message=(params.get("arguments") or {}).get("message", message), requested_schema=schema
            )
        )
        answer = await calling.session.send_request(asked, types.ElicitResult, metadata=within(calling))
        return done(text(f"Elicitation completed: action={answer.action}, content={json.dumps(answer.content)}"))

    return tool


DEFAULTS = {
    "name": {"type": "string", "default": "John Doe"},
    "age": {"type": "integer", "default": 30},
    "score": {"type": "number", "default": 95.5},
    "status": {"type": "string", "enum": ["active", "inactive", "pending"], "default": "active"},
    "verified": {"type": "boolean", "default": True},
}


def titled(*names: str) -> list[Answer]:
    return [{"const": name, "title": name.title()} for name in names]


ENUMS = {
    "untitledSingle": {"type": "string", "enum": ["option1", "option2", "option3"]},
    "titledSingle": {"type": "string", "oneOf": titled("value1", "value2", "value3")},
    "legacyEnum": {"type": "string", "enum": ["opt1", "opt2", "opt3"], "enumNames": ["One", "Two", "Three"]},
    "untitledMulti": {"type": "array", "items": {"type": "string", "enum": ["option1", "option2", "option3"]}},
    "titledMulti": {"type": "array", "items": {"anyOf": titled("value1", "value2", "value3")}},
}


# In the sessionless protocol version, the server requests input in its result, and the client repeats the call with it.


def form(message: str, name: str, kind: str = "string") -> Answer:
    schema = {"type": "object", "properties": {name: {"type": kind}}, "required": [name]}
    return {"method": "elicitation/create", "params": {"message": message, "requestedSchema": schema}}


def sample(said: str, most: int) -> Answer:
    messages = [{"role": "user", "content": text(said)}]
    return {"method": "sampling/createMessage", "params": {"messages": messages, "maxTokens": most}}


ROOTS = {"method": "roots/list", "params": {}}
NAME = form("What is your name?", "name")


def sealed(step: str) -> str:
    return f"{step}.{hmac.new(SECRET, step.encode(), hashlib.sha256).hexdigest()}"


def opened(state: Any) -> str | None:
    if state is None:
        return None
    step = str(state).partition(".")[0]
    if not hmac.compare_digest(sealed(step), str(state)):
        raise MCPError(code=types.INVALID_PARAMS, message="the state was changed")
    return step


def asking(*rounds: dict[str, Answer], keeps: bool = True, says: str = "state-ok") -> Tool:
    """Return a tool that requests each round of input in turn. The request state records the current round."""

    async def tool(_calling: Calling, params: Answer) -> Answer:
        step = opened(params.get("requestState")) if keeps else None
        given = params.get("inputResponses") or {}
        number = int(step or 0)
        if all(name in given and isinstance(given[name], dict) and given[name] for name in rounds[number]):
            number += 1
        if number == len(rounds):
            return done(text(f"{says} {json.dumps(given)}"))
        more = {"requestState": sealed(str(number))} if keeps else {}
        return {"resultType": "input_required", "inputRequests": rounds[number], **more}

    return tool


async def what_the_client_can(calling: Calling, params: Answer) -> Answer:
    can = calling.session.client_capabilities
    asked = {"sampled": sample("Say something", 50)} if can and can.sampling else {}
    asked |= {"told": NAME} if can and can.elicitation else {}
    return {"resultType": "input_required", "inputRequests": asked}


async def missing_capability(calling: Calling, params: Answer) -> Answer:
    can = calling.session.client_capabilities
    if can is None or can.sampling is None:
        raise MCPError(
            code=MISSING_CAPABILITY,
            message="the client cannot sample",
            data={"requiredCapabilities": {"sampling": {}}},
        )
    return done(text("It can."))


def changing(event: Any) -> Tool:
    async def tool(_calling: Calling, _params: Answer) -> Answer:
        await BUS.publish(event)
        return done(text("Changed."))

    return tool


TOOLS: dict[str, Tool] = {
    "test_simple_text": says(text("This is a simple text response for testing.")),
    "test_image_content": says(PNG),
    "test_audio_content": says({"type": "audio", "data": AUDIO, "mimeType": "audio/wav"}),
    "test_embedded_resource": says(
        embedded("test://embedded-resource", "text/plain", "This is an embedded resource content.")
    ),
    "test_multiple_content_types": says(
        text("Multiple content types test:"),
        PNG,
        embedded("test://mixed-content-resource", "application/json", '{"test":"data","value":123}'),
    ),
    "test_error_handling": says(text("This tool intentionally returns an error for testing"), isError=True),
    "test_tool_with_logging": with_logging,
    "test_logging_tool": with_logging,
    "test_tool_with_progress": with_progress,
    "test_streaming_elicitation": with_progress,
    "test_reconnection": with_progress,
    "test_sampling": sampling,
    "test_elicitation": eliciting({"username": {"type": "string"}, "email": {"type": "string"}}),
    "test_elicitation_sep1034_defaults": eliciting(DEFAULTS),
    "test_elicitation_sep1330_enums": eliciting(ENUMS),
    "test_missing_capability": missing_capability,
    "test_trigger_tool_change": changing(ToolsListChanged()),
    "test_trigger_prompt_change": changing(PromptsListChanged()),
    "test_input_required_result_elicitation": asking({"user_name": NAME}, keeps=False, says="Hello,"),
    "test_input_required_result_sampling": asking(
        {"capital_question": sample("What is the capital of France?", 100)}, keeps=False
    ),
    "test_input_required_result_list_roots": asking({"client_roots": ROOTS}, keeps=False),
    "test_input_required_result_request_state": asking({"confirm": form("Please confirm", "ok", "boolean")}),
    "test_input_required_result_multiple_inputs": asking(
        {"user_name": NAME, "greeting": sample("Generate a greeting", 50), "client_roots": ROOTS}
    ),
    "test_input_required_result_multi_round": asking(
        {"step1": form("Step 1: What is your name?", "name")},
        {"step2": form("Step 2: What is your favorite color?", "color")},
    ),
    "test_input_required_result_tampered_state": asking({"confirm": form("Please confirm", "ok", "boolean")}),
    "test_input_required_result_capabilities": what_the_client_can,
    "test_headers": says(text("Heard.")),
    "json_schema_2020_12_tool": says(text("Kept.")),
}
ARGUMENTS = {"test_sampling": "prompt", "test_elicitation": "message"}
HEADED = {"type": "object", "properties": {"region": {"type": "string", "x-mcp-header": "Region"}}}
RESOURCES = {
    "test://static-text": {"mimeType": "text/plain", "text": "This is the content of the static text resource."},
    "test://static-binary": {"mimeType": "image/png", "blob": IMAGE},
    "test://watched-resource": {"mimeType": "text/plain", "text": "Watched"},
}
PROMPTS: dict[str, tuple[str, ...]] = {
    "test_simple_prompt": (),
    "test_prompt_with_arguments": ("arg1", "arg2"),
    "test_prompt_with_embedded_resource": ("resourceUri",),
    "test_prompt_with_image": (),
    "test_input_required_result_prompt": (),
}


SCHEMA = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "type": "object",
    "$defs": {
        "address": {
            "$anchor": "addressDef",
            "type": "object",
            "properties": {"street": {"type": "string"}, "city": {"type": "string"}},
        }
    },
    "properties": {
        "name": {"type": "string"},
        "address": {"$ref": "#/$defs/address"},
        "contactMethod": {"type": "string", "enum": ["phone", "email"]},
        "phone": {"type": "string"},
        "email": {"type": "string"},
    },
    "allOf": [{"anyOf": [{"required": ["phone"]}, {"required": ["email"]}]}],
    "if": {"properties": {"contactMethod": {"const": "phone"}}, "required": ["contactMethod"]},
    "then": {"required": ["phone"]},
    "else": {"required": ["email"]},
    "additionalProperties": False,
}
SCHEMAS = {"test_headers": HEADED, "json_schema_2020_12_tool": SCHEMA}


def schema(name: str) -> Answer:
    if name in SCHEMAS:
        return SCHEMAS[name]
    argument = ARGUMENTS.get(name)
    return {"type": "object"} | ({"properties": {argument: {"type": "string"}}} if argument else {})


async def list_tools(_calling: Calling, _params: Any) -> Answer:
    return {"tools": [{"name": name, "description": name, "inputSchema": schema(name)} for name in TOOLS]}


async def call(calling: Calling, params: types.CallToolRequestParams) -> Answer:
    if params.name not in TOOLS:
        raise MCPError(code=types.INVALID_PARAMS, message=f"Unknown tool: {params.name}")
    return await TOOLS[params.name](calling, dict(calling.params or {}))


async def list_resources(_calling: Calling, _params: Any) -> Answer:
    return {"resources": [{"uri": uri, "name": uri, "description": uri} for uri in RESOURCES]}


async def list_templates(_calling: Calling, _params: Any) -> Answer:
    return {"resourceTemplates": [{"uriTemplate": "test://template/{id}/data", "name": "template"}]}


async def read(_calling: Calling, params: types.ReadResourceRequestParams) -> Answer:
    uri = str(params.uri)
    if uri.startswith("test://template/"):
        number = uri.split("/")[3]
        said = json.dumps({"id": number, "templateTest": True, "data": f"Data for ID: {number}"})
        return {"contents": [{"uri": uri, "mimeType": "application/json", "text": said}]}
    if uri not in RESOURCES:
        raise MCPError(code=types.INVALID_PARAMS, message="Resource not found", data={"uri": uri})
    return {"contents": [{"uri": uri, **RESOURCES[uri]}]}


async def nothing(_calling: Calling, _params: Any) -> Answer:
    return {}


async def list_prompts(_calling: Calling, _params: Any) -> Answer:
    named = {name: [{"name": part, "required": True} for part in parts] for name, parts in PROMPTS.items()}
    return {"prompts": [{"name": name, "description": name, "arguments": parts} for name, parts in named.items()]}


async def prompt(calling: Calling, params: types.GetPromptRequestParams) -> Answer:
    given = params.arguments or {}
    if params.name == "test_input_required_result_prompt":
        asked = {"user_context": form("What context should the prompt use?", "context")}
        answer = await asking(asked, keeps=False)(calling, dict(calling.params or {}))
        if answer["resultType"] == "input_required":
            return answer
    content = {
        "test_simple_prompt": [text("This is a simple prompt for testing.")],
        "test_prompt_with_arguments": [
            text(f"Prompt with arguments: arg1='{given.get('arg1')}', arg2='{given.get('arg2')}'")
        ],
        "test_prompt_with_embedded_resource": [
            embedded(given.get("resourceUri", ""), "text/plain", "Embedded resource content for testing."),
            text("Please process the embedded resource above."),
        ],
        "test_prompt_with_image": [PNG, text("Please analyze the image above.")],
        "test_input_required_result_prompt": [text("A prompt with context.")],
    }[params.name]
    return {"messages": [{"role": "user", "content": part} for part in content]}


async def complete(_calling: Calling, _params: Any) -> Answer:
    return {"completion": {"values": [], "total": 0, "hasMore": False}}


def complete_by_itself(handler: Callable[[Calling, Any], Awaitable[Any]]) -> Callable[[Calling, Any], Awaitable[Any]]:
    """Wrap a handler to add `resultType`, which only the newest protocol version has."""

    async def answered(calling: Calling, params: Any) -> Any:
        result = await handler(calling, params)
        newest = calling.protocol_version > "2026"
        return {"resultType": "complete", **result} if newest and isinstance(result, dict) else result

    return answered


CACHED: tuple[CacheableMethod, ...] = (
    "tools/list",
    "resources/list",
    "resources/templates/list",
    "resources/read",
    "prompts/list",
)


def build() -> Server[Any]:
    hints = {method: CacheHint(ttl_ms=60_000) for method in CACHED}
    server: Server[Any] = Server("conformance", version="1", cache_hints=hints)
    for method, kind, handler in (
        ("tools/list", types.PaginatedRequestParams, list_tools),
        ("tools/call", types.CallToolRequestParams, call),
        ("resources/list", types.PaginatedRequestParams, list_resources),
        ("resources/templates/list", types.PaginatedRequestParams, list_templates),
        ("resources/read", types.ReadResourceRequestParams, read),
        ("resources/subscribe", types.SubscribeRequestParams, nothing),
        ("resources/unsubscribe", types.UnsubscribeRequestParams, nothing),
        ("prompts/list", types.PaginatedRequestParams, list_prompts),
        ("prompts/get", types.GetPromptRequestParams, prompt),
        ("completion/complete", types.CompleteRequestParams, complete),
        ("logging/setLevel", types.SetLevelRequestParams, nothing),
        ("subscriptions/listen", types.SubscriptionsListenRequestParams, ListenHandler(BUS)),
    ):
        server.add_request_handler(method, kind, complete_by_itself(handler))
    return server


class Everybody:
    """An authenticator that accepts every caller, because the suites send no API keys."""

    def authenticate(self, scope: Scope) -> IncomingMessage:
        return IncomingMessage(decode_headers(scope["headers"]))

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        pass

    def still_valid(self, incoming: IncomingMessage) -> bool:
        return True


CHOSEN = settings.load(environ={"HOME": "/nowhere"})


class Lazy:
    """An ASGI application that is created on first use, in the event loop that serves it."""

    app: ASGIApp | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self.app is None:
            self.app = McpHttpApp(build(), Everybody())
        await self.app(scope, receive, send)


async def main() -> None:
    listening = serving.listen("127.0.0.1", 0)

    async def ending() -> None:
        pass

    await serving.serve(
        HostCheck(Lazy(), CHOSEN),
        CHOSEN,
        listening,
        lambda: print(serving.get_socket_url(listening, tls=False), flush=True),
        ending,
    )


if __name__ == "__main__":
    asyncio.run(main())
    sys.exit(0)
