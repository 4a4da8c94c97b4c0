"""The write journal of a workspace, and recovery of interrupted writes.

The journal is a file next to the workspace database, so no backup contains it. It is written and removed under the scan
lock.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec

from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.files import sync_folder
from cortex.base.system.mount_views import locate_source
from cortex.code.journal.branch_moves import recover_move
from cortex.code.journal.staging import StagedWrite
from cortex.code.storage import hold_lock
from cortex.code.trees.origins import refuse_hidden
from cortex.code.work_file import read_content
from cortex.db.connect import Tx
from cortex.errors import Unavailable

JOURNAL_NAME = "write.journal"
# This file exists from the first rename until the write is finished or undone. If the staging folder is missing, it
# tells recovery whether the folder was deleted by accident or cleaned up.
_APPLYING_NAME = "write.applying"


@contextmanager
def lock_folders(folder: Path, db: Tx, progress: Progress = ignore_progress) -> Iterator[None]:
    """Hold a workspace's scan lock. While it is held, no folder of the workspace is partly written."""
    with hold_lock(folder / "scan.lock", progress):
        finalize_journal(folder, db)
        yield


def recover_write(folder: Path, db: Tx) -> None:
    """Finish or undo the write of a killed process. If the writer is still running, wait for it."""
    if (folder / JOURNAL_NAME).exists():
        with lock_folders(folder, db):
            pass
    recover_move(folder, db)


def save_journal(folder: Path, write: StagedWrite) -> None:
    (folder / _APPLYING_NAME).unlink(missing_ok=True)  # left behind if the user deleted a journal
    with (folder / JOURNAL_NAME).open("xb") as file:
        file.write(msgspec.json.encode(msgspec.structs.replace(write, source=locate_source(Path(write.root)))))
        file.flush()
        os.fsync(file.fileno())
    sync_folder(folder)


def mark_applying(folder: Path) -> None:
    (folder / _APPLYING_NAME).touch()


def mark_committed(tx: Tx, write: StagedWrite) -> None:
    """Record the write's id, so that the write takes effect if and only if this transaction commits."""
    tx.execute("UPDATE committed_write SET id = ?", (write.id,))


def finalize_journal(folder: Path, db: Tx) -> None:
    """Finish the journal's write if it was committed, and undo it otherwise. The caller holds the scan lock."""
    journal = folder / JOURNAL_NAME
    applying = folder / _APPLYING_NAME
    if not journal.exists():
        return
    try:
        if write := _load_write(journal, db):
            if db.execute("SELECT id FROM committed_write").get == write.id:
                write.prune_folders()
                write.respell_folders()
            else:
                if applying.exists() and not write.is_undoable:
                    write.rebuild_staging(partial(read_content, db))
                write.undo()
            applying.unlink(missing_ok=True)
            write.clean_up()
        journal.unlink()
    except OSError as error:
        raise Unavailable(
            f"cannot finish or undo an interrupted write: {error}",
            f"fix that and try again, or delete {journal} to leave the files as they are",
        ) from None


def _load_write(journal: Path, db: Tx) -> StagedWrite | None:
    """Return the write recorded in the journal, or None if that write left nothing on disk."""
    try:
        write = msgspec.json.decode(journal.read_bytes(), type=StagedWrite)
    except msgspec.DecodeError:  # the journal is truncated, so the write never began
        return None
    moved = msgspec.structs.replace(write, root=db.execute("SELECT root FROM workspace").get)
    if staged := next((candidate for candidate in (write, moved) if candidate.staging.exists()), None):
        return staged
    refuse_hidden(write.root, write.source)
    return write if journal.with_name(_APPLYING_NAME).exists() and Path(write.root).is_dir() else None
