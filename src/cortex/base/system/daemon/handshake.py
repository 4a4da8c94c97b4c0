"""The two MessagePack messages that every background process supports.

They never change, so that any version can stop any other.
"""

import msgspec
from msgspec import Struct


class Greeting(Struct, frozen=True):
    """The first message on a connection. The process does not time out as idle while a connection is open."""

    pid: int
    build: int


# Stops the process. The connection closes once the process has exited.
STOP_ORDER = msgspec.msgpack.encode({"type": "stop"})
