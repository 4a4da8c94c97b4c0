"""The identity of an MCP connection in the activity record. The proxy imports this without the SDK."""

import os
import re
from functools import cache
from typing import NamedTuple

# A proxy sends its connection's id and its client's process id in the first header, and `off` in the second one if
# nothing is to be recorded.
CONNECTION_HEADER = "cortex-connection"
KEEP_HEADER = "cortex-keep"

_HEADER_VALUE = re.compile(r"([0-9a-f]{16}) (\d{1,10})")


class McpConnection(NamedTuple):
    """`id` is empty for requests that come one by one. `processes` has the client's process id if that is known."""

    id: str = ""
    processes: tuple[int, ...] = ()
    keeps: bool = True


@cache
def identify_stdio() -> McpConnection:
    """The connection to the client that started this process. It stays the same when a node comes or goes."""
    return McpConnection(os.urandom(8).hex(), (os.getppid(),))


def format_header(connection: McpConnection) -> str:
    """The value of CONNECTION_HEADER."""
    return f"{connection.id} {connection.processes[0]}"


def identify_remote(header: str, *, is_owner: bool, is_lasting: bool, keeps: bool) -> McpConnection:
    """The connection of a client on the network. Only the file's owner is surely on this machine."""
    if match := _HEADER_VALUE.fullmatch(header):
        return McpConnection(match[1], (int(match[2]),) if is_owner else (), keeps)
    return McpConnection(os.urandom(8).hex() if is_lasting else "", (), keeps)
