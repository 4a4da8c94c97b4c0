"""The command tree, built from the operation catalog and the standalone commands, and `cortex help`, which lists it."""

import importlib
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING

import click

from cortex.base.version import describe_version
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, add_global_options, warn_of_repeated_options, write_options
from cortex.cli.command_aliases import ONLY_WITH_ID, expand_alias
from cortex.cli.command_table import OPERATION_COMMANDS
from cortex.cli.extra_commands import EXTRAS, ExtraCommand, list_part_extras
from cortex.cli.usage import parse_usage
from cortex.errors import Invalid
from cortex.parts import COMMAND_TABLE

if TYPE_CHECKING:
    from cortex.cli.help_texts import Area
    from cortex.ops.operation import Cli, Operation

# Hidden aliases within a group. One runs if the group has exactly one of its commands.
_GROUP_ALIASES = {
    "add create new": ("add", "create"),
    "cat describe get info inspect view": ("show", "read"),
    "find grep lookup query": ("search",),
    "all ls": ("list",),
    "log versions": ("history",),
    "refs usages": ("references",),
    "deps": ("dependencies",),
}
# Words that are ambiguous or remove something, and so never run. A command is suggested if the current group has it.
SYNONYMS = {
    "create insert new note put record save write": ("store", "add", "create"),
    "check": ("doctor", "ledger verify"),
    "del delete drop erase purge remove rm": ("retract", "forget", "revoke", "end", "delete", "abandon"),
    "archive deprecate hide invalidate": ("retract",),
    "clean cleanup conflicts gc prune tidy": ("review",),
    "disable mute off": ("pause", "uninstall"),
    "kill quit restart shutdown": ("stop",),
}
# Guesses that an option or another group covers. For each group, this maps the right command line to the guesses.
USAGES = {
    "": {
        "undo ID": "redo revert rollback undo",
        "revise ID --project NAME": "move mv",
        "revise ID --add-tag TAG": "label retag tag",
        "revise ID --remove-tag TAG": "retag tag untag",
        "revise ID --valid-until TIME": "expire",
        "store TEXT --replaces ID": "replace supersede",
        "store TEXT --project NAME": "copy cp switch use",
        "project rename OLD NEW": "rename",
        "forget --all": "clear reset wipe",
        "config show": "configure where whoami",
        "config set NAME VALUE": "configure set",
        "pause": "hooks",
        "resume": "enable hooks on",
        "install --hooks": "enable hooks",
        "hub sync": "pull push",
        "activity": "conversations logs sessions transcripts",
        "help sessions": "sessions",
        "recall continue": "handoff handover",
        "connect URL": "login",
        "list --changes": "timeline",
        "history ID": "diff timeline",
        "vfs diff PATH": "diff",
        "session diff SESSION": "diff",
        "search TEXT": "related",
        "graph ENTITY": "related",
        "vote ID +1": "confirm upvote vouch",
        "vote ID -1 --reason TEXT": "dispute downvote",
    },
    "config": {"config set NAME VALUE": "edit", "config set NAME --unset": "reset", "config show": "path"},
    "project": {"store TEXT --project NAME": "add create new switch use"},
}
# The commands with steps that run on the user's machine, even if the operation runs on a server.
_COMMAND_CLASSES = {
    "store": "cortex.cli.commands.facts:StoreCommand",
    "list": "cortex.cli.commands.facts:ListCommand",
    "show": "cortex.cli.commands.facts:ShowCommand",
    "history": "cortex.cli.commands.facts:ShowCommand",
    "search": "cortex.cli.commands.facts:SearchCommand",
    "recall": "cortex.cli.commands.facts:QueryCommand",
    "revise": "cortex.cli.commands.revise:ReviseCommand",
    "retract": "cortex.cli.commands.forget:RetractCommand",
    "forget": "cortex.cli.commands.forget:RemoveCommand",
    "retract-many": "cortex.cli.commands.forget:RemoveManyCommand",
    "forget-many": "cortex.cli.commands.forget:RemoveManyCommand",
    "forget-tagged": "cortex.cli.commands.forget:RemoveManyCommand",
    "project delete": "cortex.cli.commands.forget:RemoveManyCommand",
    "project rename": "cortex.cli.commands.rename_project:RenameCommand",
    "project set": "cortex.cli.commands.set_project:SetProjectCommand",
    "project subscribe": "cortex.cli.commands.subscribe:SubscribeCommand",
    "project unsubscribe": "cortex.cli.commands.subscribe:UnsubscribeCommand",
    "import": "cortex.cli.commands.import_files:ImportCommand",
    "export": "cortex.cli.commands.export:ExportCommand",
    "status": "cortex.cli.status:StatusCommand",
    "doctor": "cortex.cli.commands.doctor:DoctorCommand",
    "backup": "cortex.cli.commands.backup:BackupCommand",
}
# A mistyped command gets a suggestion only if the two names are at least this similar.
_SIMILARITY_MIN = 0.7
# An unknown command gets up to this many suggestions from the help.
_SUGGESTIONS_MAX = 3


@dataclass(frozen=True)
class CommandSpec:
    """A command that is imported only when it is needed."""

    words: tuple[str, ...]
    load: Callable[[], click.Command]
    about: Callable[[], str]


@cache
def _list_core_specs() -> tuple[CommandSpec, ...]:
    help_spec = CommandSpec(("help",), lambda: show_help, lambda: _summarize(show_help.help or ""))
    return (*_make_specs(OPERATION_COMMANDS, EXTRAS), help_spec)


@cache
def list_command_specs() -> tuple[CommandSpec, ...]:
    """Return every command, those of the optional parts and the hidden ones included, without importing any."""
    specs = _list_core_specs() + _make_specs(COMMAND_TABLE.find() or {}, list_part_extras())
    assert len({spec.words for spec in specs}) == len(specs), "two commands have the same name"
    return specs


def _make_specs(table: dict[str, str], extras: Iterable[ExtraCommand]) -> tuple[CommandSpec, ...]:
    generated = [_make_operation_spec(tuple(words.split()), module) for words, module in table.items()]
    return (*generated, *map(_make_extra_spec, extras))


def build_root() -> Group:
    group = Group("cortex", ())
    version = click.option(
        "--version",
        is_flag=True,
        is_eager=True,
        expose_value=False,
        callback=_print_version,
        help="Show the version and exit.",
    )
    return version(group)


def _print_version(context: click.Context, _option: click.Parameter, is_requested: bool) -> None:
    """Print the version. click's own option needs the text in advance, so every command would compute it."""
    if is_requested and not context.resilient_parsing:
        click.echo(describe_version())
        context.exit()


def find(words: Iterable[str]) -> tuple[click.Context, click.Command]:
    """Return the command that `words` name, with its context. Raise Invalid if there is no such command."""
    command: click.Command = build_root()
    context = click.Context(command, info_name="cortex", **command.context_settings)
    for word in expand_alias([*words, "--help"]):
        if not isinstance(command, Group) or word.startswith("--"):
            break
        command = command.find(context, word)
        context = click.Context(command, info_name=word, parent=context, **command.context_settings)
    return context, command


class Group(click.Group):
    """A group of subcommands, which are imported only when they are needed."""

    def __init__(self, name: str, prefix: tuple[str, ...]) -> None:
        super().__init__(name, no_args_is_help=False, context_settings={"help_option_names": ["-h", "--help"]})
        add_global_options(self)
        self._prefix = prefix

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        warn_of_repeated_options(self, ctx, args)
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(dict.fromkeys(spec.words[len(self._prefix)] for spec in list_visible_commands(self._prefix)))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        words = (*self._prefix, cmd_name)
        # A part adds no command to a group of the core, so the core's commands need not load the parts.
        matches = _filter_by_prefix(words, _list_core_specs()) or _filter_by_prefix(words, list_command_specs())
        if not matches:
            meanings = self._find_synonyms(cmd_name, _GROUP_ALIASES)
            return self.get_command(ctx, meanings[0]) if self._prefix and len(meanings) == 1 else None
        if matches[0].words == words:
            assert len(matches) == 1, f"{' '.join(words)!r} is both a command and a group"
            return add_global_options(matches[0].load())
        return Group(cmd_name, words)

    def find(self, ctx: click.Context, word: str) -> click.Command:
        """Return the named subcommand. Raise Invalid with a suggestion if it does not exist."""
        command = self.get_command(ctx, word)
        if command is None:
            from cortex.cli import help_texts  # only an unknown command needs it

            suggestions = self._suggest_commands(ctx, word)
            choices = " or ".join(f"`{ctx.command_path} {name}`" for name in suggestions)
            hint = f"did you mean {choices}?" if suggestions else f"see `{ctx.command_path} --help`"
            if suggestions == ["retract", "forget"]:
                hint += " You can undo `retract`, but `forget` erases permanently"
            if not self._prefix and word in help_texts.AREAS:
                hint = f"run `cortex help {word}` to list the commands of this area"
            if usages := _find_usages(self._prefix, word):
                hint = f"did you mean {usages}?"
            if word in USAGES[""]["undo ID"].split() and not self._prefix:
                hint += " `cortex log` shows the ids of recent changes. `review` and `learn` have their own --undo"
            if word in ONLY_WITH_ID and not self._prefix:
                raise Invalid(f"the argument of `{word}` is not a fact's id", hint)
            raise Invalid(f"no such command: {word[:60]!r}", hint)
        return command

    def _suggest_commands(self, ctx: click.Context, word: str) -> list[str]:
        import difflib  # only an unknown command needs it

        if synonyms := self._find_synonyms(word, SYNONYMS):
            return synonyms
        similar = difflib.get_close_matches(word, self.list_commands(ctx), 1, _SIMILARITY_MIN)
        if self._prefix:
            return similar
        return (_find_named_commands(word) or similar or _find_described_commands(word))[:_SUGGESTIONS_MAX]

    def _find_synonyms(self, word: str, table: dict[str, tuple[str, ...]]) -> list[str]:
        specs = _filter_by_prefix(self._prefix, list_command_specs())
        available = {" ".join(spec.words[len(self._prefix) :]) for spec in specs}
        synonyms = [command for words, commands in table.items() if word in words.split() for command in commands]
        return [command for command in synonyms if command in available]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if ctx.resilient_parsing:
            return super().resolve_command(ctx, args)
        return args[0], self.find(ctx, args[0]), args[1:]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_group_help(self._prefix, ctx, formatter)

    def get_short_help_str(self, limit: int = 45) -> str:
        """Return the description that zsh and fish show next to a completion."""
        from cortex.cli import help_texts  # only the help needs it

        return click.Command(self.name, help=help_texts.GROUPS.get(" ".join(self._prefix))).get_short_help_str(limit)


def list_visible_commands(prefix: tuple[str, ...]) -> list[CommandSpec]:
    from cortex.cli import help_texts  # only the help needs it

    return [
        spec
        for spec in list_command_specs()
        if spec.words[: len(prefix)] == prefix and " ".join(spec.words) not in help_texts.HIDDEN
    ]


def _write_group_help(words: tuple[str, ...], ctx: click.Context, formatter: click.HelpFormatter) -> None:
    """Write the help of a group. Without words, write the overview of `cortex --help`."""
    from cortex.cli import help_texts  # only the help needs it

    ctx.command.format_usage(ctx, formatter)
    formatter.write_paragraph()
    with formatter.indentation():
        formatter.write_text(help_texts.GROUPS[" ".join(words)] if words else help_texts.TAGLINE)
    if not words:
        _write_overview(ctx, formatter)
        return
    with formatter.section("Commands"):
        formatter.write_dl([(spec.words[-1], spec.about()) for spec in list_visible_commands(words)])
    write_options(ctx.command, ctx, formatter)


def _write_overview(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    from cortex.cli import help_texts  # only the help needs it

    width = max(map(len, help_texts.EVERYDAY))
    # The overview must fit on one screen, and its reader has already found the help.
    options = [option for option in ctx.command.get_params(ctx) if "--help" not in option.opts]
    sections = {
        "Everyday commands": list(help_texts.EVERYDAY.items()),
        "More commands, by area": [(name.ljust(width), area.summary) for name, area in help_texts.AREAS.items()],
        "Options": [row for option in options if (row := option.get_help_record(ctx))],
    }
    for heading, rows in sections.items():
        with formatter.section(heading):
            formatter.write_dl(rows)
    formatter.write_paragraph()
    formatter.write_text(help_texts.FOOTER)


@click.command(cls=CommandLine)
@click.argument("words", nargs=-1, metavar="[COMMAND... | AREA]")
@click.option("--all", "show_all", is_flag=True, help="List the commands of every area.")
def show_help(words: tuple[str, ...], *, show_all: bool) -> int:
    """Show the help of a command, or list the commands of an area."""
    from cortex.cli.help_texts import AREAS, GROUPS  # only the help needs it

    if len(words) == 1 and words[0] in AREAS and words[0] not in GROUPS:
        text = _format_areas({words[0]: AREAS[words[0]]})
    elif show_all and not words:
        text = _format_areas(AREAS)
    else:
        context, command = find(words)
        text = command.get_help(context)
    terminal.say([text])
    return 0


def list_area_commands(area: Area) -> list[CommandSpec]:
    return [spec for word in area.commands.split() for spec in list_visible_commands((word,))]


def _format_areas(areas: dict[str, Area]) -> str:
    formatter = click.HelpFormatter()
    for name, area in areas.items():
        formatter.write_paragraph()
        formatter.write_text(f"{name}: {area.summary}")
        rows = [(" ".join(spec.words), spec.about()) for spec in list_area_commands(area)]
        with formatter.indentation():
            formatter.write_dl(rows or [("none", "This part of Cortex is not installed")])
    formatter.write_paragraph()
    formatter.write_text("Run `cortex help COMMAND` for options and examples.")
    return formatter.getvalue().rstrip("\n")


def _find_named_commands(word: str) -> list[str]:
    """Return the subcommands with this name, or else the everyday examples whose arguments start with it."""
    from cortex.cli.help_texts import EVERYDAY, EXAMPLES  # only the help needs it

    if named := [" ".join(spec.words) for spec in list_visible_commands(()) if spec.words[-1] == word]:
        return named
    examples = (f"{command} {arguments}" for command in EVERYDAY for arguments in EXAMPLES.get(command, ()))
    return [example for example in examples if example.split()[1:2] == [word]]


def _find_described_commands(word: str) -> list[str]:
    """Return the everyday commands whose help has a word, or else the other commands whose summary has it."""
    from cortex.cli.help_texts import EVERYDAY, NOTES  # only the help needs it

    def has_word(text: str) -> bool:
        return not {word, f"{word}s", word.removesuffix("s")}.isdisjoint(re.findall(r"[\w-]{2,}", text.lower()))

    if everyday := [name for name, summary in EVERYDAY.items() if has_word(f"{summary} {NOTES.get(name, '')}")]:
        return everyday
    return [" ".join(spec.words) for spec in list_visible_commands(()) if has_word(spec.about())]


def _find_usages(group: tuple[str, ...], word: str) -> str:
    guesses = USAGES.get(" ".join(group), {})
    return " or ".join(f"`cortex {usage}`" for usage, words in guesses.items() if word in words.split())


def _filter_by_prefix(words: tuple[str, ...], commands: tuple[CommandSpec, ...]) -> tuple[CommandSpec, ...]:
    return tuple(line for line in commands if line.words[: len(words)] == words)


def _load_operation(words: tuple[str, ...], module: str) -> tuple[Operation, Cli]:
    """Import the module that declares a command, and return its operation and its command line."""
    from cortex.dispatch.catalog import load_module_operations  # a usage error needs no operation

    for operation in load_module_operations(module):
        for line in operation.cli:
            if parse_usage(line.usage).words == words:
                return operation, line
    raise AssertionError(f"{module} does not declare {' '.join(words)!r}: run `make lists`")


def _make_operation_spec(words: tuple[str, ...], module: str) -> CommandSpec:
    def load() -> click.Command:
        operation, line = _load_operation(words, module)
        # Each command class is imported only when its command is used, to keep start-up short.
        place = _COMMAND_CLASSES.get(" ".join(words), "cortex.cli.operation_command:OperationCommand")
        module_name, _, name = place.partition(":")
        command: click.Command = getattr(importlib.import_module(module_name), name)(operation, line)
        return command

    return CommandSpec(words, load, lambda: _summarize(_load_operation(words, module)[0].about))


def _make_extra_spec(extra: ExtraCommand) -> CommandSpec:
    return CommandSpec(tuple(extra.words.split()), extra.load, lambda: _summarize(extra.load().help or ""))


def _summarize(text: str) -> str:
    first = " ".join(text.split("\n\n", maxsplit=1)[0].split())
    return first.partition(": ")[0].partition(". ")[0].removesuffix(".") if len(first) > 60 else first.removesuffix(".")
