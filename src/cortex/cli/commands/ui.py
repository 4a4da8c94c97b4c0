"""The `cortex ui` command, which opens the local dashboard in a browser."""

import sys
import threading
from contextlib import closing

import click
import msgspec

from cortex.base.system import socket_owner
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.cli.terminal import open_browser


@click.command(cls=CommandLine, remote=True)
@click.option("--no-open", is_flag=True, help="Print the link without opening a browser.")
@click.pass_context
def ui(ctx: click.Context, *, no_open: bool) -> int:
    """Open the dashboard in a browser.

    No API key is needed. The link signs you in once, and only on this machine; run the command again for a new one. The
    dashboard stops after an hour without use, when you sign out, or when you press Ctrl-C.

    With --url, this opens that server's dashboard, which asks for an API key.
    """
    options = read_globals(ctx)
    settings = load(options).settings

    def print_link(link: str, note: str) -> None:
        if options.json:
            terminal.say_json(msgspec.json.encode({"url": link}).decode())
        else:
            terminal.say([link])
        terminal.note([note])

    if settings.url is not None:
        print_link(
            settings.url, "This is the server's dashboard. Sign in with your API key. It does not show private facts."
        )
        if not no_open:
            open_browser(settings.url)
        return 0

    # Imported here, so that the help starts fast.
    from cortex.client.opening import open_routed_app
    from cortex.server.dashboard.link_login import IDLE_MINUTES, LINK_MINUTES
    from cortex.server.dashboard.local_server import serve_dashboard
    from cortex.server.observe import node_log

    checks_user = socket_owner.can_identify_browser()

    def on_ready(link: str) -> None:
        print_link(link, f"The link works once, within {LINK_MINUTES} minutes. Press Ctrl-C to stop the dashboard.")
        if not no_open:
            _open_secret_link(link, checks_user=checks_user)

    def share_with_team(fact_id: str) -> list[str]:
        from cortex.cli import team  # imported here, so that the dashboard starts fast

        shared = team.share_facts(settings, [fact_id])
        return [*(f"{file.outcome} `{file.path}`" for file in shared.files), *team.list_warnings(shared)]

    reasons = {
        "unused": f"the link was not opened within {LINK_MINUTES} minutes",
        "idle": f"it was not used for {IDLE_MINUTES} minutes",
        "signed out": "you signed out",
    }
    with node_log.log_to(settings), closing(open_routed_app(settings, face="dashboard")) as app:
        ending = serve_dashboard(app, on_ready, checks_user=checks_user, share_with_team=share_with_team)
    if ending:
        terminal.note([f"The dashboard stopped because {reasons[ending]}. Run `cortex ui` to open it again."])
    return 0


def _open_secret_link(link: str, *, checks_user: bool) -> None:
    # Other users can see the link in the browser's arguments with `ps`. That is harmless if the server refuses their
    # connections. Windows hides arguments from other users, and a WSL system belongs to a single Windows user.
    if checks_user or sys.platform == "win32" or socket_owner.is_wsl():
        # In a thread, because some browsers return only when they are closed.
        threading.Thread(target=open_browser, args=(link,), name="cortex-browser", daemon=True).start()
    else:
        terminal.note(["Paste the link into your browser. Opening it from here would show it to other users."])
