"""The `cortex restore` and `cortex migrate` commands, which replace or upgrade the whole database."""

import re
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.system.files import is_folder_path, is_url, stat_or_none
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.terminal import one_line
from cortex.errors import CortexError, Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cortex.backup import Restored
    from cortex.backup.restore_database import Part
    from cortex.backup.returning_access import AccessHolder
    from cortex.cli.click_classes import Globals
    from cortex.settings import Settings

_FACT_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f-]{27})?")


def make_passphrase_option() -> click.Option:
    about = (
        "Read the passphrase from the first line of this file (`-` for standard input). Or set "
        "CORTEX_BACKUP_PASSPHRASE."
    )
    return click.Option(["--passphrase-file"], type=click.File("rb"), metavar="FILE", help=about)


def read_passphrase(settings: Settings, file: BinaryIO | None, *, confirm: bool) -> str:
    """Read the backup passphrase from the file, the environment or a terminal prompt, in that order."""
    if file is not None:
        try:
            return file.readline(8 * limits.PASSPHRASE_CHARS_MAX).decode("utf-8-sig").rstrip("\r\n")
        except UnicodeDecodeError:
            raise Invalid("the passphrase file is not valid UTF-8", "save the file as UTF-8") from None
    if settings.backup_passphrase is not None:
        return settings.backup_passphrase
    if not terminal.is_interactive():
        raise Invalid(
            "an encrypted backup or export needs a passphrase",
            "set CORTEX_BACKUP_PASSPHRASE, or pass --passphrase-file",
        )
    return str(click.prompt("Backup passphrase", hide_input=True, confirmation_prompt=confirm, err=True))


@click.command(cls=CommandLine, params=[make_passphrase_option()])
@click.argument("source", metavar="FROM", type=click.Path())
@click.option("--only", type=click.Choice(["shared", "private"]), help="Restore only this database.")
@click.option("--workspace", metavar="NAME", help="Restore only this code memory workspace.")
@click.option(
    "--restore-forgotten", is_flag=True, help="Also restore facts forgotten, retracted or corrected since the backup."
)
@click.pass_context
def restore(
    ctx: click.Context,
    source: str,
    passphrase_file: BinaryIO | None,
    workspace: str | None,
    *,
    only: Part | None,
    restore_forgotten: bool,
) -> int:
    """Replace the database with a backup.

    Cortex verifies the backup first and the result afterwards, and saves the replaced database next to it. The ledger
    continues under a new origin. A restore does not bring back revoked keys, or retracted or forgotten facts. On a
    team's database, corrected facts stay corrected. If the replaced database is lost, Cortex lists the API keys and
    people in the backup, and at a terminal asks who has left.

    FROM is a file or s3://BUCKET/NAME. Pass a folder or s3://BUCKET/PREFIX/ to restore the newest backup in it. An
    encrypted backup needs its passphrase, and also restores keys and settings. A server's client restores only its
    private facts.
    """
    # Imported here, so that help does not wait for the database and the operations.
    from cortex import backup as maintenance
    from cortex.backup.archive import is_archive
    from cortex.backup.staging import RESTORE_WORKSPACE
    from cortex.cli.load_settings import load
    from cortex.cli.progress import show_progress
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    if _FACT_ID.fullmatch(source) and stat_or_none(Path(source)) is None:
        if only or workspace or restore_forgotten:
            raise Invalid(f"no such backup: {source}", f"to bring back a fact, run `cortex retract {source} --undo`")
        from cortex.cli.run import run_operation
        from cortex.memory.ops.facts.copying import unretract

        return run_operation(unretract, {"id": source}, options)
    # A server's client can restore only its private facts, and only an existing backup can have those.
    may_be_private = only == "private" or (only is None and (is_url(source) or stat_or_none(Path(source)) is not None))
    settings = load(options, file=workspace is not None or not may_be_private).settings
    is_encrypted = is_url(source) or is_folder_path(source) or is_archive(Path(source))
    passphrase = read_passphrase(settings, passphrase_file, confirm=False) if is_encrypted else None
    with show_progress() as progress:
        if workspace is not None:
            restore_workspace = RESTORE_WORKSPACE.require("restore a workspace")
            if restore_forgotten or only:
                option = "--only" if only else "--restore-forgotten"
                raise Invalid(f"{option} cannot be combined with --workspace", "pass only one of them")
            return print_result(
                restore_workspace(settings, source, workspace, passphrase, progress), as_json=options.json
            )
        if passphrase is None:
            restored = maintenance.restore(
                settings, Path(source), progress, restore_forgotten=restore_forgotten, only=only
            )
        else:
            restored = maintenance.restore_all(
                settings, source, passphrase, progress, restore_forgotten=restore_forgotten, only=only
            )
    if options.json:
        return print_result(restored, as_json=True)
    terminal.say(_format_restored(restored))
    if restored.access_warnings and terminal.is_interactive():
        # Without --db, a connected clone would send the removals to its server.
        local = replace(options, flags={**options.flags, "db": restored.path})
        codes = [_remove_leaver(leaver, local) for leaver in _ask_for_leavers(restored.access_warnings)]
        return max([restored.exit_code, *codes])
    return restored.exit_code


def _ask_for_leavers(holders: list[AccessHolder]) -> list[AccessHolder]:
    numbered = {str(number): holder for number, holder in enumerate(holders, 1)}
    while True:
        answer = terminal.ask("Who has left? Type their numbers to remove them now, or Enter for nobody:")
        numbers = dict.fromkeys((answer or "").replace(",", " ").split())
        if numbers.keys() <= numbered.keys():
            return [numbered[number] for number in numbers]
        terminal.note([f"expected numbers from 1 to {len(holders)}"])


def _remove_leaver(leaver: AccessHolder, options: Globals) -> int:
    """Run `people remove --completely`, and return its exit code. A failure must not leave the other leavers in."""
    from cortex.cli.run import run_operation  # help does not need them
    from cortex.trust.ops.people.people import remove_person

    try:
        return run_operation(remove_person, {"person": leaver.id, "completely": True}, options)
    except CortexError as error:
        terminal.note([one_line(f"cannot remove {leaver.name}: {error}")])
        return 1


def _describe_holder(holder: AccessHolder) -> str:
    if holder.kind == "person":
        return one_line(f"{holder.name} (signs in, id {holder.id})")
    use = "never used" if holder.last_used_at is None else f"last used on {holder.last_used_at[:10]}"
    return one_line(f"{holder.name} (API key, {holder.scope}, {use})")


def _format_restored(restored: Restored) -> Iterator[str]:
    """Yield the statistics, then the changes that the restore undid and the commands that redo them."""
    from cortex.cli.output import plain  # help does not need it

    excluded = ["forgotten", "forgotten_ids", "undone", "undone_more", "untold", "files_before", "settings_changed"]
    excluded += ["carried_over", "carried_over_more", "dropped", "warnings", "workspace_notes", "private", "notes"]
    excluded.append("access_warnings")
    optional = ("files", "workspaces", "workspace_errors", "note", "votes_note")
    excluded += [name for name in optional if not getattr(restored, name)]
    yield from plain.render_fields_except(restored, excluded)
    yield from (f"saved a replaced file as {one_line(path)}" for path in restored.files_before)
    yield from (f"setting {one_line(change)}" for change in restored.settings_changed)
    yield from map(one_line, [*restored.workspace_notes, *restored.notes])
    yield from _format_carried_over(restored)
    yield from _format_forgotten(restored)
    if restored.undone:
        yield ""
        yield "the restore undid these changes to the vote ledger:"
    for each in restored.undone:
        yield f"  {one_line(each.what)}{f': `{one_line(each.command)}`' if each.command else ''}"
    if restored.undone_more:
        yield f"  and {restored.undone_more:,} more, in {one_line(restored.before or '')}"
    if restored.untold:
        yield ""
        yield "could not check these in the replaced database:"
    for reason in restored.untold:
        yield f"  {one_line(reason)}"
    yield from (f"warning: {one_line(warning)}" for warning in restored.warnings)
    if restored.private is not None:
        yield ""
        yield "private database:"
        yield from (f"  {line}" for line in _format_restored(restored.private))
    if restored.access_warnings:
        yield "warning: cannot tell who has left or changed roles since the backup, so these have their earlier access:"
        yield from (f"  {number}. {_describe_holder(each)}" for number, each in enumerate(restored.access_warnings, 1))
        yield "remove a leaver with `cortex people remove PERSON --completely`, and set a role with `cortex people set`"


def _format_carried_over(restored: Restored) -> Iterator[str]:
    if dropped := restored.dropped:
        counts = {"newer fact": dropped.facts, "newer revision": dropped.revisions, "newer API key": dropped.api_keys}
        if parts := [format_count(count, noun) for noun, count in counts.items() if count]:
            yield f"dropped {', '.join(parts)}; the replaced database is saved as {one_line(restored.before or '')}"
        if dropped.unsynced_facts:
            yield f"{format_count(dropped.unsynced_facts, 'dropped fact')} never reached the hub (unsynced)"
    if restored.carried_over:
        yield ""
        yield "carried over from the replaced database:"
    yield from (f"  {one_line(change.what)}" for change in restored.carried_over)
    if restored.carried_over_more:
        yield f"  and {restored.carried_over_more:,} more"
    if any(change.kind in {"forget", "retract", "end", "revise", "resolve"} for change in restored.carried_over):
        yield "to bring these facts back, restore again with --restore-forgotten"


def _format_forgotten(restored: Restored) -> Iterator[str]:

    if not restored.forgotten:
        return
    is_single = restored.forgotten == 1
    are, them = ("is", "it") if is_single else ("are", "each")
    yield ""
    yield (
        f"{format_count(restored.forgotten, 'forgotten fact')} {are} back after the restore; run `cortex forget ID` to "
        f"erase {them} again:"
    )
    yield from (f"  {one_line(fact)}" for fact in restored.forgotten_ids)
    if more := restored.forgotten - len(restored.forgotten_ids):
        yield f"  and {more:,} more, in {one_line(restored.before or '')}"


@click.command(cls=CommandLine)
@click.pass_context
def migrate(ctx: click.Context) -> int:
    """Upgrade an older database to this version.

    Cortex first saves a copy next to it. This command is required for a CORTEX 4 database, whose facts, fact numbers,
    agents and votes are preserved. Other old databases are also migrated automatically when they are opened.
    """
    # Imported here, so that help does not wait for the database and the operations.
    from cortex import backup as maintenance
    from cortex.cli.load_settings import load
    from cortex.cli.output import plain
    from cortex.cli.progress import show_progress
    from cortex.cli.run import print_result

    options = read_globals(ctx)
    with show_progress() as progress:
        migrated = maintenance.migrate_file(load(options, file=True).settings, progress)
    if options.json:
        return print_result(migrated, as_json=True)
    if migrated.imported is None:
        terminal.say(plain.render_fields_except(migrated, ["imported", "only_in_backup"]))
        return 0
    print_result(migrated.imported, as_json=False)
    lines = [f"migrated {migrated.path}; the CORTEX 4 database is saved as {migrated.backup}"]
    if migrated.only_in_backup:
        lines.append(f"tables that exist only in that copy: {', '.join(migrated.only_in_backup)}")
    lines.append("`cortex projects` lists its projects, and `cortex show NUMBER` finds a fact by its old number")
    terminal.say(map(one_line, lines))
    return migrated.exit_code
