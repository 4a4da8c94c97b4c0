"""Detection of a sandbox in which a command would hang."""

import socket

from cortex.errors import Unavailable


def check_event_loop() -> None:
    """Raise Unavailable if threads cannot wake an event loop.

    They do so through a socket pair, and asyncio ignores a failure. Codex's sandbox on Linux forbids sending on one.
    """
    try:
        sender, receiver = socket.socketpair()
        with sender, receiver:
            sender.send(b"\0")
    except PermissionError:
        raise Unavailable(
            "cannot run in a sandbox that blocks local sockets", "ask for approval to run it outside the sandbox"
        ) from None
