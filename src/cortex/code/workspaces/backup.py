"""Work files inside a backup of the memory, which so stays one file. Indexes are derived and left out."""

import re
from contextlib import closing
from functools import partial
from pathlib import Path

import apsw

from cortex import times
from cortex.code.workspaces import work_file
from cortex.code.workspaces.registry import change_registry
from cortex.code.workspaces.verification import check_work_file
from cortex.code.workspaces.work_file import WORK_FILE_NAME
from cortex.db import backup
from cortex.db.connect import Tx, create_file
from cortex.errors import Corrupt, Invalid
from cortex.progress import Progress
from cortex.system import private_files

_PART_BYTES = 1 << 20
_WORKSPACE_ID = re.compile(r"\w[\w.-]*")


def pack_work_files(code_folder: Path, target: Tx) -> None:
    """Add a consistent copy of each work file to the backup `target`. Raises Corrupt for a damaged one."""
    with target:
        if not target.table_exists("main", "packed_work_file"):
            target.execute(backup.PACKED_WORK_FILES)
        for path in sorted(code_folder.glob(f"[!.]*/{WORK_FILE_NAME}")):
            target.execute("DELETE FROM packed_work_file WHERE workspace = ?", (path.parent.name,))
            try:
                _pack_file(path, target)
            except Corrupt as error:
                raise Corrupt(error.message, f"move {path.parent} away to back up the rest") from None


def _pack_file(path: Path, target: Tx) -> None:
    with closing(_open(path)) as db:
        with work_file.translate_errors(path):
            backup.check_integrity(db, str(path))
        with backup.open_unnamed_copy(db, path.parent) as copy:
            parts = ((path.parent.name, part) for part in iter(partial(copy.read, _PART_BYTES), b""))
            target.executemany("INSERT INTO packed_work_file (workspace, data) VALUES (?, ?)", parts)


def unpack_work_files(copy: Tx, scratch: Path, progress: Progress) -> list[Path]:
    """Move the work files out of a backup's copy into `scratch`, each named by its workspace, migrated and checked."""
    files: dict[str, Path] = {}
    for workspace, data in copy.execute("SELECT workspace, data FROM packed_work_file ORDER BY rowid"):
        if not (isinstance(workspace, str) and _WORKSPACE_ID.fullmatch(workspace) and isinstance(data, bytes)):
            raise Corrupt("the backup holds a work file that has no place here", "restore another backup")
        if workspace not in files:
            files[workspace] = scratch / workspace
            create_file(files[workspace])
        with files[workspace].open("ab") as file:
            file.write(data)
    for workspace, path in files.items():
        with closing(_open(path)) as db:
            work_file.read_record(db, workspace)
            _, problems = check_work_file(db, progress)
        if problems:
            raise Corrupt(f"the backup's workspace {workspace} is damaged: {problems[0]}", "restore another backup")
    copy.execute("DROP TABLE packed_work_file")
    return list(files.values())


def install_work_file(code_folder: Path, unpacked: Path) -> Path | None:
    """Give a workspace the content of an unpacked work file. Returns where its earlier content is kept."""
    path = code_folder / unpacked.name / WORK_FILE_NAME
    stamp = "".join(filter(str.isdigit, times.now()))
    kept = path.with_name(f"{path.name}.before-restore-{stamp}.bak")
    private_files.make_folder(code_folder)
    with change_registry(code_folder), closing(_open(unpacked)) as source:
        private_files.make_folder(path.parent)
        existed = path.exists()
        if not (existed and _overwrite(path, source, kept)):
            for suffix in ("-wal", "-shm", ""):
                if (part := Path(f"{path}{suffix}")).exists():
                    part.rename(f"{kept}{suffix}")
            backup.copy_to(source, path)
    return kept if existed else None


def _overwrite(path: Path, source: Tx, kept: Path) -> bool:
    """Replace a work file's content in place, since other processes may have it open. False if it is damaged."""
    try:
        with (
            closing(_open(path)) as target,
            closing(_open(path)) as reader,
            target.backup("main", source, "main") as copying,
        ):
            copying.step(0)  # takes the write lock, so that the kept copy misses no commit
            backup.copy_to(reader, kept)
            copying.step(-1)
    except (Corrupt, apsw.CorruptError):
        return False
    return True


def _open(path: Path) -> Tx:
    try:
        return work_file.open_work_file(path)
    except Invalid as error:  # no SQLite file: for a path that no user typed, that is damage
        raise Corrupt(error.message, "restore another backup") from None
