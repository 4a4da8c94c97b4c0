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
from cortex.server.host_check import HostCheck
from cortex.server.request_info import decode_headers
from mcp import types

RequestContext = ServerRequestContext[Any, Any]
Json = dict[str, Any]
Tool = Callable[[RequestContext, Json], Awaitable[Json]]

IMAGE = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8DwHwAFBQIAX8jx0gAAAABJRU5ErkJggg=="
AUDIO = "UklGRiYAAABXQVZFZm10IBAAAAABAAEAQB8AAAB9AAACABAAZGF0YQIAAAA="
PNG = {"type": "image", "data": IMAGE, "mimeType": "image/png"}
BUS = InMemorySubscriptionBus()
SECRET = os.urandom(32)
MISSING_CAPABILITY = -32021


def text(content: str) -> Json:
    return {"type": "text", "text": content}


def embed_resource(uri: str, kind: str, content: str) -> Json:
    return {"type": "resource", "resource": {"uri": uri, "mimeType": kind, "text": content}}


def tool_result(*content: Json, **more: Any) -> Json:
    return {"content": list(content), "resultType": "complete", **more}


def static_tool(*content: Json, **more: Any) -> Tool:
    async def tool(_ctx: RequestContext, _params: Json) -> Json:
        return tool_result(*content, **more)

    return tool


async def with_logging(ctx: RequestContext, _params: Json) -> Json:
    for content in ("Tool execution started", "Tool processing data", "Tool execution completed"):
        if ctx.protocol_version < "2026":
            note = types.LoggingMessageNotification(
                params=types.LoggingMessageNotificationParams(level="info", data=content)
            )
            await ctx.session.send_notification(note, related_request_id=ctx.request_id)
        await asyncio.sleep(0.05)
    return tool_result(text("Logged."))


async def with_progress(ctx: RequestContext, _params: Json) -> Json:
    for percent in (0, 50, 100):
        await ctx.session.report_progress(percent, 100)
        await asyncio.sleep(0.05)
    return tool_result(text("Done."))


async def request_sample(ctx: RequestContext, params: Json) -> Json:
    message = types.SamplingMessage(
        role="user", content=types.TextContent(type="text", text=params["arguments"]["prompt"])
    )
    request = types.CreateMessageRequest(params=types.CreateMessageRequestParams(messages=[message], max_tokens=100))
    result = await ctx.session.send_request(request, types.CreateMessageResult, metadata=related_metadata(ctx))
    return tool_result(text(f"LLM response: {getattr(result.content, 'text', '')}"))


def related_metadata(ctx: RequestContext) -> ServerMessageMetadata:
    return ServerMessageMetadata(related_request_id=ctx.request_id)


def elicitation_tool(properties: Json, message: str = "Please say") -> Tool:
    async def tool(ctx: RequestContext, params: Json) -> Json:
        schema = {"type": "object", "properties": properties, "required": list(properties)}
        request = types.ElicitRequest(
            params=types.ElicitRequestFormParams(
                message=(params.get("arguments") or {}).get("message", message), requested_schema=schema
            )
        )
        result = await ctx.session.send_request(request, types.ElicitResult, metadata=related_metadata(ctx))
        return tool_result(text(f"Elicitation completed: action={result.action}, content={json.dumps(result.content)}"))

    return tool


DEFAULTS = {
    "name": {"type": "string", "default": "John Doe"},
    "age": {"type": "integer", "default": 30},
    "score": {"type": "number", "default": 95.5},
    "status": {"type": "string", "enum": ["active", "inactive", "pending"], "default": "active"},
    "verified": {"type": "boolean", "default": True},
}


def make_titled_options(*names: str) -> list[Json]:
    return [{"const": name, "title": name.title()} for name in names]


ENUMS = {
    "untitledSingle": {"type": "string", "enum": ["option1", "option2", "option3"]},
    "titledSingle": {"type": "string", "oneOf": make_titled_options("value1", "value2", "value3")},
    "legacyEnum": {"type": "string", "enum": ["opt1", "opt2", "opt3"], "enumNames": ["One", "Two", "Three"]},
    "untitledMulti": {"type": "array", "items": {"type": "string", "enum": ["option1", "option2", "option3"]}},
    "titledMulti": {"type": "array", "items": {"anyOf": make_titled_options("value1", "value2", "value3")}},
}


# In the sessionless protocol version, the server requests input in its result, and the client repeats the call with it.


def form(message: str, name: str, kind: str = "string") -> Json:
    schema = {"type": "object", "properties": {name: {"type": kind}}, "required": [name]}
    return {"method": "elicitation/create", "params": {"message": message, "requestedSchema": schema}}


def sample(content: str, max_tokens: int) -> Json:
    messages = [{"role": "user", "content": text(content)}]
    return {"method": "sampling/createMessage", "params": {"messages": messages, "maxTokens": max_tokens}}


ROOTS = {"method": "roots/list", "params": {}}
NAME = form("What is your name?", "name")


def sign_state(step: str) -> str:
    return f"{step}.{hmac.new(SECRET, step.encode(), hashlib.sha256).hexdigest()}"


def verify_state(state: Any) -> str | None:
    if state is None:
        return None
    step = str(state).partition(".")[0]
    if not hmac.compare_digest(sign_state(step), str(state)):
        raise MCPError(code=types.INVALID_PARAMS, message="the state was changed")
    return step


def input_tool(*rounds: dict[str, Json], has_state: bool = True, prefix: str = "state-ok") -> Tool:
    """Return a tool that requests each round of input in turn. The request state records the current round."""

    async def tool(_ctx: RequestContext, params: Json) -> Json:
        step = verify_state(params.get("requestState")) if has_state else None
        responses = params.get("inputResponses") or {}
        number = int(step or 0)
        if all(name in responses and isinstance(responses[name], dict) and responses[name] for name in rounds[number]):
            number += 1
        if number == len(rounds):
            return tool_result(text(f"{prefix} {json.dumps(responses)}"))
        more = {"requestState": sign_state(str(number))} if has_state else {}
        return {"resultType": "input_required", "inputRequests": rounds[number], **more}

    return tool


async def request_supported_inputs(ctx: RequestContext, params: Json) -> Json:
    capabilities = ctx.session.client_capabilities
    requests = {"sampled": sample("Say something", 50)} if capabilities and capabilities.sampling else {}
    requests |= {"told": NAME} if capabilities and capabilities.elicitation else {}
    return {"resultType": "input_required", "inputRequests": requests}


async def missing_capability(ctx: RequestContext, params: Json) -> Json:
    capabilities = ctx.session.client_capabilities
    if capabilities is None or capabilities.sampling is None:
        raise MCPError(
            code=MISSING_CAPABILITY,
            message="the client cannot sample",
            data={"requiredCapabilities": {"sampling": {}}},
        )
    return tool_result(text("It can."))


def publishing_tool(event: Any) -> Tool:
    async def tool(_ctx: RequestContext, _params: Json) -> Json:
        await BUS.publish(event)
        return tool_result(text("Changed."))

    return tool


TOOLS: dict[str, Tool] = {
    "test_simple_text": static_tool(text("This is a simple text response for testing.")),
    "test_image_content": static_tool(PNG),
    "test_audio_content": static_tool({"type": "audio", "data": AUDIO, "mimeType": "audio/wav"}),
    "test_embedded_resource": static_tool(
        embed_resource("test://embedded-resource", "text/plain", "This is an embedded resource content.")
    ),
    "test_multiple_content_types": static_tool(
        text("Multiple content types test:"),
        PNG,
        embed_resource("test://mixed-content-resource", "application/json", '{"test":"data","value":123}'),
    ),
    "test_error_handling": static_tool(text("This tool intentionally returns an error for testing"), isError=True),
    "test_tool_with_logging": with_logging,
    "test_logging_tool": with_logging,
    "test_tool_with_progress": with_progress,
    "test_streaming_elicitation": with_progress,
    "test_reconnection": with_progress,
    "test_sampling": request_sample,
    "test_elicitation": elicitation_tool({"username": {"type": "string"}, "email": {"type": "string"}}),
    "test_elicitation_sep1034_defaults": elicitation_tool(DEFAULTS),
    "test_elicitation_sep1330_enums": elicitation_tool(ENUMS),
    "test_missing_capability": missing_capability,
    "test_trigger_tool_change": publishing_tool(ToolsListChanged()),
    "test_trigger_prompt_change": publishing_tool(PromptsListChanged()),
    "test_input_required_result_elicitation": input_tool({"user_name": NAME}, has_state=False, prefix="Hello,"),
    "test_input_required_result_sampling": input_tool(
        {"capital_question": sample("What is the capital of France?", 100)}, has_state=False
    ),
    "test_input_required_result_list_roots": input_tool({"client_roots": ROOTS}, has_state=False),
    "test_input_required_result_request_state": input_tool({"confirm": form("Please confirm", "ok", "boolean")}),
    "test_input_required_result_multiple_inputs": input_tool(
        {"user_name": NAME, "greeting": sample("Generate a greeting", 50), "client_roots": ROOTS}
    ),
    "test_input_required_result_multi_round": input_tool(
        {"step1": form("Step 1: What is your name?", "name")},
        {"step2": form("Step 2: What is your favorite color?", "color")},
    ),
    "test_input_required_result_tampered_state": input_tool({"confirm": form("Please confirm", "ok", "boolean")}),
    "test_input_required_result_capabilities": request_supported_inputs,
    "test_headers": static_tool(text("Heard.")),
    "json_schema_2020_12_tool": static_tool(text("Kept.")),
}
ARGUMENTS = {"test_sampling": "prompt", "test_elicitation": "message"}
HEADER_SCHEMA = {"type": "object", "properties": {"region": {"type": "string", "x-mcp-header": "Region"}}}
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
SCHEMAS = {"test_headers": HEADER_SCHEMA, "json_schema_2020_12_tool": SCHEMA}


def schema(name: str) -> Json:
    if name in SCHEMAS:
        return SCHEMAS[name]
    argument = ARGUMENTS.get(name)
    return {"type": "object"} | ({"properties": {argument: {"type": "string"}}} if argument else {})


async def list_tools(_ctx: RequestContext, _params: Any) -> Json:
    return {"tools": [{"name": name, "description": name, "inputSchema": schema(name)} for name in TOOLS]}


async def call(ctx: RequestContext, params: types.CallToolRequestParams) -> Json:
    if params.name not in TOOLS:
        raise MCPError(code=types.INVALID_PARAMS, message=f"Unknown tool: {params.name}")
    return await TOOLS[params.name](ctx, dict(ctx.params or {}))


async def list_resources(_ctx: RequestContext, _params: Any) -> Json:
    return {"resources": [{"uri": uri, "name": uri, "description": uri} for uri in RESOURCES]}


async def list_templates(_ctx: RequestContext, _params: Any) -> Json:
    return {"resourceTemplates": [{"uriTemplate": "test://template/{id}/data", "name": "template"}]}


async def read(_ctx: RequestContext, params: types.ReadResourceRequestParams) -> Json:
    uri = str(params.uri)
    if uri.startswith("test://template/"):
        number = uri.split("/")[3]
        content = json.dumps({"id": number, "templateTest": True, "data": f"Data for ID: {number}"})
        return {"contents": [{"uri": uri, "mimeType": "application/json", "text": content}]}
    if uri not in RESOURCES:
        raise MCPError(code=types.INVALID_PARAMS, message="Resource not found", data={"uri": uri})
    return {"contents": [{"uri": uri, **RESOURCES[uri]}]}


async def empty_result(_ctx: RequestContext, _params: Any) -> Json:
    return {}


async def list_prompts(_ctx: RequestContext, _params: Any) -> Json:
    arguments = {name: [{"name": part, "required": True} for part in parts] for name, parts in PROMPTS.items()}
    return {"prompts": [{"name": name, "description": name, "arguments": parts} for name, parts in arguments.items()]}


async def prompt(ctx: RequestContext, params: types.GetPromptRequestParams) -> Json:
    arguments = params.arguments or {}
    if params.name == "test_input_required_result_prompt":
        requests = {"user_context": form("What context should the prompt use?", "context")}
        result = await input_tool(requests, has_state=False)(ctx, dict(ctx.params or {}))
        if result["resultType"] == "input_required":
            return result
    content = {
        "test_simple_prompt": [text("This is a simple prompt for testing.")],
        "test_prompt_with_arguments": [
            text(f"Prompt with arguments: arg1='{arguments.get('arg1')}', arg2='{arguments.get('arg2')}'")
        ],
        "test_prompt_with_embedded_resource": [
            embed_resource(arguments.get("resourceUri", ""), "text/plain", "Embedded resource content for testing."),
            text("Please process the embedded resource above."),
        ],
        "test_prompt_with_image": [PNG, text("Please analyze the image above.")],
        "test_input_required_result_prompt": [text("A prompt with context.")],
    }[params.name]
    return {"messages": [{"role": "user", "content": part} for part in content]}


async def complete(_ctx: RequestContext, _params: Any) -> Json:
    return {"completion": {"values": [], "total": 0, "hasMore": False}}


def with_result_type(
    handler: Callable[[RequestContext, Any], Awaitable[Any]],
) -> Callable[[RequestContext, Any], Awaitable[Any]]:
    """Wrap a handler to add `resultType`, which only the newest protocol version has."""

    async def wrapper(ctx: RequestContext, params: Any) -> Any:
        result = await handler(ctx, params)
        newest = ctx.protocol_version > "2026"
        return {"resultType": "complete", **result} if newest and isinstance(result, dict) else result

    return wrapper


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
        ("resources/subscribe", types.SubscribeRequestParams, empty_result),
        ("resources/unsubscribe", types.UnsubscribeRequestParams, empty_result),
        ("prompts/list", types.PaginatedRequestParams, list_prompts),
        ("prompts/get", types.GetPromptRequestParams, prompt),
        ("completion/complete", types.CompleteRequestParams, complete),
        ("logging/setLevel", types.SetLevelRequestParams, empty_result),
        ("subscriptions/listen", types.SubscriptionsListenRequestParams, ListenHandler(BUS)),
    ):
        server.add_request_handler(method, kind, with_result_type(handler))
    return server


class AllowAll:
    """An authenticator that accepts every caller, because the suites send no API keys."""

    def authenticate(self, scope: Scope) -> IncomingMessage:
        return IncomingMessage(decode_headers(scope["headers"]))

    def reauthenticate(self, incoming: IncomingMessage) -> None:
        pass

    def still_valid(self, incoming: IncomingMessage) -> bool:
        return True


SETTINGS = settings.load(environ={"HOME": "/nowhere"})


class LazyApp:
    """An ASGI application that is created on first use, in the event loop that serves it."""

    app: ASGIApp | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self.app is None:
            self.app = McpHttpApp(build(), AllowAll())
        await self.app(scope, receive, send)


async def main() -> None:
    listener = serving.listen("127.0.0.1", 0)

    async def on_shutdown() -> None:
        pass

    await serving.serve(
        HostCheck(LazyApp(), SETTINGS),
        SETTINGS,
        listener,
        lambda: print(serving.get_socket_url(listener, tls=False), flush=True),
        on_shutdown,
    )


if __name__ == "__main__":
    asyncio.run(main())
    sys.exit(0)
