"""The help entry for `cortex hook`. `cortex.__main__` runs real hook calls before click is imported."""

from typing import NoReturn

import click

from cortex.cli.click_classes import CommandLine, read_globals
from cortex.hooks import command
from cortex.integrations.hook_options import CODE


@click.command(cls=CommandLine, remote=True)
@click.argument("host")
@click.argument("event")
@click.option(CODE, is_flag=True, help="Also print a map of the code when a session starts.")
@click.pass_context
def hook(ctx: click.Context, host: str, event: str, *, code: bool) -> NoReturn:
    """Handle a hook event from an AI tool such as Claude Code.

    `cortex install --hooks` configures the tool to run this command. It reads the event from standard input and prints
    any context for the model. It always succeeds, and logs errors to `hooks/trouble.log` in Cortex's home folder.

    Run `cortex hook --waiting` to save the items that earlier hooks have queued.
    """
    options = [f"--{name}={value}" for name, value in read_globals(ctx).flags.items()]
    command.run([host, event, *options, *([CODE] if code else [])])
