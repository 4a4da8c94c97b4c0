"""The `cortex config` commands, which show the settings and allow a repository's project."""

from collections.abc import Iterator
from pathlib import Path

import click
from msgspec import Struct

from cortex import settings
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.settings import project_detection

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
@click.pass_context
def show(ctx: click.Context) -> int:
    """Show each setting with its value and its source."""
    from cortex.cli.load_settings import load
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    loaded = load(options)
    shown = ShownSettings(settings=[_describe_setting(setting, loaded) for setting in settings.SETTINGS])
    if options.json:
        return print_result(shown, as_json=True)
    terminal.say(_format_table(shown.settings))
    return 0


class AllowedProject(Struct, frozen=True):
    """The project that this repository may now access."""

    project: str | None


@click.command(cls=CommandLine, remote=True)
@click.pass_context
def allow(ctx: click.Context) -> int:
    """Allow this repository to use the project in its .cortex.toml."""
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    project = settings.resolve(flags=options.flags, consents=True).settings.project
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
    if value is None and setting.name == "node_key":
        value = loaded.settings.node_key_path
    if setting.secret and value is not None:
        value = _HIDDEN
    plain = list(value) if isinstance(value, tuple) else str(value) if isinstance(value, Path) else value
    return ShownSetting(name=setting.key, value=plain, origin=origin, about=setting.about)


def _format_table(shown: list[ShownSetting]) -> Iterator[str]:
    rows = [(s.name, terminal.one_line(_format_value(s.value)), terminal.one_line(s.origin)) for s in shown]
    names, values = (max(terminal.count_cells(row[column]) for row in rows) for column in (0, 1))
    for name, value, origin in rows:
        yield f"{name:<{names}}  {value}{' ' * (values - terminal.count_cells(value))}  {origin}"


def _format_value(value: str | int | list[str] | None) -> str:
    if value is None:
        return "-"
    return ",".join(value) if isinstance(value, list) else str(value)
