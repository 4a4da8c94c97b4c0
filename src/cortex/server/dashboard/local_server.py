"""The server behind `cortex ui`. It serves only the dashboard, on loopback, for the database's owner."""

import asyncio
import errno
import signal
import socket
from collections.abc import Callable
from contextlib import ExitStack

from msgspec import structs

from cortex.app import App
from cortex.base.system.invocation import get_current_folder
from cortex.errors import Unavailable
from cortex.server import server
from cortex.server.dashboard.link_login import Ending, LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.request import TeamSharer
from cortex.server.dashboard.routes import DashboardRoutes
from cortex.server.router import PathRouter
from cortex.settings import known_folders

ENDING_POLL_SECONDS = 0.5


def serve_dashboard(
    app: App, ready: Callable[[str], None], *, checks_user: bool, share_with_team: TeamSharer | None = None
) -> Ending | None:
    """Serve until the link or session ends, and return why. Return None after a signal. `ready` receives the link."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(server.listen("127.0.0.1", 0))]
        if not checks_user:
            sockets += map(stack.enter_context, _listen_on_ipv6(sockets[0].getsockname()[1]))
        return asyncio.run(_serve(app, sockets, ready, checks_user=checks_user, share_with_team=share_with_team))


def _listen_on_ipv6(port: int) -> list[socket.socket]:
    """Also bind ::1, so that no other process can listen there. Browsers try it first for `localhost` names."""
    try:
        return [socket.create_server(("::1", port), family=socket.AF_INET6)]
    except OSError as error:
        if error.errno in {errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL}:
            return []  # this machine has no IPv6
        raise Unavailable(f"cannot listen on [::1]:{port} ({error.strerror})", "run `cortex ui` again") from None


def _choose_project(app: App) -> str | None:
    """Return the project to open first: that of the repository or the settings. None opens all projects."""
    checkout = known_folders.find_checkout(get_current_folder())
    if app.context.settings.project or (checkout and checkout.git_dir):
        return app.context.caller.project
    return None


async def _serve(
    app: App,
    sockets: list[socket.socket],
    ready: Callable[[str], None],
    *,
    checks_user: bool,
    share_with_team: TeamSharer | None = None,
) -> Ending | None:
    login = LinkLogin(app, sockets[0].getsockname()[1], checks_user=checks_user, project=_choose_project(app))
    load = LoadSampler(app.context.database)
    tasks: list[asyncio.Task[None]] = []

    async def stop_at_ending() -> None:
        while login.ending is None:  # noqa: ASYNC110  # each request extends the deadline
            await asyncio.sleep(ENDING_POLL_SECONDS)
        signal.raise_signal(signal.SIGTERM)  # the server then finishes in-flight requests

    def start() -> None:
        tasks.extend((asyncio.create_task(load.run()), asyncio.create_task(stop_at_ending())))
        ready(login.link)

    async def cancel_tasks() -> None:
        for task in tasks:
            task.cancel()

    site = PathRouter({"": DashboardRoutes(app, login, load, share_with_team)})
    # The certificate configured for `cortex serve` does not cover this server's host name.
    plain = structs.replace(app.context.settings, serve_tls_cert=None, serve_tls_key=None)
    await server.serve(site, plain, sockets[0], start, cancel_tasks, *sockets[1:])
    return login.ending
