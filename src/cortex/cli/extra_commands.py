"""The commands that are not operations, and the module that defines each one."""

import importlib
from collections.abc import Iterable
from dataclasses import dataclass

import click

from cortex.parts import PartSlot


@dataclass(frozen=True)
class ExtraCommand:
    """A command that exists only on the command line. `place` is its `module:name`, which is imported on demand.

    The command's docstring is its help text. It returns its exit code, or None for 0. It gets the settings from
    `click_classes.read_globals` and `load_settings.load`, and prints a result with `run.print_result`. Slow imports
    belong inside its function.
    """

    words: str
    place: str
    # Overrides the exit code of every error, for a command whose exit codes have another meaning.
    error_code: int | None = None

    def load(self) -> click.Command:
        module, _, name = self.place.partition(":")
        command = getattr(importlib.import_module(module), name)
        assert isinstance(command, click.Command), f"{self.place} is not a click command"
        return command


EXTRAS: tuple[ExtraCommand, ...] = (
    ExtraCommand("mcp start", "cortex.cli.commands.mcp:start"),
    ExtraCommand("serve", "cortex.cli.commands.serve:serve"),
    ExtraCommand("quickstart", "cortex.cli.commands.quickstart:quickstart"),
    ExtraCommand("install", "cortex.cli.commands.install:install"),
    ExtraCommand("connect", "cortex.cli.commands.connect:connect"),
    ExtraCommand("disconnect", "cortex.cli.commands.connect:disconnect"),
    ExtraCommand("learn", "cortex.cli.commands.learn:learn"),
    ExtraCommand("ui", "cortex.cli.commands.ui:ui"),
    ExtraCommand("review", "cortex.cli.commands.review:review"),
    ExtraCommand("share", "cortex.cli.commands.share:share"),
    ExtraCommand("uninstall", "cortex.cli.commands.install:uninstall"),
    ExtraCommand("hook", "cortex.cli.commands.hook:hook"),
    ExtraCommand("pause", "cortex.cli.commands.pause:pause"),
    ExtraCommand("stop", "cortex.cli.commands.stop:stop"),
    ExtraCommand("restore", "cortex.cli.commands.maintenance:restore"),
    ExtraCommand("migrate", "cortex.cli.commands.maintenance:migrate"),
    ExtraCommand("copy-users", "cortex.cli.commands.copy_users:copy_users"),
    ExtraCommand("mirror sync", "cortex.cli.commands.mirror:sync"),
    ExtraCommand("mirror follow", "cortex.cli.commands.mirror:follow"),
    ExtraCommand("mirror status", "cortex.cli.commands.mirror:status"),
    ExtraCommand("mirror query", "cortex.cli.commands.mirror:query"),
    ExtraCommand("mirror rebuild", "cortex.cli.commands.mirror:rebuild"),
    ExtraCommand("witness serve", "cortex.cli.commands.witness:serve"),
    ExtraCommand("config show", "cortex.cli.commands.config:show"),
    ExtraCommand("config set", "cortex.cli.commands.config:set_setting"),
    ExtraCommand("config allow", "cortex.cli.commands.config:allow"),
    ExtraCommand("completion", "cortex.cli.completion:completion"),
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
