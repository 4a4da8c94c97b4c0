"""The `cortex serve` command, which runs a long-lived server."""

import gc

import click

from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.commands import mcp
from cortex.cli.load_settings import load, require_file
from cortex.errors import Invalid
from cortex.postgres.opening import explain_missing_extra
from cortex.settings.table import NO_FILE


@click.command(cls=CommandLine)
@click.option("--host", metavar="ADDRESS", help="The address to listen on.  [default: 127.0.0.1]")
@click.option("--port", metavar="N", help="The port to listen on; 0 picks a free one.  [default: 8484]")
@click.option("--mcp-port", metavar="N", help="A second port that serves only MCP.")
@click.option("--workers", metavar="N", help="The number of processes that serve requests.  [default: 1]")
@click.option("--http2", is_flag=True, help="Also accept HTTP/2.")
@click.option("--edge-mode", is_flag=True, help="Limit memory use for a small device.")
@click.option("--stdio", is_flag=True, help="Serve only MCP, over standard input and output, like `cortex mcp start`.")
@click.pass_context
def serve(
    ctx: click.Context,
    host: str | None,
    port: str | None,
    mcp_port: str | None,
    workers: str | None,
    *,
    http2: bool,
    edge_mode: bool,
    stdio: bool,
) -> int:
    """Run a server with REST, MCP and a dashboard on one port.

    The server prints its URL and runs until you press Ctrl-C. Clients need an API key from `cortex key create`.

    If --db is a PostgreSQL URL, it serves only the REST routes for an application's users and for API keys.
    """
    if stdio:
        if host or port or mcp_port or workers or http2:
            raise Invalid(
                "cannot combine --stdio with --host, --port, --mcp-port, --workers or --http2", "pass only --stdio"
            )
        return int(ctx.invoke(mcp.start, edge_mode=edge_mode))
    # Objects created during start-up are never freed, so collecting garbage now would only delay the first response.
    gc.disable()
    from cortex.cli import terminal

    options = {
        "serve_host": ("--host", host),
        "serve_port": ("--port", port),
        "serve_workers": ("--workers", workers),
        "mcp_port": ("--mcp-port", mcp_port),
        "mcp_listen": ("--mcp-port", None if mcp_port is None else "on"),
        "edge_mode": ("--edge-mode", "on" if edge_mode else None),
    }
    loaded = load(read_globals(ctx), options, accepts_postgres=True)
    settings = loaded.settings
    if settings.db == NO_FILE:
        require_file(loaded)  # with `url`, the settings drop a PostgreSQL URL
        with explain_missing_extra():
            from cortex.cli.postgres_node import run  # each kind of server is slow to import
    elif settings.serve_workers == 1:
        from cortex.cli.node import run
    else:
        from cortex.cli.workers import run
    run(settings, lambda url: terminal.say([url]), note=lambda text: terminal.note([text]), http2=http2)
    return 0
