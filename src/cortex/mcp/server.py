"""The MCP server, which connects the SDK's protocol handling to the operations."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from mcp.server.context import CallNext, HandlerResult
from mcp.server.lowlevel import Server
from mcp.shared.exceptions import MCPError
from mcp.types import (
    CallToolRequestParams,
    InputRequiredResult,
    ListToolsResult,
    NotificationParams,
    PaginatedRequestParams,
)

from cortex.base.version import __version__
from cortex.mcp import call_tool, initialize, prompts, resources, roots, subscriptions, tools
from cortex.mcp.client_folder import is_team_folder
from cortex.mcp.project import Calling
from cortex.mcp.session import ClientSession
from cortex.memory.gate.audience import OWNER

P = TypeVar("P")
T = TypeVar("T")


def build(at: Callable[[Calling], ClientSession]) -> Server[Any]:
    catalog = tools.ToolCatalog()

    def bind_session(
        handler: Callable[[ClientSession, Calling, P], Awaitable[T]],
    ) -> Callable[[Calling, P], Awaitable[T]]:
        return lambda calling, params: handler(at(calling), calling, params)

    async def list_tools(calling: Calling, _params: PaginatedRequestParams | None) -> ListToolsResult:
        session = at(calling)
        offer = catalog.offer(session.settings, session.grant)
        return offer.listed if session.gets_structured(calling) else offer.without_output_schemas

    async def call(calling: Calling, params: CallToolRequestParams) -> dict[str, Any]:
        session = at(calling)
        return await call_tool.call(session, catalog.offer(session.settings, session.grant), calling, params)

    async def on_roots_changed(calling: Calling, _params: NotificationParams) -> None:
        at(calling).resolver.on_roots_changed()

    server: Server[Any] = Server(
        initialize.NAME,
        version=__version__,
        title=initialize.TITLE,
        instructions=initialize.INSTRUCTIONS,
        # Arguments are validated when the request is decoded, and none is mirrored in a header.
        get_tool_input_schema=lambda _name: None,
        on_list_tools=list_tools,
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
    server.add_request_handler("tools/call", CallToolRequestParams, _wrap_with_roots_request(call))
    server.add_notification_handler("notifications/roots/list_changed", NotificationParams, on_roots_changed)
    # Replace the SDK's middleware, which only creates tracing spans. Cortex starts its own for each operation.
    server.middleware[:] = [partial(_add_instructions, at), _declare_fixed_lists]
    return server


async def _declare_fixed_lists(ctx: Calling, call_next: CallNext) -> HandlerResult:
    """Declare that the lists never change. The SDK claims otherwise for any server that accepts subscriptions."""
    result = await call_next(ctx)
    if ctx.method == "server/discover" and isinstance(result, dict):
        result["capabilities"] |= initialize.CAPABILITIES
    return result


async def _add_instructions(at: Callable[[Calling], ClientSession], ctx: Calling, call_next: CallNext) -> HandlerResult:
    """Give each client the instructions for its own tool sets. The SDK has one text for all clients."""
    result = await call_next(ctx)
    if ctx.method in ("initialize", "server/discover") and isinstance(result, dict):
        with suppress(MCPError):  # headers that the API key does not allow are rejected at the first call
            session = at(ctx)
            is_shared = _is_shared(session)
            result["instructions"] = initialize.compose_instructions(session.settings.mcp_tools, is_shared=is_shared)
            if session.resolver.is_stateless:
                result["capabilities"]["resources"]["subscribe"] = False
    return result


def _is_shared(session: ClientSession) -> bool:
    if session.grant.is_owner:
        return is_team_folder(session.settings)
    return session.grant.identify_person(None) not in (None, OWNER)


def _wrap_with_roots_request(
    handler: Callable[[Calling, P], Awaitable[T]],
) -> Callable[[Calling, P], Awaitable[T | InputRequiredResult]]:
    async def handle(calling: Calling, params: P) -> T | InputRequiredResult:
        try:
            return await handler(calling, params)
        except roots.RootsNeeded:
            return roots.ask_for_roots()

    return handle
