"""The commands that are not operations, and the module that defines each one."""

import importlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from cortex.cli.click_classes import CommandLine
from cortex.parts import PartSlot

if TYPE_CHECKING:
    from cortex.base.request_base import RunsOn


@dataclass(frozen=True)
class ExtraCommand:
    """A command that exists only on the command line. `place` is its `module:name`, which is imported on demand.

    The command's docstring is its help text. It returns its exit code, or None for 0. It gets the settings from
    `click_classes.read_globals` and `load_settings.load`, and prints a result with `run.print_result`. Slow imports
    belong inside its function.
    """

    words: str
    place: str
    runs_on: RunsOn
    # False if it needs no note about its target in a connected clone: it names its own, or a program runs it.
    names_target: bool = True
    # Overrides the exit code of every error, for a command whose exit codes have another meaning.
    error_code: int | None = None

    def load(self) -> click.Command:
        module, _, name = self.place.partition(":")
        command = getattr(importlib.import_module(module), name)
        assert isinstance(command, click.Command), f"{self.place} is not a click command"
        if isinstance(command, CommandLine):
            command.declaration = self
        return command


EXTRAS: tuple[ExtraCommand, ...] = (
    ExtraCommand("mcp start", "cortex.cli.commands.mcp:start", runs_on="project", names_target=False),
    ExtraCommand("serve", "cortex.cli.commands.serve:serve", runs_on="machine"),
    ExtraCommand("quickstart", "cortex.cli.commands.quickstart:quickstart", runs_on="machine", names_target=False),
    ExtraCommand("install", "cortex.cli.commands.install:install", runs_on="machine"),
    ExtraCommand("connect", "cortex.cli.commands.connect:connect", runs_on="project", names_target=False),
    ExtraCommand("disconnect", "cortex.cli.commands.connect:disconnect", runs_on="machine", names_target=False),
    ExtraCommand("learn", "cortex.cli.commands.learn:learn", runs_on="project"),
    ExtraCommand("check", "cortex.cli.commands.check:check", runs_on="project"),
    ExtraCommand("ui", "cortex.cli.commands.ui:ui", runs_on="project", names_target=False),
    ExtraCommand("review", "cortex.cli.commands.review:review", runs_on="project"),
    ExtraCommand("share", "cortex.cli.commands.share:share", runs_on="project"),
    ExtraCommand("uninstall", "cortex.cli.commands.install:uninstall", runs_on="machine"),
    ExtraCommand("hook", "cortex.cli.commands.hook:hook", runs_on="project", names_target=False),
    ExtraCommand("pause", "cortex.cli.commands.pause:pause", runs_on="machine"),
    ExtraCommand("stop", "cortex.cli.commands.stop:stop", runs_on="machine"),
    ExtraCommand("restore", "cortex.cli.commands.maintenance:restore", runs_on="machine"),
    ExtraCommand("migrate", "cortex.cli.commands.maintenance:migrate", runs_on="machine"),
    ExtraCommand("copy-users", "cortex.cli.commands.copy_users:copy_users", runs_on="machine"),
    ExtraCommand("mirror sync", "cortex.cli.commands.mirror:sync", runs_on="machine"),
    ExtraCommand("mirror follow", "cortex.cli.commands.mirror:follow", runs_on="machine"),
    ExtraCommand("mirror status", "cortex.cli.commands.mirror:status", runs_on="machine"),
    ExtraCommand("mirror query", "cortex.cli.commands.mirror:query", runs_on="machine"),
    ExtraCommand("mirror rebuild", "cortex.cli.commands.mirror:rebuild", runs_on="machine"),
    ExtraCommand("witness serve", "cortex.cli.commands.witness:serve", runs_on="machine"),
    ExtraCommand("config show", "cortex.cli.commands.config:show", runs_on="machine"),
    ExtraCommand("config set", "cortex.cli.commands.config:set_setting", runs_on="machine"),
    ExtraCommand("config allow", "cortex.cli.commands.config:allow", runs_on="machine"),
    ExtraCommand("completion", "cortex.cli.completion:completion", runs_on="machine", names_target=False),
)
CODE_EXTRAS = PartSlot[list[ExtraCommand]]("commands")
BENCH_EXTRAS = PartSlot[list[ExtraCommand]]("commands", part="bench")


def list_part_extras() -> list[ExtraCommand]:
    return [extra for slot in (CODE_EXTRAS, BENCH_EXTRAS) for extra in slot.find() or ()]


def match_extra_command(argv: list[str], extras: Iterable[ExtraCommand]) -> tuple[ExtraCommand, list[str]] | None:
    """Return the extra command at the start of `argv`, and the remaining arguments. Import no operations."""
    for extra in extras:
        words = extra.words.split()
        if argv[: len(words)] == words:
            return extra, argv[len(words) :]
    return None
