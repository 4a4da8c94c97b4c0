"""Notes that name a command's targets in a connected clone: a server, the private database or this machine.

A target is named when a request reaches it, so the note is never a prediction, and it precedes any question or error.
"""

import shlex
from functools import partial

import click

from cortex.base.system.invocation import TARGET_LISTENER
from cortex.cli import terminal
from cortex.cli.click_classes import DeclaredPlace, read_globals
from cortex.errors import CortexError
from cortex.ops.operation import Operation
from cortex.settings import Settings, get_default_project
from cortex.settings.connections import find_connection

_THIS_MACHINE = "this machine"


class TargetNotes:
    """Names each target of one command once. Unless `is_connected`, this machine goes without saying."""

    def __init__(self, declaration: DeclaredPlace, *, is_connected: bool) -> None:
        self._declaration = declaration
        self._is_connected = is_connected
        self._named: set[str] = set()

    def note_request(self, settings: Settings, operation: Operation | None) -> None:
        """Name the place of a change or of the command's own request. Its other reads only prepare those."""
        if operation is not None and operation.effect == "read" and operation is not self._declaration:
            return
        if settings.is_connection:
            self._is_connected = True
            self.name(self._describe_server(settings))
        elif self._declaration.runs_on != "machine":
            self.name(f"the private database on {_THIS_MACHINE}" if settings.is_private_file else _THIS_MACHINE)

    def name(self, target: str) -> None:
        if self._is_connected and target not in self._named:
            self._named.add(target)
            terminal.note([terminal.printable(f"target: {target}")])

    def _describe_server(self, settings: Settings) -> str:
        if self._declaration.runs_on != "server":
            return str(settings.url)
        return f"{settings.url} (for this machine's own database, pass --db {shlex.quote(str(settings.db))})"


def watch_targets(ctx: click.Context, settings: Settings, declaration: DeclaredPlace) -> None:
    """Name the targets of the command of `ctx` until it ends."""
    if TARGET_LISTENER.get() is not None:  # some commands load their settings twice
        return
    # --project hides the folder's own project, which may be a connected one.
    is_connected = read_globals(ctx).project is not None or _is_folder_connected(settings)
    # In any folder, someone who asks about API keys or a ledger may have a team's server in mind.
    is_connected = is_connected or declaration.runs_on in ("server", "server_machine")
    notes = TargetNotes(declaration, is_connected=is_connected)
    ctx.call_on_close(partial(TARGET_LISTENER.reset, TARGET_LISTENER.set(notes.note_request)))
    if declaration.runs_on == "machine":
        notes.name(_THIS_MACHINE)


def _is_folder_connected(settings: Settings) -> bool:
    try:
        return find_connection(settings, get_default_project(settings, None)) is not None
    except CortexError:
        return True  # A damaged list of connections must not stop `backup` or `restore`. Other commands report it.
