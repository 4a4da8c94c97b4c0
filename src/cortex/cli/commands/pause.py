"""The `cortex pause` command, which turns the hooks off without changing a client's configuration."""

from contextlib import suppress

import click

from cortex import settings
from cortex.base.system import private_files
from cortex.base.system.files import stat_or_none
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import name_targets
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.settings import unkept
from cortex.settings.settings import PAUSE_FILE


@click.command(cls=CommandLine)
@click.option("--undo", is_flag=True, help="Turn the hooks on again. `cortex resume` does the same.")
@click.pass_context
def pause(ctx: click.Context, *, undo: bool) -> None:
    """Pause the hooks until you run `cortex resume`.

    Paused hooks add nothing to prompts, and save no rules, agent sessions or files. Agents can still call Cortex's
    tools. The turns made during a pause stay out of episodes, kept conversations and `cortex check`, but `cortex learn`
    and a hand-over still read them. To keep one run or one repository out of the memory, use the setting `hooks`.
    """
    options = read_globals(ctx)
    if options.flags:
        raise Invalid(
            "a pause applies to all projects and databases",
            f'omit --project and --db, or put `hooks = "off"` in a repository\'s {settings.REPOSITORY_FILE}',
        )
    with suppress(CortexError):  # invalid settings must not prevent a pause
        name_targets(settings.load())
    marker = settings.home() / PAUSE_FILE
    try:
        began = stat_or_none(marker)
        if undo and began is not None:
            unkept.record_pause(settings.home(), began.st_mtime)
            marker.unlink(missing_ok=True)
        elif not undo and began is None:
            private_files.make_folder(marker.parent)
            marker.touch(mode=0o600)
    except OSError as error:
        raise Unavailable(f"cannot change {marker}: {error.strerror}", "check its folder's permissions") from None
    if options.json:
        terminal.say_json('{"paused":false}' if undo else '{"paused":true}')
    elif undo:
        terminal.say(["the hooks are on"])
    else:
        terminal.say(["the hooks are paused until you run `cortex resume`; agents can still call Cortex's tools"])
