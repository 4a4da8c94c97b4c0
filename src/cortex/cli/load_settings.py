"""Loading of a command's settings. This is a separate module so that it need not import the operations."""

from collections.abc import Mapping
from types import MappingProxyType

import click
from msgspec import structs

from cortex import settings
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, DeclaredPlace, Globals
from cortex.errors import Conflict, Forbidden, Invalid


def load(
    global_options: Globals,
    options: Mapping[str, tuple[str, object]] = MappingProxyType({}),
    *,
    file: bool = False,
    is_installed: bool = False,
    accepts_postgres: bool = False,
    operation: DeclaredPlace | None = None,
    fallback_project: str | None = None,
) -> settings.Loaded:
    """Load the settings and print any warnings to standard error.

    `options` maps setting names to the command's own option and its value. With `file`, the command needs a local
    database, so raise Invalid if the settings specify a server. `--db` turns connections off, unless the command
    `is_installed` in an AI tool, where the flag only locates the user's memory. If the folder's own project needs
    consent, a command that can do without it uses `fallback_project`.
    """
    if "url" in global_options.flags and "db" in global_options.flags:
        raise Invalid("cannot combine --db with --url", "pass only one of them")
    flags = {**global_options.flags, **{name: value for name, (_, value) in options.items()}}
    origins = {name: f"flag {option}" for name, (option, _) in options.items()}
    accepts_postgres = accepts_postgres or global_options.has_user
    try:
        loaded = settings.resolve(flags=flags, written=origins, accepts_postgres=accepts_postgres)
    except Forbidden as error:  # The repository's project needs the user's consent.
        question = f"{terminal.one_line(error.message)}.\nLet this repository read and write that project?"
        if fallback_project is not None:
            terminal.note([terminal.one_line(f"warning: using {fallback_project!r}: {error.message}; {error.hint}")])
            flags["project"] = fallback_project
            origins["project"] = "fallback"
        elif global_options.json or not (terminal.is_interactive() and terminal.confirm(question)):
            raise
        loaded = settings.resolve(flags=flags, written=origins, consents=fallback_project is None)
    if "db" in flags and not is_installed:
        loaded = structs.replace(loaded, settings=structs.replace(loaded.settings, follows_connections=False))
    if file:
        require_file(loaded)
    terminal.note(f"warning: {terminal.one_line(warning)}" for warning in loaded.warnings)
    name_targets(loaded.settings, operation)
    return loaded


def load_for_connections(options: Globals) -> settings.Loaded:
    """Load the settings. Raise an error if they name a database or a server, to which no connection applies."""
    if "db" in options.flags:
        raise Invalid("connections do not apply to a database that is named with --db", "omit --db")
    loaded = load(options)
    if loaded.settings.url is not None:
        raise Conflict(
            f"connections do not apply: {loaded.origins['url']} sends all projects to {loaded.settings.url}",
            "unset CORTEX_URL, or run `cortex config set url --unset`",
        )
    return loaded


def name_targets(loaded: settings.Settings, operation: DeclaredPlace | None = None) -> None:
    """In a connected clone, make the running command say where it acts. Pass `operation` if it is not its usual one."""
    ctx = click.get_current_context(silent=True)
    if ctx is None or not isinstance(ctx.command, CommandLine):
        return
    declaration = operation or ctx.command.declaration
    if declaration is not None and declaration.names_target and loaded.has_connections:
        from cortex.cli import targets  # most machines have no connections

        targets.watch_targets(ctx, loaded, declaration)


def require_file(loaded: settings.Loaded) -> None:
    """Raise Invalid if the settings specify a server."""
    if loaded.settings.url is not None:
        raise Invalid(
            f"this command needs a local database, but {loaded.origins['url']} specifies a server",
            "pass the database with --db",
        )
