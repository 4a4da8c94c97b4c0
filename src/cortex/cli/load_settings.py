"""The settings of a command line, without what running an operation takes to import."""

from collections.abc import Mapping
from types import MappingProxyType

from cortex import settings
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.errors import Forbidden, Invalid


def load(
    given: Globals,
    options: Mapping[str, tuple[str, object]] = MappingProxyType({}),
    *,
    file: bool = False,
) -> settings.Loaded:
    """The settings in force, with what to warn of said on standard error.

    `options` are those of the command that are settings: by setting, how the option is written and its value. Raises
    Invalid for settings that name a node where the command changes a `file`.
    """
    if "url" in given.flags and "db" in given.flags:
        raise Invalid("both --db and --url are given", "give one: a file, or a node")
    flags = {**given.flags, **{name: value for name, (_, value) in options.items()}}
    written = {name: f"flag {option}" for name, (option, _) in options.items()}
    try:
        loaded = settings.resolve(flags=flags, written=written)
    except Forbidden as error:  # The repository's file names a project that needs the user's consent.
        question = f"{terminal.one_line(error.message)}.\nLet this repository read and write that project?"
        if given.json or not (terminal.is_interactive() and terminal.confirm(question)):
            raise
        loaded = settings.resolve(flags=flags, written=written, consents=True)
    if file:
        require_file(loaded)
    terminal.note(f"warning: {terminal.one_line(warning)}" for warning in loaded.warnings)
    return loaded


def require_file(loaded: settings.Loaded) -> None:
    """Raise Invalid if the settings name a node."""
    if loaded.settings.url is not None:
        raise Invalid(f"{loaded.origins['url']} names a node, and this command works on a file", "give it with --db")
