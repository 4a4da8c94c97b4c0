"""The commands that are not operations, and the module that defines each one."""

import importlib
from dataclasses import dataclass

import click


@dataclass(frozen=True)
class ExtraCommand:
    """A command of the command line alone. `place` is `module:name`, imported when it is needed.

    The command's docstring is its description. It returns its exit code, or None for 0. `click_classes.globals_of` and
    `load_settings.load` give it the settings, `run.print_result` prints a result. Heavy imports belong inside its
    function.
    """

    words: str
    place: str
    # The exit code of every error, for a command to which the usual codes mean something else.
    error_code: int | None = None

    def load(self) -> click.Command:
        """Import the command."""
        module, _, name = self.place.partition(":")
        command = getattr(importlib.import_module(module), name)
        assert isinstance(command, click.Command), f"{self.place} is no click command"
        return command


EXTRAS: tuple[ExtraCommand, ...] = (
    ExtraCommand("mcp start", "cortex.cli.commands.mcp:start"),
    ExtraCommand("serve", "cortex.cli.commands.serve:serve"),
    ExtraCommand("quickstart", "cortex.cli.commands.quickstart:quickstart"),
    ExtraCommand("install", "cortex.cli.commands.install:install"),
    ExtraCommand("ui", "cortex.cli.commands.ui:ui"),
    ExtraCommand("review", "cortex.cli.commands.review:review"),
    ExtraCommand("uninstall", "cortex.cli.commands.install:uninstall"),
    ExtraCommand("hook", "cortex.cli.commands.hook:hook"),
    ExtraCommand("merge-file", "cortex.cli.commands.merge_file:merge_files", error_code=255),
    ExtraCommand("stop", "cortex.cli.commands.stop:stop"),
    ExtraCommand("restore", "cortex.cli.commands.maintenance:restore"),
    ExtraCommand("migrate", "cortex.cli.commands.maintenance:migrate"),
    ExtraCommand("mirror sync", "cortex.cli.commands.mirror:sync"),
    ExtraCommand("mirror follow", "cortex.cli.commands.mirror:follow"),
    ExtraCommand("mirror status", "cortex.cli.commands.mirror:status"),
    ExtraCommand("mirror query", "cortex.cli.commands.mirror:query"),
    ExtraCommand("mirror rebuild", "cortex.cli.commands.mirror:rebuild"),
    ExtraCommand("witness serve", "cortex.cli.commands.witness:serve"),
    ExtraCommand("benchmark", "cortex.bench.command:benchmark"),
    ExtraCommand("config show", "cortex.cli.commands.config:show"),
    ExtraCommand("config allow", "cortex.cli.commands.config:allow"),
    ExtraCommand("completion", "cortex.cli.completion:completion"),
    ExtraCommand("help", "cortex.cli.help:show"),
)


def direct(argv: list[str]) -> tuple[ExtraCommand, list[str]] | None:
    """The extra command that a line begins with, and the rest of the line: it needs no operation to be imported."""
    for extra in EXTRAS:
        words = extra.words.split()
        if argv[: len(words)] == words:
            return extra, argv[len(words) :]
    return None
