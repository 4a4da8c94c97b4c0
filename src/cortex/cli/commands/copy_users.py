"""The `cortex copy-users` command."""

from contextlib import closing
from functools import partial
from pathlib import Path

import click

from cortex.base.system.files import stat_or_none
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.errors import Invalid

_USAGE_HINT = "set CORTEX_DB to the PostgreSQL URL, and pass the SQLite file as FROM"


@click.command("copy-users", cls=CommandLine)
@click.argument("path", metavar="FROM", type=click.Path())
@click.option("--catch-up", is_flag=True, help="Also apply the source's changes and erasures to users copied earlier.")
@click.option(
    "--source-key",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="The source's signing key. The default is the setting `node_key`, or else FROM.key.",
)
@click.pass_context
def copy_users(ctx: click.Context, path: str, source_key: Path | None, *, catch_up: bool) -> int:
    """Copy an application's users to PostgreSQL.

    FROM is the SQLite database. Set CORTEX_DB to the PostgreSQL URL, and use the signing key and the embedder settings
    of your hosts. Cortex verifies the source, then copies each user with their history. Forgotten text stays
    forgotten. Votes, API keys and other projects are not copied, and the source keeps all its data.

    If the command is interrupted, run it again. It never overwrites a user who was changed on PostgreSQL. It exits
    with 1 and names the users if PostgreSQL lacks any of their changes.
    """
    # Imported here, so that help does not wait for the database and the operations.
    from msgspec import structs

    from cortex.base.system.blocking import BlockingLoop
    from cortex.cli.load_settings import load
    from cortex.cli.output import plain
    from cortex.cli.progress import show_progress
    from cortex.cli.run import print_result
    from cortex.postgres.copying.source import open_source
    from cortex.postgres.opening import open_store

    options = read_globals(ctx)
    settings = load(options, accepts_postgres=True).settings
    if "://" in path:
        raise Invalid("the source is a URL, not a file", _USAGE_HINT)
    if settings.postgres_url is None:
        raise Invalid("the destination is not a PostgreSQL database", _USAGE_HINT)
    if stat_or_none(Path(path)) is None:
        raise Invalid(f"no such database: {path}", _USAGE_HINT)
    source_settings = structs.replace(settings, db=Path(path).resolve(), node_key=source_key or settings.node_key)
    with (
        closing(open_store(settings)) as store,
        show_progress() as progress,
        open_source(source_settings, progress) as source,
        closing(BlockingLoop()) as loop,
    ):
        from cortex.postgres.copying.users import UserCopier  # needs the extra, which `open_store` has checked

        report = loop.run(partial(UserCopier(source, store, catches_up=catch_up).copy_all, progress))
    if options.json:
        return print_result(report, as_json=True)
    terminal.say(plain.render_fields_except(report, ["failed", "notes"]))
    terminal.say(map(terminal.one_line, report.notes))
    for user in report.failed:
        terminal.note(map(terminal.one_line, [f"error: {user.project}: {user.error}", f"  {user.hint}"]))
    return report.exit_code
