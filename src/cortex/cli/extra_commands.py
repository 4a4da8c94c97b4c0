"""The commands that are no operations: where each stands in the help, and the click command that it is."""

import importlib
from dataclasses import dataclass

import click


@dataclass(frozen=True)
class ExtraCommand:
    """A command of the command line alone. `place` is `module:name`, imported when it is needed.

    One that `leads` stands in the help before the operations of its group, any other after them.
    The command's docstring is its description. It returns its exit code, or None for 0. `click_classes.globals_of` and
    `load_settings.load` give it the settings, `run.print_result` prints a result. Heavy imports belong inside its
    function.
    """

    words: str
    group: str
    place: str
    leads: bool = False
    # The exit code of every error, for a command to which the usual codes mean something else.
    error_code: int | None = None

    def load(self) -> click.Command:
        """Import the command."""
        module, _, name = self.place.partition(":")
        command = getattr(importlib.import_module(module), name)
        assert isinstance(command, click.Command), f"{self.place} is no click command"
        return command


EXTRAS: tuple[ExtraCommand, ...] = (
    ExtraCommand("mcp start", "Node", "cortex.cli.commands.mcp:start", leads=True),
    ExtraCommand("serve", "Node", "cortex.cli.commands.serve:serve", leads=True),
    ExtraCommand("quickstart", "Every day", "cortex.cli.commands.quickstart:quickstart", leads=True),
    ExtraCommand("install", "Every day", "cortex.cli.commands.install:install", leads=True),
    ExtraCommand("ui", "Every day", "cortex.cli.commands.ui:ui"),
    ExtraCommand("review", "Every day", "cortex.cli.commands.review:review"),
    ExtraCommand("uninstall", "Agents' clients", "cortex.cli.commands.install:uninstall"),
    ExtraCommand("hook", "Agents' clients", "cortex.cli.commands.hook:hook"),
    ExtraCommand("merge-file", "Code", "cortex.cli.commands.merge_file:merge_files", error_code=255),
    ExtraCommand("stop", "Node", "cortex.cli.commands.stop:stop"),
    ExtraCommand("restore", "Node", "cortex.cli.commands.maintenance:restore"),
    ExtraCommand("migrate", "Node", "cortex.cli.commands.maintenance:migrate"),
    ExtraCommand("mirror sync", "Node", "cortex.cli.commands.mirror:sync"),
    ExtraCommand("mirror follow", "Node", "cortex.cli.commands.mirror:follow"),
    ExtraCommand("mirror status", "Node", "cortex.cli.commands.mirror:status"),
    ExtraCommand("mirror query", "Node", "cortex.cli.commands.mirror:query"),
    ExtraCommand("mirror rebuild", "Node", "cortex.cli.commands.mirror:rebuild"),
    ExtraCommand("witness serve", "Trust", "cortex.cli.commands.witness:serve"),
    ExtraCommand("benchmark", "Node", "cortex.bench.command:benchmark"),
    ExtraCommand("config show", "Node", "cortex.cli.commands.config:show"),
    ExtraCommand("config allow", "Node", "cortex.cli.commands.config:allow"),
    ExtraCommand("completion", "Node", "cortex.cli.completion:completion"),
    ExtraCommand("help", "Node", "cortex.cli.help:show"),
)


def direct(argv: list[str]) -> tuple[ExtraCommand, list[str]] | None:
    """The extra command that a line begins with, and the rest of the line: it needs no operation to be imported."""
    for extra in EXTRAS:
        words = extra.words.split()
        if argv[: len(words)] == words:
            return extra, argv[len(words) :]
    return None
