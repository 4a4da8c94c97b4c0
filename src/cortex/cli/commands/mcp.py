"""`cortex mcp start`: the MCP server, for the client that starts it or for many over a network."""

import click

from cortex.cli.click_classes import CommandLine, globals_of
from cortex.cli.load_settings import load

# Where clients of each network transport are to be sent.
_PLACES = {"http": ("http", "/mcp"), "sse": ("http", "/sse"), "websocket": ("ws", "/mcp"), "http2": ("http", "/mcp")}


@click.command(cls=CommandLine, remote=True)
@click.option(
    "--transport",
    type=click.Choice(["stdio", *_PLACES]),
    default="stdio",
    help="How clients talk to it.  [default: stdio]",
)
@click.option("--port", metavar="N", help="Where to listen, but for stdio.  [default: 9999]")
@click.option("--host", metavar="ADDRESS", help="[default: 127.0.0.1]")
@click.option("--tools", metavar="LIST", help="Sets of tools to offer: memory, trust, code, all; separated by commas.")
@click.option("--edge-mode", is_flag=True, help="Keep caches and models within a small device.")
@click.pass_context
def start(
    ctx: click.Context, transport: str, port: str | None, host: str | None, tools: str | None, *, edge_mode: bool
) -> int:
    """Serve MCP to the client that started this process, over standard input and output.

    Where the settings name a node (`--url`), that one answers.

    With another transport it listens for as many clients as there are, prints where, and ends with Ctrl-C. Each of them
    needs a key, which `cortex key create` makes.
    """
    options = {
        "mcp_tools": ("--tools", tools),
        "mcp_port": ("--port", port),
        "serve_host": ("--host", host),
        "edge_mode": ("--edge-mode", "on" if edge_mode else None),
    }
    alone = transport == "stdio"
    settings = load(globals_of(ctx), options, file=not alone).settings
    if alone:
        if settings.url is not None and settings.key is None:
            from cortex.client.headers import missing_key_error

            raise missing_key_error(settings.url)
        from cortex.mcp.transports.stdio import run

        return run(settings)

    from cortex.cli import node, terminal
    from cortex.retrieval.embed.choose import share_resident_model

    share_resident_model()
    scheme, path = _PLACES[transport]

    def ready(url: str) -> None:
        address = url.partition("://")[2]
        secure = "s" if url.startswith("https") else ""
        terminal.say([f"{scheme}{secure}://{address}{path}"])

    node.run(settings, ready, note=lambda text: terminal.note([text]), mcp_alone=True, http2=transport == "http2")
    return 0
