"""Calls of MCP tools: by an agent on the person's machine, and by a hosted client that has their API key."""

import asyncio
from contextlib import closing
from typing import Any

import httpx2
from mcp.client.streamable_http import streamable_http_client
from mcp.types import CallToolResult
from tests.model.team.world import Project, TeamWorld

from cortex import settings
from cortex.client.private_app import NodeApp
from cortex.mcp.project import ProjectResolver
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession, LazyApp, make_owner_identifier
from cortex.mcp.transports.http import build_http_app
from cortex.server.authentication import Authenticator
from mcp import Client


async def _call(server: Any, tool: str, arguments: dict[str, Any]) -> CallToolResult:
    async with Client(server, mode="legacy") as client:
        return await client.call_tool(tool, {name: value for name, value in arguments.items() if value is not None})


def _unpack(result: CallToolResult) -> tuple[dict[str, Any], str]:
    text = result.content[0].text
    assert not result.is_error, f"REFUSED to an agent: {text}"
    return result.structured_content, text


def call_as_agent(world: TeamWorld, tool: str, **arguments: Any) -> tuple[dict[str, Any], str]:
    """Call a tool of `cortex mcp` in the current folder. Return the result's data and its text."""
    config = settings.load()
    resolver = ProjectResolver(world.work)
    database = LazyApp(config)
    session = ClientSession(config, database.app, make_owner_identifier(config, resolver), resolver)

    async def call() -> CallToolResult:
        result = await _call(build(lambda _: session), tool, arguments)
        if isinstance(app := await database.app(), NodeApp):  # it leaves its sockets to the end of the process
            for client in app._clients.values():
                await client.close()
        return result

    with closing(database), closing(session):
        return _unpack(asyncio.run(call()))


def call_as_hosted(world: TeamWorld, project: Project, tool: str, **arguments: Any) -> tuple[dict[str, Any], str]:
    """Call a tool at the HTTP endpoint of a project's server. The person's machine has no part in it."""
    server = project.server

    async def call() -> CallToolResult:
        endpoint = build_http_app(server.app, Authenticator(server.app))
        headers = {"authorization": f"Bearer {world.person.keys[server]}"}
        try:
            async with httpx2.AsyncClient(transport=httpx2.ASGITransport(endpoint), headers=headers) as http:
                transport = streamable_http_client(f"{server.url}/mcp", http_client=http)
                return await _call(transport, tool, arguments | {"project": project.name})
        finally:
            await endpoint.close()

    return _unpack(asyncio.run(call()))
