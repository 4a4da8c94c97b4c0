"""Storing workspace databases inside a backup, so that it remains one file. Indexes can be rebuilt and are omitted."""

import re
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import apsw

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import private_files
from cortex.code import work_file
from cortex.code.storage import transaction
from cortex.code.versions.budget import list_pinned
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.workspaces.registry import change_registry
from cortex.code.workspaces.verification import check_work_file
from cortex.db import backup
from cortex.db.connect import Tx, create_file
from cortex.errors import Corrupt, CortexError, Invalid

_PART_BYTES = 1 << 20
_WORKSPACE_ID = re.compile(r"\w[\w.-]*")


class InstalledWorkFile(NamedTuple):
    """The path of the saved copy of the replaced database, and a note on forgotten versions and changed commands."""

    kept: Path | None
    note: str | None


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


def install_work_file(code_folder: Path, unpacked: Path, *, restore_forgotten: bool = False) -> InstalledWorkFile:
    """Install an unpacked workspace database, without the versions that were forgotten after the backup."""
    path = code_folder / unpacked.name / WORK_FILE_NAME
    stamp = "".join(filter(str.isdigit, times.now()))
    backup_path = path.with_name(f"{path.name}.before-restore-{stamp}.bak")
    private_files.make_folder(code_folder)
    with change_registry(code_folder), closing(_open(unpacked)) as source:
        private_files.make_folder(path.parent)
        existed = path.exists()
        note = None if existed else f"workspace {unpacked.name} was missing or deleted here, and was restored"
        if existed and not restore_forgotten:
            note = _erase_forgotten(path, source)
        if existed:
            note = "; ".join(filter(None, [note, _compare_commands(path, source)])) or None
        if not (existed and _overwrite(path, source, backup_path)):
            for suffix in ("-wal", "-shm", ""):
                if (part := Path(f"{path}{suffix}")).exists():
                    part.rename(f"{backup_path}{suffix}")
            backup.copy_to(source, path)
    return InstalledWorkFile(backup_path if existed else None, note)


def _erase_forgotten(path: Path, source: Tx) -> str | None:
    """Erase from `source` the contents that the database at `path` has forgotten. Return a line for the report."""
    workspace = path.parent.name
    try:
        with closing(_open(path)) as current, work_file.translate_errors(path):
            marked = {str(blob) for (blob,) in current.execute("SELECT oid FROM version WHERE omitted = 'forgotten'")}
            # Snapshot files are never pruned, so a missing one must have been forgotten. It has no version row to
            # record that.
            missing = (marked | list_pinned(current)).difference(work_file.list_contents(current))
    except Corrupt:
        return f"workspace {workspace} was damaged, so versions forgotten since the backup are back: see `vfs forget`"
    blobs = missing.intersection(work_file.list_contents(source))
    if not blobs:
        return None
    with transaction(source) as tx:
        work_file.erase_contents(tx, blobs)
    return f"workspace {workspace}: {format_count(len(blobs), 'forgotten file version')} not restored"


def _compare_commands(path: Path, source: Tx) -> str | None:
    """Report the commands in `source` that were unset or changed after the backup, and disallow remote use of them."""
    query = "SELECT name, command, allow_remote FROM command"
    try:
        with closing(_open(path)) as current, work_file.translate_errors(path):
            changed = set(source.execute(query)).difference(current.execute(query))
    except Corrupt:
        return None  # the report already says that the workspace was damaged
    if not (names := sorted(str(name) for name, *_ in changed)):
        return None
    with transaction(source) as tx:
        tx.executemany("UPDATE command SET allow_remote = 0 WHERE name = ?", [(name,) for name in names])
    return (
        f"workspace {path.parent.name}: commands that were unset or changed are back, for local use only:"
        f" {', '.join(names)} (see `cortex command list`)"
    )


def _overwrite(path: Path, source: Tx, backup_path: Path) -> bool:
    """Overwrite a database in place, since other processes may have it open. Return False if it is damaged."""
    try:
        with (
            closing(_open(path)) as target,
            closing(_open(path)) as reader,
            target.backup("main", source, "main") as copying,
        ):
            copying.step(0)  # take the write lock, so that the saved copy misses no commit
            backup.copy_to(reader, backup_path)
            copying.step(-1)
    except (Corrupt, apsw.CorruptError):
        return False
    return True


def _open(path: Path) -> Tx:
    try:
        return work_file.open_work_file(path)
    except Invalid as error:  # not an SQLite file; since Cortex chose the path, that means damage
        raise Corrupt(error.message, "restore another backup") from None
