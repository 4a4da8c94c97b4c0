"""Checking workspace databases, and storing them inside a backup. Indexes can be rebuilt and are omitted."""

import re
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import apsw

from cortex.base.plurals import format_count
from cortex.base.progress import Progress, ignore_progress
from cortex.code import work_file
from cortex.code.index import blob_rows
from cortex.code.index.blob_data import PLAIN_TEXT
from cortex.code.index.index_file import DAMAGE
from cortex.code.storage import transaction
from cortex.code.versions.budget import list_pinned
from cortex.code.work_file import WORK_FILE_NAME
from cortex.db import backup
from cortex.db.connect import Tx, create_file
from cortex.errors import Corrupt, CortexError, Invalid

_PART_BYTES = 1 << 20
_WORKSPACE_ID = re.compile(r"\w[\w.-]*")

FINDINGS_MAX = 20

_PROGRESS_BLOBS = 500


def pack_work_files(code_folder: Path, target: Tx) -> list[str]:
    """Add a consistent copy of each intact workspace database to the backup `target`. Return errors for the others."""
    errors = []
    with target:
        if not target.table_exists("main", "packed_work_file"):
            target.execute(backup.PACKED_WORK_FILES)
        for path in sorted(code_folder.glob(f"[!.]*/{WORK_FILE_NAME}")):
            workspace = path.parent.name
            target.execute("DELETE FROM packed_work_file WHERE workspace = ?", (workspace,))
            with ExitStack() as stack:
                try:
                    db = stack.enter_context(closing(_open(path)))
                    _check(db, workspace, ignore_progress)
                    copy = stack.enter_context(backup.open_unnamed_copy(db, path.parent))
                except (CortexError, OSError, apsw.Error) as error:
                    reason = error.message if isinstance(error, CortexError) else error
                    errors.append(f"workspace {workspace} is not in the backup: {reason}")
                    continue
                parts = ((workspace, part) for part in iter(partial(copy.read, _PART_BYTES), b""))
                target.executemany("INSERT INTO packed_work_file (workspace, data) VALUES (?, ?)", parts)
    return errors


def find_damage(code_folder: Path, progress: Progress) -> dict[str, str]:
    """Return an error message for each damaged workspace database, by workspace id."""
    damage = {}
    for path in sorted(code_folder.glob(f"[!.]*/{WORK_FILE_NAME}")):
        try:
            with closing(_open(path)) as db:
                _check(db, path.parent.name, progress)
        except Corrupt as error:
            damage[path.parent.name] = error.message
    return damage


def _check(db: Tx, workspace: str, progress: Progress) -> None:
    with work_file.translate_errors(db.filename):
        work_file.read_record(db, workspace)
        _, problems = check_work_file(db, progress)
    if problems:
        raise Corrupt(f"workspace {workspace} is damaged: {problems[0]}", "restore another backup")


def unpack_work_files(copy: Tx, scratch: Path, progress: Progress, only: str | None = None) -> list[Path]:
    """Extract, migrate and check a backup's workspace databases in `scratch`. `only` selects one by name or id."""
    files: dict[str, Path] = {}
    for workspace, data in copy.execute("SELECT workspace, data FROM packed_work_file ORDER BY rowid"):
        if not (isinstance(workspace, str) and _WORKSPACE_ID.fullmatch(workspace) and isinstance(data, bytes)):
            raise Corrupt("the backup contains an invalid workspace database entry", "restore another backup")
        if workspace not in files:
            files[workspace] = scratch / workspace
            create_file(files[workspace])
        with files[workspace].open("ab") as file:
            file.write(data)
    if only is not None:
        named = [only] if only in files else [key for key, path in files.items() if _read_name(path) == only]
        files = {key: files[key] for key in named}
    for workspace, path in files.items():
        with closing(_open(path)) as db:
            _check(db, workspace, progress)
    return list(files.values())


def _read_name(path: Path) -> str | None:
    with suppress(Corrupt), closing(_open(path)) as db, work_file.translate_errors(path):
        return work_file.read_record(db, path.name).name
    return None


class CarriedVersions(NamedTuple):
    """A note on forgotten versions and changed commands, and whether the replaced workspace could be read."""

    note: str | None
    is_complete: bool = True


def carry_over_versions(unpacked: Path, replaced: Path | None, *, restore_forgotten: bool) -> CarriedVersions:
    """Apply to an unpacked workspace the erasures and revocations in a copy of the workspace that it replaces."""
    workspace = unpacked.name
    if replaced is None:
        return CarriedVersions(f"workspace {workspace} was missing or deleted here, and was restored")
    with closing(_open(unpacked)) as source:
        try:
            with closing(_open(replaced)) as current, work_file.translate_errors(replaced):
                notes = [] if restore_forgotten else [_erase_forgotten(workspace, current, source)]
                notes.append(_compare_commands(workspace, current, source))
        except Corrupt:
            note = (
                f"workspace {workspace} was damaged, so versions forgotten since the backup are back: see `vfs forget`"
            )
            return CarriedVersions(note, is_complete=False)
    return CarriedVersions("; ".join(filter(None, notes)) or None)


def _erase_forgotten(workspace: str, current: Tx, source: Tx) -> str | None:
    """Erase from `source` the contents that `current` has forgotten. Return a line for the report."""
    marked = {str(blob) for (blob,) in current.execute("SELECT oid FROM version WHERE omitted = 'forgotten'")}
    # Snapshot files are never pruned, so a missing one must have been forgotten. It has no version row to record that.
    missing = (marked | list_pinned(current)).difference(work_file.list_contents(current))
    blobs = missing.intersection(work_file.list_contents(source))
    if not blobs:
        return None
    with transaction(source) as tx:
        work_file.erase_contents(tx, blobs)
    return f"workspace {workspace}: {format_count(len(blobs), 'forgotten file version')} not restored"


def _compare_commands(workspace: str, current: Tx, source: Tx) -> str | None:
    """Report the commands in `source` that were unset or changed after the backup, and disallow remote use of them."""
    query = "SELECT name, command, allow_remote FROM command"
    changed = set(source.execute(query)).difference(current.execute(query))
    if not (names := sorted(str(name) for name, *_ in changed)):
        return None
    with transaction(source) as tx:
        tx.executemany("UPDATE command SET allow_remote = 0 WHERE name = ?", [(name,) for name in names])
    return (
        f"workspace {workspace}: commands that were unset or changed are back, for local use only:"
        f" {', '.join(names)} (see `cortex command list`)"
    )


def _open(path: Path) -> Tx:
    try:
        return work_file.open_work_file(path)
    except Invalid as error:  # not an SQLite file; since Cortex chose the path, that means damage
        raise Corrupt(error.message, "restore another backup") from None


def check_work_file(db: Tx, progress: Progress) -> tuple[int, list[str]]:
    """Return the number of contents in a workspace database, and the problems found in it."""
    try:
        problems = _check_structure(db)
        blobs = work_file.list_contents(db)
    except (apsw.CorruptError, apsw.NotADBError, apsw.SQLError) as error:
        return 0, [f"{db.filename}: {error}"]
    for done, blob in enumerate(blobs, 1):
        if done % _PROGRESS_BLOBS == 0:
            progress(done, len(blobs), "contents checked")
        try:
            work_file.read_content(db, blob)
        except Corrupt as error:
            problems.append(error.message)
    return len(blobs), problems[:FINDINGS_MAX]


def check_index(db: Tx, progress: Progress) -> list[str]:
    """Return the problems in an index: in its structure, a blob's parsed data, or the lookup of blobs by name."""
    try:
        with db:
            blobs = list(db.execute("SELECT id FROM blob WHERE language != ? AND skip_reason IS NULL", (PLAIN_TEXT,)))
            named = {blob for (blob,) in db.execute("SELECT rowid FROM name")}
            for done, (blob,) in enumerate(blobs, 1):
                if done % _PROGRESS_BLOBS == 0:
                    progress(done, len(blobs), "blobs checked")
                blob_rows.read_units(db, blob)
                blob_rows.read_form(db, blob)
                if blob not in named:
                    return [f"{db.filename} is missing the name index entry of a file"]
        return _check_structure(db)
    except Corrupt as error:
        return [error.message]
    except DAMAGE as error:
        return [f"{db.filename}: {error}"]


def _check_structure(db: Tx) -> list[str]:
    findings = [text for (text,) in db.execute(f"PRAGMA integrity_check({FINDINGS_MAX})") if text != "ok"]
    findings += sorted(
        {f"a row of {table} refers to a missing row" for table, *_ in db.execute("PRAGMA foreign_key_check")}
    )
    return [f"{db.filename}: {text}" for text in findings]
