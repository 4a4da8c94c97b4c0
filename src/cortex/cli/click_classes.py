"""Click classes that accept global options anywhere on the command line and split the help into sections."""

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

import click

from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_user_project
from cortex.cli import terminal
from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.base.request_base import RunsOn

# The completion script sets this variable. The leading underscore keeps it from being read as a setting.
COMPLETION_VARIABLE = "_CORTEX_COMPLETE"
_GLOBALS_META_KEY = "cortex.globals"

_GLOBAL_OPTIONS = {
    "db": ("--db", "PATH", "The database file."),
    "url": ("--url", "URL", "A Cortex server to use instead of a local database."),
    "project": ("--project", "NAME", "The project to work in."),
    "json": ("--json", None, "Print the result as one JSON document."),
}
# Only the commands that can work on one user of an application have these.
_USER_OPTIONS = {
    "user": ("--user", "ID", "Work only on this user of your application."),
    "user_prefix": (
        "--user-prefix",
        "PREFIX",
        f"That user's prefix, as passed to `for_user`. [default: {DEFAULT_PREFIX}]",
    ),
    "user_project": ("--user-project", "NAME", "Like --user, for a name from `list_users`."),
}


@dataclass(frozen=True)
class Globals:
    """The global options of a command line. `flags` holds the settings that they override."""

    project: str | None = None
    json: bool = False
    flags: Mapping[str, str] = field(default_factory=dict)
    # True with --user. The default project in `flags` is then that user's.
    has_user: bool = False
    # Set by the commands that have --ids.
    ids_only: bool = False
    # These apply only at a terminal. `list` sets `full`.
    paged: bool = False
    full: bool = False


def read_globals(ctx: click.Context) -> Globals:
    """Return the global options, wherever they appear on the command line."""
    values: dict[str, Any] = ctx.meta.get(_GLOBALS_META_KEY, {})
    flags: dict[str, str] = {name: values[name] for name in ("db", "url", "project") if name in values}
    has_user = not values.keys().isdisjoint(_USER_OPTIONS) and not ctx.resilient_parsing
    if has_user:
        flags["project"] = _read_user_project(values)
    paged = not values.get("no_pager")
    return Globals(values.get("project"), json=bool(values.get("json")), flags=flags, has_user=has_user, paged=paged)


def _read_user_project(values: Mapping[str, str]) -> str:
    """Replace the user's id by their project, so that no server, log or file receives it."""
    if "project" in values:
        raise Invalid("cannot combine a user with --project", "pass only one of them")
    # An id may look like such a name, so only the option can say which is meant.
    if (project := values.get("user_project")) is not None:
        if "user" in values or "user_prefix" in values or not is_user_project(project):
            raise Invalid(
                "--user-project must be a name from `list_users`, without --user or --user-prefix",
                "pass either that name or the id",
            )
        return project
    if "user" not in values:
        raise Invalid("--user-prefix needs --user", "pass the user's id too")
    return make_user_project(values["user"], values.get("user_prefix", DEFAULT_PREFIX))


def make_user_options() -> list[click.Option]:
    return list(map(_make_global_option, _USER_OPTIONS))


def complete_as(kind: str) -> Callable[[click.Context, click.Parameter, str], Any]:
    """Return a callback that completes an id, project, type or tag. `main` passes the lookup as `ctx.obj`."""
    return lambda ctx, _parameter, incomplete: ctx.obj(ctx, kind, incomplete)


def list_global_options() -> frozenset[str]:
    return frozenset(option for option, _, _ in _GLOBAL_OPTIONS.values())


def add_global_options(command: click.Command) -> click.Command:
    taken = {name for parameter in command.params for name in parameter.opts}
    command.params += [
        _make_global_option(name) for name, (option, _, _) in _GLOBAL_OPTIONS.items() if option not in taken
    ]
    return command


class _GlobalOption(click.Option):
    """An option that many commands share."""


def _make_global_option(name: str) -> click.Option:
    option, metavar, about = (_GLOBAL_OPTIONS | _USER_OPTIONS)[name]
    return _GlobalOption(
        [option, f"global_{name}"],
        metavar=metavar,
        is_flag=metavar is None,
        default=None,
        help=about,
        expose_value=False,
        callback=_record_global_option,
        type=None if metavar is None else click.UNPROCESSED,
        shell_complete=complete_as("project") if name == "project" else None,
    )


def _record_global_option(ctx: click.Context, parameter: click.Parameter, value: object) -> None:
    if value is not None and parameter.name is not None and _is_explicit(ctx, parameter.name):
        values = ctx.meta.setdefault(_GLOBALS_META_KEY, {})
        name = parameter.name.removeprefix("global_")
        if values.get(name, value) != value and not ctx.resilient_parsing:
            _warn_of_repetition(parameter)
        values[name] = value


def warn_of_repeated_options(command: click.Command, ctx: click.Context, args: list[str]) -> None:
    """Warn if a single-value option is repeated with different values.

    This is not an error, because scripts override options that way.
    """
    if ctx.resilient_parsing:
        return
    options = {
        name: option
        for option in command.get_params(ctx)
        if isinstance(option, click.Option)
        for name in (*option.opts, *option.secondary_opts)
    }
    seen: dict[click.Option, object] = {}
    words = iter(args)
    for word in words:
        name, equals, attached = word.partition("=")
        option = options.get(name)
        if word == "--" or (option is None and not ctx.allow_interspersed_args):
            return
        if option is not None:
            value = name in option.opts if option.is_flag else attached if equals else next(words, None)
            if not option.multiple and seen.setdefault(option, value) != value:
                _warn_of_repetition(option)


def _warn_of_repetition(option: click.Parameter) -> None:
    terminal.note([f"warning: {option.opts[0]} was passed more than once; only the last value is used"])


def _is_explicit(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE


def read_explicit_options(ctx: click.Context) -> dict[str, Any]:
    """Return only the parameters that the user passed, because the operation supplies its own defaults."""
    return {name: value for name, value in ctx.params.items() if _is_explicit(ctx, name)}


class DeclaredPlace(Protocol):
    """The part of an operation or an extra command that concerns a connected clone."""

    @property
    def runs_on(self) -> RunsOn:
        """The place in which the command runs."""

    @property
    def names_target(self) -> bool:
        """Whether it says so on standard error."""


class CommandLine(click.Command):
    """A command that accepts the global options. Only a `remote` command accepts --url."""

    # Set when the command is loaded.
    declaration: DeclaredPlace | None = None

    def __init__(self, *args: Any, remote: bool = False, **kwargs: Any) -> None:
        kwargs.setdefault("context_settings", {"help_option_names": ["-h", "--help"]})
        super().__init__(*args, **kwargs)
        add_global_options(self)
        self._remote = remote

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        takes_value = {
            name: not parameter.is_flag
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option)
            for name in (*parameter.opts, *parameter.secondary_opts)
        }
        # Every command accepts this option, although only `list` declares it.
        ctx.meta.setdefault(_GLOBALS_META_KEY, {})["no_pager"] = "--no-pager" in args
        args = self._prepare_args(args, takes_value)
        warn_of_repeated_options(self, ctx, args)
        return super().parse_args(ctx, args)

    def _prepare_args(self, args: list[str], takes_value: Mapping[str, bool]) -> list[str]:
        return self._respell(args, takes_value, takes_value)

    def _respell(self, args: list[str], takes_value: Mapping[str, bool], allowed: Container[str]) -> list[str]:
        if all(word.partition("=")[0] in takes_value for word in args if word.startswith("-")):
            return args
        from cortex.cli.option_aliases import respell_options  # only an unknown option needs it

        return respell_options(args, takes_value, allowed)

    def invoke(self, ctx: click.Context) -> Any:
        if "url" in read_globals(ctx).flags and not self._remote:
            raise Invalid("this command does not support --url", "omit --url, or run the command on the server")
        return super().invoke(ctx)

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from cortex.cli import help_texts  # only the help needs it

        super().format_help_text(ctx, formatter)
        name = ctx.command_path.removeprefix("cortex ")
        if note := help_texts.NOTES.get(name):
            formatter.write_paragraph()
            with formatter.indentation():
                formatter.write_text(note)
        if examples := help_texts.list_examples(name):
            with formatter.section("Examples"):
                formatter.write("".join(f"  {example}\n" for example in examples))  # unwrapped, so they can be pasted

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.write_arguments(formatter)
        write_options(self, ctx, formatter)

    def write_arguments(self, formatter: click.HelpFormatter) -> None:
        """Write the help section on positional arguments. Subclasses override this."""


def write_options(command: click.Command, ctx: click.Context, formatter: click.HelpFormatter) -> None:
    own: list[tuple[str, str]] = []
    common: list[tuple[str, str]] = []
    for parameter in command.get_params(ctx):
        record = parameter.get_help_record(ctx) if isinstance(parameter, click.Option) else None
        if record is not None:
            shared = isinstance(parameter, _GlobalOption) or "--help" in parameter.opts
            (common if shared else own).append(record)
    for title, records in (("Options", own), ("Global options", common)):
        if records:
            with formatter.section(title):
                formatter.write_dl(records)
