"""The two messages that every background process knows, as MessagePack.

They never change, so that any version can stop any other.
"""

import msgspec
from msgspec import Struct


class Greeting(Struct, frozen=True):
    """The process has taken the connection, and will not end for idleness while it is open."""

    pid: int
    build: int


# Ends the process. The connection closes when the process is gone.
STOP_ORDER = msgspec.msgpack.encode({"type": "stop"})
