"""The MCP server on standard input and output. It responds to the first requests before it loads the operations."""

import os
from contextlib import ExitStack, suppress

from cortex.base import limits
from cortex.errors import TooLarge, Unavailable
from cortex.mcp import initialize, lists
from cortex.mcp.client_folder import is_team_folder
from cortex.mcp.transports.descriptors import (
    Lines,
    LineSource,
    claim_standard_streams,
    end_on_signals,
    end_without_reader,
    write_all,
)
from cortex.parts import KEEP_WORKER
from cortex.server import node_file
from cortex.settings import Settings

# The operations are loaded once the client has been quiet for this long, so that its first call need not wait.
MCP_QUIET_SECONDS = 1


def run(settings: Settings) -> int:
    """Serve until the client disconnects, and return the exit code. Standard output gets only protocol messages."""
    incoming, outgoing = claim_standard_streams()
    end_on_signals()
    end_without_reader(outgoing)
    lines = Lines(incoming, limits.MCP_LINE_BYTES_MAX)
    try:
        first = _read_first_line(lines)
        if first is None:
            return 0
        tool_sets = settings.mcp_tools
        is_shared = is_team_folder(settings)
        answer = initialize.answer_initialize(first, tool_sets, is_shared=is_shared)
        answer = answer or initialize.answer_discover(first, tool_sets, is_shared=is_shared)
        if answer is not None:
            write_all(outgoing, answer)
        with _keep_code_worker(settings):
            _serve(settings, lines, outgoing, first, answered=answer is not None)
    except KeyboardInterrupt, BrokenPipeError:
        pass  # an interrupt and a disconnected client both mean stop
    return 0


def _keep_code_worker(settings: Settings) -> ExitStack:
    """Keep the code worker running during an agent session, even if only hooks use it."""
    lease = ExitStack()
    if "code" in settings.mcp_tools and settings.code_enabled == settings.code_worker == "on":
        with suppress(OSError, Unavailable):  # a read-only folder cannot have a worker
            if keep_worker := KEEP_WORKER.find():
                lease.enter_context(keep_worker(settings.code_folder))
    return lease


def _serve(settings: Settings, lines: Lines, outgoing: int, first: bytes, *, answered: bool) -> None:
    """Serve through a local server that has the database open. Otherwise serve in-process.

    Calls for another machine are never forwarded as they are: each is routed and screened here.
    """
    source: LineSource = lines

    def must_route_locally() -> bool:
        # A local server that was started with --db ignores connections.
        return settings.url is not None or settings.has_connections

    while not must_route_locally() and (node := node_file.find_node(settings.db)) is not None:
        from cortex.mcp.transports import stdio_proxy as proxy  # most sessions have no server

        connection = proxy.connect_to_node(node, settings, os.environ)
        if connection is None:
            break
        remaining = proxy.StdioProxy(source, outgoing, connection, must_route_locally).serve(first, answered=answered)
        if remaining is None or (next_line := remaining.next()) is None:
            return
        # Either the server stopped and another may have started, or a project was connected.
        source = remaining
        first = next_line
        answered = remaining.answered
    client = initialize.read_client(first) if source is lines and answered else None
    if client is not None and not _handle_list_requests(settings, lines, outgoing, client):
        return
    from cortex.mcp.transports import stdio_local  # slow to import, and the proxy does not need it

    stdio_local.serve(settings, source, outgoing, first, answered=answered)


def _handle_list_requests(settings: Settings, lines: Lines, outgoing: int, client: initialize.ClientInfo) -> bool:
    """Handle list requests until the client sends another request or goes idle. Return False if it disconnected.

    Unhandled lines are put back.
    """
    passed: list[bytes] = []
    while lines.wait(MCP_QUIET_SECONDS):
        try:
            line = lines.next()
        except TooLarge as error:
            write_all(outgoing, initialize.encode_refusal(str(error)))
            continue
        if line is None:
            return False
        if (answer := lists.answer_fixed_request(line, settings, client)) is not None:
            write_all(outgoing, answer)
            continue
        passed.append(line)
        if not initialize.is_initialized(line):
            break
    lines.put_back(passed)
    return True


def _read_first_line(lines: Lines) -> bytes | None:
    while True:
        try:
            return lines.next()
        except TooLarge:
            continue  # no error response, since the session has not started yet
