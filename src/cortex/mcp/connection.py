"""The identity of an MCP connection in the activity record. The proxy imports this without the SDK."""

import os
import re
from functools import cache
from typing import NamedTuple

from cortex.base.channel import read_parent_pid

# A proxy sends its connection id and its client's pid in this header.
CONNECTION_HEADER = "cortex-connection"

_HEADER_VALUE = re.compile(r"([0-9a-f]{16}) (\d{1,10})")


class McpConnection(NamedTuple):
    """An MCP connection. `id` is empty for stateless requests, and `processes` has the client's pid if known."""

    id: str = ""
    processes: tuple[int, ...] = ()


@cache
def identify_stdio() -> McpConnection:
    """Identify the connection to this process's parent. The identity survives when a server starts or stops."""
    return McpConnection(os.urandom(8).hex(), (read_parent_pid(),))


def format_header(connection: McpConnection) -> str:
    return f"{connection.id} {connection.processes[0]}"


def identify_remote(header: str, *, is_owner: bool, is_lasting: bool) -> McpConnection:
    """Identify a network client's connection. Only the database's owner is known to be on this machine."""
    if match := _HEADER_VALUE.fullmatch(header):
        return McpConnection(match[1], (int(match[2]),) if is_owner else ())
    return McpConnection(os.urandom(8).hex() if is_lasting else "", ())
