"""`cortex help`, and the pages that list commands: the overview, groups and areas."""

import click

from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, write_options
from cortex.cli.command_tree import CommandSpec, find, list_command_specs
from cortex.cli.help_texts import AREAS, EVERYDAY, FOOTER, GROUPS, HIDDEN, TAGLINE


@click.command(cls=CommandLine)
@click.argument("words", nargs=-1, metavar="[COMMAND... | AREA]")
@click.option("--all", "show_all", is_flag=True, help="List the commands of every area.")
def show(words: tuple[str, ...], *, show_all: bool) -> int:
    """Show the help of a command, or list the commands of an area."""
    if len(words) == 1 and words[0] in AREAS and words[0] not in GROUPS:
        text = _format_areas(words)
    elif show_all and not words:
        text = _format_areas(tuple(AREAS))
    else:
        context, command = find(words)
        text = command.get_help(context)
    terminal.say([text])
    return 0


def list_visible_commands(prefix: tuple[str, ...]) -> list[CommandSpec]:
    return [
        spec
        for spec in list_command_specs()
        if spec.words[: len(prefix)] == prefix and " ".join(spec.words) not in HIDDEN
    ]


def list_area_commands(area: str) -> list[CommandSpec]:
    return [spec for word in AREAS[area].commands.split() for spec in list_visible_commands((word,))]


def write_group_help(words: tuple[str, ...], ctx: click.Context, formatter: click.HelpFormatter) -> None:
    """Write the help of a group. Without words, write the overview of `cortex --help`."""
    ctx.command.format_usage(ctx, formatter)
    formatter.write_paragraph()
    with formatter.indentation():
        formatter.write_text(GROUPS[" ".join(words)] if words else TAGLINE)
    if not words:
        _write_overview(ctx, formatter)
        return
    with formatter.section("Commands"):
        formatter.write_dl([(spec.words[-1], spec.about()) for spec in list_visible_commands(words)])
    write_options(ctx.command, ctx, formatter)


def _write_overview(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    width = max(map(len, EVERYDAY))
    sections = {
        "Everyday commands": list(EVERYDAY.items()),
        "More commands, by area": [(name.ljust(width), area.summary) for name, area in AREAS.items()],
        "Options": [row for option in ctx.command.get_params(ctx) if (row := option.get_help_record(ctx))],
    }
    for heading, rows in sections.items():
        with formatter.section(heading):
            formatter.write_dl(rows)
    formatter.write_paragraph()
    formatter.write_text(FOOTER)


def _format_areas(names: tuple[str, ...]) -> str:
    formatter = click.HelpFormatter()
    for name in names:
        formatter.write_paragraph()
        formatter.write_text(f"{name}: {AREAS[name].summary}")
        with formatter.indentation():
            formatter.write_dl([(" ".join(spec.words), spec.about()) for spec in list_area_commands(name)])
    formatter.write_paragraph()
    formatter.write_text("Run `cortex help COMMAND` for options and examples.")
    return formatter.getvalue().rstrip("\n")
