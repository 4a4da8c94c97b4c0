"""The MCP server on standard input and output. Importing it costs nothing; the SDK loads after the first answer."""

import importlib
import os
from contextlib import ExitStack, suppress

from cortex.base import limits
from cortex.errors import TooLarge, Unavailable
from cortex.mcp import initialize, lists
from cortex.mcp.transports.descriptors import (
    Lines,
    LineSource,
    claim_standard_streams,
    end_on_signals,
    end_without_reader,
    write_all,
)
from cortex.server import node_file
from cortex.server.node_file import NodeAddress
from cortex.settings import Settings

# For how long a client may be quiet before the SDK is loaded, so that its first call does not wait for that.
MCP_QUIET_SECONDS = 1

_INVALID_REQUEST = -32600


def run(settings: Settings) -> int:
    """Serve until the client goes; the exit code. Only protocol messages are written on standard output."""
    incoming, outgoing = claim_standard_streams()
    end_on_signals()
    end_without_reader(outgoing)
    lines = Lines(incoming, limits.MCP_LINE_BYTES_MAX)
    try:
        first = _first(lines)
        if first is None:
            return 0
        tool_sets = settings.mcp_tools
        answer = initialize.initialize_reply(first, tool_sets) or initialize.discover_reply(first, tool_sets)
        if answer is not None:
            write_all(outgoing, answer)
        with _keep_code_worker(settings):
            _serve(settings, lines, outgoing, first, answered=answer is not None)
    except (KeyboardInterrupt, BrokenPipeError):
        pass  # an interrupt, or a client that left: both mean to stop
    return 0


def _keep_code_worker(settings: Settings) -> ExitStack:
    """Keep the code worker from ending during an agent's session, in which perhaps only hooks use it."""
    lease = ExitStack()
    if "code" in settings.mcp_tools and settings.code_enabled == settings.code_worker == "on":
        from cortex.code.worker.files import WorkerFiles  # other servers import nothing of code memory
        from cortex.code.worker.keeper import keep_worker

        with suppress(OSError, Unavailable):  # where the folder cannot be written there is no worker to keep
            lease.enter_context(keep_worker(WorkerFiles(settings.code_folder)))
    return lease


def _serve(settings: Settings, lines: Lines, outgoing: int, first: bytes, *, answered: bool) -> None:
    """Serve by the node that the settings name, else by one that has the file open already, else by this process.

    Raises Unavailable where the node of the settings does not answer.
    """
    source: LineSource = lines

    def routes_here() -> bool:
        """A client of a node routes each call itself once it has a private file, which a hook may create any time."""
        return settings.url is not None and settings.private_db.exists()

    while not routes_here() and (there := _node(settings)) is not None:
        proxy = importlib.import_module("cortex.mcp.transports.stdio_proxy")
        connection = proxy.connection_to(there, settings, os.environ, source, initialize.client_name_in(first) or "")
        if connection is None:
            break
        left = proxy.StdioProxy(source, outgoing, connection, routes_here).serve(first, answered=answered)
        if left is None or (again := left.next()) is None:
            return
        # The node went away, and another one may be there already; or a private file has appeared.
        source, first, answered = left, again, left.answered
    if settings.url is not None and not routes_here():
        if source is not lines and source.left(0):
            return  # the client went after the node: there is nobody to be told
        raise Unavailable(f"the node at {settings.url} does not let this client in", "see that it runs, and its key")
    if source is lines and answered and not _answer_lists(settings, lines, outgoing, initialize.client_name_in(first)):
        return
    importlib.import_module("cortex.mcp.transports.stdio_local").serve(
        settings, source, outgoing, first, answered=answered
    )


def _answer_lists(settings: Settings, lines: Lines, outgoing: int, client_name: str | None) -> bool:
    """Answer what a client lists at its start, until it asks for something else or is quiet. False where it went.

    What was not answered is in `lines` again, for the SDK. `client_name` is None in the stateless protocol.
    """
    passed: list[bytes] = []
    while lines.wait(MCP_QUIET_SECONDS):
        try:
            line = lines.next()
        except TooLarge as error:
            write_all(outgoing, initialize.reply(None, error={"code": _INVALID_REQUEST, "message": str(error)}))
            continue
        if line is None:
            return False
        if client_name is None:
            answer = lists.stateless_list_reply(line, settings)
        else:
            answer = lists.list_reply(line, settings, client_name)
        if answer is not None:
            write_all(outgoing, answer)
            continue
        passed.append(line)
        if not initialize.is_initialized(line):
            break
    lines.put_back(passed)
    return True


def _node(settings: Settings) -> NodeAddress | None:
    if settings.url is not None:
        return NodeAddress(settings.url.rstrip("/"), settings.key or "")
    return node_file.find_node(settings.db)


def _first(lines: Lines) -> bytes | None:
    while True:
        try:
            return lines.next()
        except TooLarge:
            continue  # nobody has said yet that this is a conversation
