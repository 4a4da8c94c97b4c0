"""Detection of a sandbox in which a command would hang or cannot write."""

import socket
from pathlib import Path

from cortex import settings
from cortex.base.system.client_sandbox import advise_blocked_write
from cortex.errors import CortexError, Unavailable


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


def advise_failed_write(error: CortexError) -> str | None:
    """Return a better hint if a client's sandbox caused the error. Only Cortex's own folder is worth allowing."""
    cause: BaseException | None = error
    while isinstance(cause, CortexError):
        cause = cause.__context__
    if not isinstance(cause, OSError) or not isinstance(cause.filename, str):
        return None
    home = settings.home()
    return advise_blocked_write(cause, home if Path(cause.filename).is_relative_to(home) else None)
