"""`cortex hook`, as the help shows it. Hosts are answered by `cortex.__main__`, before click is imported."""

from typing import NoReturn

import click

from cortex.cli.click_classes import CommandLine, globals_of
from cortex.integrations.hooks import command


@click.command(cls=CommandLine, remote=True)
@click.argument("host")
@click.argument("event")
@click.option(command.CODE, is_flag=True, help="Also give a map of the code at the start of a session.")
@click.pass_context
def hook(ctx: click.Context, host: str, event: str, *, code: bool) -> NoReturn:
    """Answer an event of the program in which an agent works.

    `cortex install --hooks` has that program run this: it tells on standard input what happened, and is told what the
    model is to know, or nothing. It always ends well; what went wrong stands in `hooks/trouble.log` in Cortex's folder.

    `cortex hook --waiting` saves what earlier hooks left to be saved, now.
    """
    options = [f"--{name}={value}" for name, value in globals_of(ctx).flags.items()]
    command.run([host, event, *options, *([command.CODE] if code else [])])
