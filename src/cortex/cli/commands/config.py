"""The `cortex config` commands, which show and change the settings, and allow a repository's project."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
from msgspec import Struct

from cortex import settings
from cortex.base.system import files
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load, name_targets
from cortex.errors import Conflict, Invalid, Unavailable
from cortex.settings import project_detection, toml_file
from cortex.settings.settings import SETTINGS_FILE_BYTES_MAX, find_setting, parse_argument, parse_config
from cortex.settings.table import NO_FILE
from cortex.settings.value_types import is_postgres_url

_HIDDEN = "(set, not shown)"


class ShownSetting(Struct, frozen=True, kw_only=True):
    """A setting with its value and the source of that value."""

    name: str
    value: str | int | list[str] | None
    origin: str
    about: str


class ShownSettings(Struct, frozen=True, kw_only=True):
    """All settings, in the order of docs/reference/settings.md."""

    settings: list[ShownSetting]


@click.command(cls=CommandLine, remote=True)
@click.argument("name", default="", metavar="[NAME]")
@click.pass_context
def show(ctx: click.Context, name: str) -> int:
    """Show each setting with its value and its source.

    With NAME, show only the settings whose names contain it.
    """
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    loaded = load(options, accepts_postgres=True, fallback_project=project_detection.USER)
    chosen = [setting for setting in settings.SETTINGS if name in setting.key] or [find_setting(name)]
    shown = ShownSettings(settings=[_describe_setting(setting, loaded) for setting in chosen])
    if options.json:
        return print_result(shown, as_json=True)
    terminal.say(_format_table(shown.settings), paged=options.paged)
    return 0


def _complete_name(_ctx: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    return [one.key for one in settings.SETTINGS if one.key.startswith(incomplete) and one.scope != "environment"]


@click.command("set", cls=CommandLine)
@click.argument("name", shell_complete=_complete_name)
@click.argument("value", required=False)
@click.option("--unset", is_flag=True, help="Remove the setting from the file.")
@click.pass_context
def set_setting(ctx: click.Context, /, name: str, value: str | None, *, unset: bool) -> int:
    """Change a setting in your config.toml.

    The file's other lines and comments are preserved. A VALUE of `-` reads standard input, which keeps a secret out of
    your shell's history. Running servers need a restart.
    """
    from cortex.cli.run import print_result
    from cortex.cli.values import Inputs

    if value is None and "=" in name:
        name, _, value = name.partition("=")
    setting = find_setting(name)
    if unset == (value is not None):
        raise Invalid("expected either a VALUE or --unset", f"{setting.key} takes {setting.kind.accepts}")
    if value == "-":
        value = Inputs().read_stdin()
    if is_postgres_url(value):
        raise Invalid("cannot save a PostgreSQL URL, which may contain a password", "set CORTEX_DB, or pass --db")
    parsed = None if value is None else _to_plain(parse_argument(setting, value))
    file = settings.home() / settings.CONFIG_FILE
    write_setting(file, setting.key, parsed)
    loaded = settings.resolve(accepts_postgres=True)
    name_targets(loaded.settings)
    shown = _describe_setting(setting, loaded)
    if not unset and not shown.origin.startswith(str(file)):
        terminal.note([terminal.one_line(f"warning: saved in {file}, but {shown.origin} overrides it")])
    if not unset and setting.name == "project":
        terminal.note([f"warning: this applies in every folder; for one repository, use {settings.REPOSITORY_FILE}"])
    if not unset and setting.name == "url" and loaded.settings.url is not None:
        from cortex.cli import url_setup  # other settings open no database

        url_setup.set_up_client(loaded.settings)
    if read_globals(ctx).json:
        return print_result(shown, as_json=True)
    terminal.say(_format_table([shown]))
    return 0


def write_setting(file: Path, key: str, value: Any) -> None:
    """Set or remove one key. Write nothing unless all other values stay the same."""
    from cortex.integrations import toml_edit  # `config show` does not need it

    before = toml_file.read(file, SETTINGS_FILE_BYTES_MAX)
    wanted = {name: item for name, item in (parse_config(before, file) | {key: value}).items() if item is not None}
    path = tuple(key.split("."))
    after = toml_edit.remove_value(before, path) if value is None else toml_edit.set_value(before, path, value)
    edited = None
    with suppress(Invalid):
        edited = parse_config(after, file)
    if edited != wanted:
        raise Conflict(f"cannot change {key}: other settings would change too", f"edit {file}")

    def refuse_changed() -> None:
        if toml_file.read(file, SETTINGS_FILE_BYTES_MAX) != before:
            raise Conflict(f"{file} was changed by another process", "try again")

    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with files.replace_file(file.resolve(), refuse_changed) as stream:  # a link to a dotfiles folder stays a link
            stream.write(after.encode())
    except OSError as error:
        raise Unavailable(f"cannot write {file}: {error.strerror}", "check its folder's permissions") from None


def _to_plain(value: Any) -> Any:
    if isinstance(value, tuple):
        return list(value)
    return str(value) if isinstance(value, Path) else value


class AllowedProject(Struct, frozen=True):
    """The project that this repository may now access."""

    project: str | None


@click.command(cls=CommandLine, remote=True)
@click.pass_context
def allow(ctx: click.Context) -> int:
    """Allow this repository to use a project that another repository already has."""
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    allowed = settings.resolve(flags=options.flags, consents=True).settings
    name_targets(allowed)
    project = settings.get_default_project(allowed, None)
    if options.json:
        return print_result(AllowedProject(project), as_json=True)
    terminal.say([terminal.one_line(f"This repository may now read and write the project {project!r}.")])
    return 0


def _describe_setting(setting: settings.Setting, loaded: settings.Loaded) -> ShownSetting:
    value = getattr(loaded.settings, setting.name)
    origin = loaded.origins[setting.name]
    if value is None and setting.name == "project":
        value = project_detection.detect(get_current_folder(), home=project_detection.find_user_home() or Path("/"))
        origin = "found from the working directory"
    is_postgres = loaded.settings.db == NO_FILE
    if is_postgres and setting.name == "db":
        value = "(a PostgreSQL URL, not shown)"
    if value is None and setting.name == "node_key" and not is_postgres:
        value = loaded.settings.node_key_path
    if setting.secret and value is not None:
        value = _HIDDEN
    return ShownSetting(name=setting.key, value=_to_plain(value), origin=origin, about=setting.about)


def _format_table(shown: list[ShownSetting]) -> Iterator[str]:
    rows = [(s.name, terminal.one_line(_format_value(s.value)), terminal.one_line(s.origin)) for s in shown]
    names, values = (max(terminal.count_cells(row[column]) for row in rows) for column in (0, 1))
    for name, value, origin in rows:
        yield f"{name:<{names}}  {value}{' ' * (values - terminal.count_cells(value))}  {origin}"


def _format_value(value: str | int | list[str] | None) -> str:
    if value is None:
        return "-"
    return ",".join(value) if isinstance(value, list) else str(value)
