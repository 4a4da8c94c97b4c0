"""`cortex serve`: a node that a team can leave running."""

import gc

import click

from cortex.cli.click_classes import CommandLine, globals_of
from cortex.cli.load_settings import load


@click.command(cls=CommandLine)
@click.option("--host", metavar="ADDRESS", help="Where to listen.  [default: 127.0.0.1]")
@click.option("--port", metavar="N", help="Its port; 0 takes a free one.  [default: 8484]")
@click.option("--mcp-port", metavar="N", help="A second port, for MCP alone.")
@click.option("--http2", is_flag=True, help="Speak HTTP/2 as well.")
@click.option("--edge-mode", is_flag=True, help="Keep caches and models within a small device.")
@click.pass_context
def serve(
    ctx: click.Context, host: str | None, port: str | None, mcp_port: str | None, *, http2: bool, edge_mode: bool
) -> int:
    """Serve this memory to others: REST, MCP and a dashboard on one port.

    Prints its URL. Whoever calls needs a key, which `cortex key create` makes. Ends with Ctrl-C.
    """
    # All of what is loaded now stays: to look for garbage in it would only put off the first answer.
    gc.disable()
    from cortex.cli import terminal
    from cortex.cli.node import run

    options = {
        "serve_host": ("--host", host),
        "serve_port": ("--port", port),
        "mcp_port": ("--mcp-port", mcp_port),
        "mcp_listen": ("--mcp-port", None if mcp_port is None else "on"),
        "edge_mode": ("--edge-mode", "on" if edge_mode else None),
    }
    settings = load(globals_of(ctx), options).settings
    run(settings, lambda url: terminal.say([url]), note=lambda text: terminal.note([text]), http2=http2)
    return 0
