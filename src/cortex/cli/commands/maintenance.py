"""`cortex restore` and `cortex migrate`: what is done to the file as a whole."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.base.system.files import is_url, names_folder
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, globals_of
from cortex.cli.terminal import one_line
from cortex.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cortex.backup import Restored
    from cortex.settings import Settings


def passphrase_option() -> click.Option:
    """The option that `read_passphrase` reads."""
    about = "File with the passphrase in its first line; `-` reads standard input. Or set CORTEX_BACKUP_PASSPHRASE."
    return click.Option(["--passphrase-file"], type=click.File("rb"), metavar="FILE", help=about)


def read_passphrase(settings: Settings, file: BinaryIO | None, *, confirm: bool) -> str:
    """The passphrase of a backup: from the file, the environment, or a person at the terminal."""
    if file is not None:
        try:
            return file.readline(8 * limits.PASSPHRASE_CHARS_MAX).decode("utf-8-sig").rstrip("\r\n")
        except UnicodeDecodeError:
            raise Invalid("the passphrase is not UTF-8", "save its file as UTF-8") from None
    if settings.backup_passphrase is not None:
        return settings.backup_passphrase
    if not terminal.is_interactive():
        raise Invalid(
            "an encrypted backup or export needs a passphrase",
            "set CORTEX_BACKUP_PASSPHRASE, or give --passphrase-file",
        )
    return str(click.prompt("Passphrase of the backup", hide_input=True, confirmation_prompt=confirm, err=True))


@click.command(cls=CommandLine, params=[passphrase_option()])
@click.argument("source", metavar="FROM", type=click.Path())
@click.option("--workspace", metavar="NAME", help="Restore only this workspace of code memory.")
@click.option("--restore-forgotten", is_flag=True, help="Also bring back what was forgotten or retracted since.")
@click.pass_context
def restore(
    ctx: click.Context, source: str, passphrase_file: BinaryIO | None, workspace: str | None, *, restore_forgotten: bool
) -> int:
    """Put a backup in the place of the current file.

    The backup is verified first and the result after; what was there is kept beside it. The file goes on as a new
    origin. What was revoked, retracted or forgotten since the backup stays so.

    FROM is a file or s3://BUCKET/NAME; or a folder or s3://BUCKET/PREFIX/, for the newest backup there. An encrypted
    backup needs its passphrase, and brings keys and settings too.
    """
    # Imported here, so that help does not wait for the database and the operations.
    from cortex import backup as maintenance
    from cortex.backup.archive import is_archive
    from cortex.cli.load_settings import load
    from cortex.cli.progress import show_progress
    from cortex.cli.run import print_result

    given = globals_of(ctx)
    settings = load(given, file=True).settings
    is_encrypted = is_url(source) or names_folder(source) or is_archive(Path(source))
    passphrase = read_passphrase(settings, passphrase_file, confirm=False) if is_encrypted else None
    with show_progress() as progress:
        if workspace is not None:
            from cortex.backup.workspace_restore import restore_workspace  # loads code memory

            if restore_forgotten:
                raise Invalid("--restore-forgotten cannot be combined with --workspace", "give one of them")
            return print_result(
                restore_workspace(settings, source, workspace, passphrase, progress), as_json=given.json
            )
        if passphrase is None:
            restored = maintenance.restore(settings, Path(source), progress, restore_forgotten=restore_forgotten)
        else:
            restored = maintenance.restore_all(
                settings, source, passphrase, progress, restore_forgotten=restore_forgotten
            )
    if given.json:
        return print_result(restored, as_json=True)
    terminal.say(_lines(restored))
    return restored.exit_code


def _lines(restored: Restored) -> Iterator[str]:
    """The figures, then what the restore undid and how to do it again."""
    from cortex.cli.output import plain  # help does not need it

    apart = ["forgotten", "forgotten_ids", "undone", "undone_more", "untold", "files_before", "settings_changed"]
    apart += ["carried_over", "carried_over_more", "dropped", "warnings", "workspace_notes", "private"]
    apart += [name for name in ("files", "workspaces", "workspace_errors") if not getattr(restored, name)]
    yield from plain.part(restored, apart)
    yield from (f"a replaced file is kept as {one_line(path)}" for path in restored.files_before)
    yield from (f"setting {one_line(change)}" for change in restored.settings_changed)
    yield from map(one_line, restored.workspace_notes)
    yield from _carried_over(restored)
    yield from _forgotten(restored)
    if restored.undone:
        yield ""
        yield "said in the votes log since the backup, and not so any more:"
    for each in restored.undone:
        yield f"  {one_line(each.what)}{f': `{one_line(each.command)}`' if each.command else ''}"
    if restored.undone_more:
        yield f"  and {restored.undone_more:,} more, in {one_line(restored.before or '')}"
    if restored.untold:
        yield ""
        yield "could not be checked in the replaced file:"
    for reason in restored.untold:
        yield f"  {one_line(reason)}"
    yield from (f"warning: {one_line(warning)}" for warning in restored.warnings)
    if restored.private is not None:
        yield ""
        yield "the private file:"
        yield from (f"  {line}" for line in _lines(restored.private))


def _carried_over(restored: Restored) -> Iterator[str]:
    if dropped := restored.dropped:
        counts = {"newer fact": dropped.facts, "newer revision": dropped.revisions, "newer API key": dropped.api_keys}
        if parts := [counted(count, noun) for noun, count in counts.items() if count]:
            yield f"dropped {', '.join(parts)}; kept in {one_line(restored.before or '')}"
        if dropped.unsynced_facts:
            yield f"{counted(dropped.unsynced_facts, 'dropped fact')} never reached the hub (unsynced)"
    if restored.carried_over:
        yield ""
        yield "carried over from the replaced file:"
    yield from (f"  {one_line(change.what)}" for change in restored.carried_over)
    if restored.carried_over_more:
        yield f"  and {restored.carried_over_more:,} more"
    if any(change.kind in {"forget", "retract", "end"} for change in restored.carried_over):
        yield "to bring these facts back, restore again with --restore-forgotten"


def _forgotten(restored: Restored) -> Iterator[str]:

    if not restored.forgotten:
        return
    one = restored.forgotten == 1
    are, them = ("is", "it") if one else ("are", "each")
    yield ""
    yield (
        f"{counted(restored.forgotten, 'fact')} that the replaced file had forgotten {are} there again;"
        f" `cortex forget ID` erases {them} again:"
    )
    yield from (f"  {one_line(fact)}" for fact in restored.forgotten_ids)
    if more := restored.forgotten - len(restored.forgotten_ids):
        yield f"  and {more:,} more, in {one_line(restored.before or '')}"


@click.command(cls=CommandLine)
@click.pass_context
def migrate(ctx: click.Context) -> int:
    """Bring an older file, or one of CORTEX 4, to this version.

    A copy is kept beside it first. A file of CORTEX 4 keeps its facts with their numbers, its agents and votes, and
    needs this command; any other older file is also migrated when it is opened.
    """
    # Imported here, so that help does not wait for the database and the operations.
    from cortex import backup as maintenance
    from cortex.cli.load_settings import load
    from cortex.cli.output import plain
    from cortex.cli.progress import show_progress
    from cortex.cli.run import print_result

    given = globals_of(ctx)
    with show_progress() as progress:
        migrated = maintenance.migrate_file(load(given, file=True).settings, progress)
    if given.json:
        return print_result(migrated, as_json=True)
    if migrated.imported is None:
        terminal.say(plain.part(migrated, ["imported", "only_in_backup"]))
        return 0
    print_result(migrated.imported, as_json=False)
    lines = [f"migrated {migrated.path}; the file of CORTEX 4 is kept as {migrated.backup}"]
    if migrated.only_in_backup:
        lines.append(f"tables that are only in that copy: {', '.join(migrated.only_in_backup)}")
    lines.append("`cortex projects` lists its projects, and `cortex show NUMBER` finds a fact by its old number")
    terminal.say(map(one_line, lines))
    return migrated.exit_code
