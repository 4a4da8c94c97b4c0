"""The MCP server, which connects the SDK's protocol handling to the operations."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from mcp.server.context import CallNext, HandlerResult, ServerRequestContext
from mcp.server.lowlevel import Server
from mcp.shared.exceptions import MCPError
from mcp.shared.message import ServerMessageMetadata
from mcp.types import (
    CallToolRequestParams,
    InputRequiredResult,
    ListRootsRequest,
    ListRootsResult,
    ListToolsResult,
    NotificationParams,
    PaginatedRequestParams,
)

from cortex.base.version import __version__
from cortex.mcp import call_tool, calling, initialize, prompts, resources, subscriptions, tools
from cortex.mcp.calling import Calling, ProtocolError
from cortex.mcp.client_folder import is_team_folder
from cortex.mcp.session import ClientSession
from cortex.memory.gate.audience import OWNER

type SdkContext = ServerRequestContext[Any, Any]


def build(at: Callable[[Calling], ClientSession]) -> Server[Any]:
    catalog = tools.ToolCatalog()

    def bind_session[P, T](
        handler: Callable[[ClientSession, Calling, P], Awaitable[T]],
    ) -> Callable[[SdkContext, P], Awaitable[T]]:
        async def handle(ctx: SdkContext, params: P) -> T:
            calling = _describe_request(ctx)
            try:
                return await handler(at(calling), calling, params)
            except ProtocolError as error:
                raise MCPError(code=error.code, message=str(error)) from None

        return handle

    async def list_tools(
        session: ClientSession, calling: Calling, _params: PaginatedRequestParams | None
    ) -> ListToolsResult:
        listed = catalog.offer(session.settings, session.grant).listed
        if not session.gets_structured(calling):
            listed = [tool | {"outputSchema": None} for tool in listed]
        return ListToolsResult.model_validate({"tools": listed})

    async def call(session: ClientSession, calling: Calling, _params: CallToolRequestParams) -> dict[str, Any]:
        return await call_tool.call(session, catalog.offer(session.settings, session.grant), calling)

    async def on_roots_changed(session: ClientSession, _calling: Calling, _params: NotificationParams) -> None:
        session.resolver.on_roots_changed()

    server: Server[Any] = Server(
        initialize.NAME,
        version=__version__,
        title=initialize.TITLE,
        instructions=initialize.INSTRUCTIONS,
        # Arguments are validated when the request is decoded, and none is mirrored in a header.
        get_tool_input_schema=lambda _name: None,
        on_list_tools=bind_session(list_tools),
        on_list_resources=resources.list_resources,
        on_list_resource_templates=resources.list_templates,
        on_read_resource=bind_session(resources.read_resource),
        on_subscribe_resource=bind_session(subscriptions.subscribe),
        on_unsubscribe_resource=bind_session(subscriptions.unsubscribe),
        on_subscriptions_listen=bind_session(subscriptions.listen),
        on_list_prompts=bind_session(prompts.list_prompts),
        on_get_prompt=_wrap_with_roots_request(bind_session(prompts.get_prompt)),
    )
    # A handler added this way may return a plain dict. The SDK validates it anyway, so there is no need to build a
    # model.
    server.add_request_handler("tools/call", CallToolRequestParams, bind_session(call))
    server.add_notification_handler(
        "notifications/roots/list_changed", NotificationParams, bind_session(on_roots_changed)
    )
    # Replace the SDK's middleware, which only creates tracing spans. Cortex starts its own for each operation.
    server.middleware[:] = [partial(_add_instructions, at), _declare_fixed_lists]
    return server


def _describe_request(ctx: SdkContext) -> Calling:
    hello = ctx.session.client_params
    capabilities = ctx.session.client_capabilities
    client = initialize.ClientInfo(
        ctx.protocol_version,
        name=hello.client_info.name if hello else "",
        has_roots=capabilities is not None and capabilities.roots is not None,
    )
    report_progress = ctx.session.report_progress if ctx.meta and "progress_token" in ctx.meta else None
    return Calling(client, ctx.method, ctx.params or {}, ctx.request, partial(_list_roots, ctx), report_progress, ctx)


async def _list_roots(ctx: SdkContext) -> list[str]:
    # Send it within the call's response, since HTTP may have no other channel to the client.
    metadata = ServerMessageMetadata(related_request_id=ctx.request_id)
    try:
        listed = await ctx.session.send_request(ListRootsRequest(), ListRootsResult, metadata=metadata)
    except MCPError as error:
        raise ValueError(str(error)) from None
    return [str(root.uri) for root in listed.roots]


async def _declare_fixed_lists(ctx: SdkContext, call_next: CallNext) -> HandlerResult:
    """Declare that the lists never change. The SDK claims otherwise for any server that accepts subscriptions."""
    result = await call_next(ctx)
    if ctx.method == "server/discover" and isinstance(result, dict):
        result["capabilities"] |= initialize.CAPABILITIES
    return result


async def _add_instructions(
    at: Callable[[Calling], ClientSession], ctx: SdkContext, call_next: CallNext
) -> HandlerResult:
    """Give each client the instructions for its own tool sets. The SDK has one text for all clients."""
    result = await call_next(ctx)
    if ctx.method in ("initialize", "server/discover") and isinstance(result, dict):
        with suppress(ProtocolError):  # headers that the API key does not allow are rejected at the first call
            session = at(_describe_request(ctx))
            is_shared = _is_shared(session)
            result["instructions"] = initialize.compose_instructions(session.settings.mcp_tools, is_shared=is_shared)
            if session.resolver.is_stateless:
                result["capabilities"]["resources"]["subscribe"] = False
    return result


def _is_shared(session: ClientSession) -> bool:
    if session.grant.is_owner:
        return is_team_folder(session.settings)
    return session.grant.identify_person(None) not in (None, OWNER)


def _wrap_with_roots_request[P, T](
    handler: Callable[[SdkContext, P], Awaitable[T]],
) -> Callable[[SdkContext, P], Awaitable[T | InputRequiredResult]]:
    async def handle(ctx: SdkContext, params: P) -> T | InputRequiredResult:
        try:
            return await handler(ctx, params)
        except calling.RootsNeeded:
            return InputRequiredResult.model_validate(calling.ask_for_roots())

    return handle
