"""`cortex help`, and the pages that list commands: the overview, groups and areas."""

import click

from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine
from cortex.cli.command_tree import CommandSpec, find, list_visible_commands
from cortex.cli.help_texts import AREAS, GROUPS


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


def list_area_commands(area: str) -> list[CommandSpec]:
    return [spec for word in AREAS[area].commands.split() for spec in list_visible_commands((word,))]


def _format_areas(names: tuple[str, ...]) -> str:
    formatter = click.HelpFormatter()
    for name in names:
        formatter.write_paragraph()
        formatter.write_text(f"{name}: {AREAS[name].summary}")
        rows = [(" ".join(spec.words), spec.about()) for spec in list_area_commands(name)]
        with formatter.indentation():
            formatter.write_dl(rows or [("none", "This part of Cortex is not installed")])
    formatter.write_paragraph()
    formatter.write_text("Run `cortex help COMMAND` for options and examples.")
    return formatter.getvalue().rstrip("\n")
