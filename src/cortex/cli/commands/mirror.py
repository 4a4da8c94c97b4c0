"""The `cortex mirror` commands. They import the SurrealDB code lazily, because the help loads this module."""

import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import click
import msgspec

from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.cli.progress import show_progress
from cortex.cli.run import print_result
from cortex.db.database import Database
from cortex.errors import Invalid
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.backup.mirror.commands import MirrorSynced


@click.command(cls=CommandLine)
@click.pass_context
def sync(ctx: click.Context) -> int:
    """Update the SurrealDB mirror once.

    An interrupted run resumes where it stopped. The surreal.url setting specifies the mirror's location.
    """
    return _sync_once(ctx, rebuild=False)


@click.command(cls=CommandLine)
@click.pass_context
def rebuild(ctx: click.Context) -> int:
    """Drop the mirror's tables and fill them again.

    Tables that Cortex did not create are not changed.
    """
    return _sync_once(ctx, rebuild=True)


@click.command(cls=CommandLine)
@click.pass_context
def follow(ctx: click.Context) -> None:
    """Keep the mirror up to date until you press Ctrl-C.

    `cortex serve` does this automatically if surreal.url is set.
    """
    settings = _load_settings(ctx)
    from cortex.backup.mirror.commands import open_deriver
    from cortex.backup.mirror.follower import MirrorFollower

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), open_deriver(settings) as derive:
        terminal.note([f"mirroring to {', '.join(settings.surreal_url)}; press Ctrl-C to stop"])
        MirrorFollower(settings, lambda note: terminal.note([terminal.one_line(note)]), derive).run()


@click.command(cls=CommandLine)
@click.pass_context
def status(ctx: click.Context) -> int:
    """Show the mirror's contents and how far it lags behind."""
    settings = _load_settings(ctx)
    from cortex.backup.mirror.commands import read_status

    Database.open(settings.db, create=False).close()  # validates the database, and migrates it if it is old
    return print_result(read_status(settings), as_json=read_globals(ctx).json)


@click.command(cls=CommandLine)
@click.argument("surrealql")
@click.option("--param", multiple=True, metavar="NAME=TEXT", help="Bind $NAME to TEXT. May be repeated.")
@click.option("--embed", multiple=True, metavar="NAME=TEXT", help="Bind $NAME to the embedding of TEXT.")
@click.pass_context
def query(ctx: click.Context, surrealql: str, param: tuple[str, ...], embed: tuple[str, ...]) -> None:
    """Run SurrealQL on the mirror and print the last result as JSON.

    Pass `-` to read the query from standard input.
    """
    settings = _load_settings(ctx)
    from cortex.backup.mirror.commands import embed_parameters, query_mirror
    from cortex.backup.mirror.session import is_outdated

    try:
        text = sys.stdin.read().removeprefix("\ufeff") if surrealql == "-" else surrealql
        "".join((text, *param, *embed)).encode()
    except UnicodeError:
        raise Invalid("the query or a parameter is not valid UTF-8", "convert it to UTF-8") from None
    parameters = {**_split_pairs(param), **embed_parameters(settings, _split_pairs(embed))}
    if is_outdated(settings):
        terminal.note(_sync(settings, rebuild=False).notes)
    result = msgspec.json.encode(query_mirror(settings, text, parameters))
    terminal.say_json(msgspec.json.format(result).decode())


def _sync_once(ctx: click.Context, *, rebuild: bool) -> int:
    return print_result(_sync(_load_settings(ctx), rebuild=rebuild), as_json=read_globals(ctx).json)


def _sync(settings: Settings, *, rebuild: bool) -> MirrorSynced:
    from cortex.backup.mirror.commands import open_deriver, sync_mirror

    with show_progress() as progress:
        with open_deriver(settings, progress) as derive:
            derive()
        return sync_mirror(settings, progress, rebuild=rebuild)


def _load_settings(ctx: click.Context) -> Settings:
    from cortex.backup.mirror.requirements import require_mirror

    settings = load(read_globals(ctx), file=True).settings
    require_mirror(settings)
    return settings


def _split_pairs(pairs: tuple[str, ...]) -> dict[str, str]:
    parts = [pair.partition("=") for pair in pairs]
    if not all(name.isidentifier() and equals for name, equals, _ in parts):
        raise Invalid("invalid parameter: expected NAME=TEXT", "for example, --param name=charge sets $name")
    return {name: text for name, _, text in parts}
