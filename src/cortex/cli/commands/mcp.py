"""The `cortex mcp start` command, which serves MCP over standard input and output or over a network."""

import click
from msgspec import structs

from cortex.base.system.invocation import get_current_folder
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load

# The URL scheme and path of each network transport.
_ENDPOINTS = {"http": ("http", "/mcp"), "sse": ("http", "/sse"), "websocket": ("ws", "/mcp"), "http2": ("http", "/mcp")}


@click.command(cls=CommandLine, remote=True)
@click.option(
    "--transport",
    type=click.Choice(["stdio", *_ENDPOINTS]),
    default="stdio",
    help="The transport that clients connect with.  [default: stdio]",
)
@click.option("--port", metavar="N", help="The port to listen on. Not used with stdio.  [default: 9999]")
@click.option("--host", metavar="ADDRESS", help="The address to listen on.  [default: 127.0.0.1]")
@click.option("--tools", metavar="LIST", help="Offer only these comma-separated tool sets: memory, trust, code or all.")
@click.option("--edge-mode", is_flag=True, help="Limit memory use for a small device.")
@click.option("--plugin", type=click.Choice(["claude-code", "codex"]), hidden=True)
@click.pass_context
def start(
    ctx: click.Context,
    transport: str,
    port: str | None,
    host: str | None,
    tools: str | None,
    plugin: str | None,
    *,
    edge_mode: bool,
) -> int:
    """Start the MCP server.

    By default it serves the client that started it, over standard input and output. With --url, it forwards requests to
    that Cortex server.

    With a network transport, it prints its URL and serves any number of clients until you press Ctrl-C. Each client
    needs an API key from `cortex key create`.
    """
    options = {
        "mcp_tools": ("--tools", tools),
        "mcp_port": ("--port", port),
        "serve_host": ("--host", host),
        "edge_mode": ("--edge-mode", "on" if edge_mode else None),
    }
    is_stdio = transport == "stdio"
    settings = load(read_globals(ctx), options, file=not is_stdio, is_installed=True).settings
    if is_stdio and plugin is not None:
        from cortex.integrations.clients import get_agent_name
        from cortex.integrations.plugin import has_installed_server

        if has_installed_server(plugin, get_current_folder()):
            from cortex.mcp.transports import empty_stdio

            return empty_stdio.run()
        settings = structs.replace(settings, agent=settings.agent or get_agent_name(plugin))
    if is_stdio:
        if settings.url is not None and settings.key is None:
            from cortex.client.headers import make_missing_key_error

            raise make_missing_key_error(settings.url)
        from cortex.mcp.transports.stdio import run

        return run(settings)

    from cortex.cli import node, terminal
    from cortex.memory.embed.choose import share_resident_model

    share_resident_model()
    scheme, path = _ENDPOINTS[transport]

    def print_url(url: str) -> None:
        address = url.partition("://")[2]
        secure = "s" if url.startswith("https") else ""
        terminal.say([f"{scheme}{secure}://{address}{path}"])

    node.run(settings, print_url, note=lambda text: terminal.note([text]), mcp_alone=True, http2=transport == "http2")
    return 0
