"""The terminal's side of a sign-in through the browser."""

import sys
import threading
import time

from cortex.cli import terminal
from cortex.cli.browser import open_browser
from cortex.client.connecting.authorization import Authorization
from cortex.errors import Unauthenticated
from cortex.settings import Settings
from cortex.settings.connections import Connection

if sys.platform == "win32":
    import msvcrt
else:
    import select

# `cortex connect` waits this long for a person to sign in.
BROWSER_WAIT_SECONDS = 300


def sign_in(settings: Settings, wanted: Connection) -> Connection:
    with Authorization(wanted) as authorization:
        terminal.note(["Sign in with your browser:", f"  {authorization.link}"])
        # In a thread, because some browsers return only when they are closed.
        threading.Thread(target=open_browser, args=(authorization.link,), name="cortex-browser", daemon=True).start()
        response = _wait_for_response(authorization)
    return authorization.finish(settings, response)


def _wait_for_response(authorization: Authorization) -> dict[str, str]:
    may_paste = terminal.is_interactive()
    if may_paste:
        terminal.note(["If the browser is on another machine, its last page will not load. Paste that address here."])
    deadline = time.monotonic() + BROWSER_WAIT_SECONDS
    while authorization.response is None:
        if time.monotonic() > deadline:
            raise Unauthenticated(
                f"the sign-in was not completed within {BROWSER_WAIT_SECONDS} s", "run the command again, or pass --key"
            )
        authorization.handle_request()
        if may_paste and _has_input():
            line = sys.stdin.buffer.readline().decode(errors="replace")
            if not line:
                raise Unauthenticated("the sign-in was cancelled")
            if response := authorization.parse_response(line):
                return response
            terminal.note(["That is not the address. It starts with http://127.0.0.1, and appears after you sign in."])
    return authorization.response


def _has_input() -> bool:
    """Poll the terminal. A thread that waited for input would take the answer to the next question."""
    if sys.platform == "win32":
        is_ready = msvcrt.kbhit()
    else:
        is_ready = select.select([sys.stdin], [], [], 0)[0]
    return bool(is_ready)
