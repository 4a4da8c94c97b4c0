"""Writing an encrypted backup to a file, folder or bucket, and pruning old backups."""

import asyncio
import hashlib
import os
from contextlib import closing
from pathlib import Path

from msgspec import Struct

from cortex.admin import backup_status
from cortex.admin.private_backups import PRIVATE_ONLY_NOTE
from cortex.app import open_app
from cortex.backup.archive import encrypt_files
from cortex.backup.full_backup import BackupContent, open_database
from cortex.backup.storage import locations
from cortex.backup.storage.locations import FolderStorage, Storage, open_location, write_verified
from cortex.base import times
from cortex.base.progress import Progress
from cortex.base.system.files import is_folder_path, is_url, stat_or_none
from cortex.db.backup import read_memory_id
from cortex.errors import CortexError, Unavailable
from cortex.ledger.node_key import NodeKey
from cortex.memory.projects import private_record
from cortex.ops.code_files import has_only_code
from cortex.settings import Settings, kept_copies
from cortex.trust.ops.verification.restorable import find_restore_error


class FullBackup(Struct, frozen=True, kw_only=True):
    """The result of an encrypted backup.

    `files` counts its key and settings files. `missing` lists files that are named in the settings but do not exist.
    `deleted` lists the older backups that were removed because of `backup.keep`. `restore_error` says why a restore
    may refuse this backup.
    """

    path: str
    bytes: int
    files: int
    missing: list[str]
    deleted: list[str] = []
    workspace_errors: list[str] = []
    private_error: str | None = None
    note: str | None = None
    restore_error: str | None = None

    def list_errors(self) -> list[str]:
        return [*self.workspace_errors, *filter(None, [self.private_error, self.restore_error])]

    @property
    def exit_code(self) -> int:
        """1 if the backup omits a workspace or the private database, or failed verification."""
        return 1 if self.list_errors() else 0


class ListedFile(Struct, frozen=True):
    """A file in a folder or under a prefix."""

    path: str
    bytes: int


class StorageListing(Struct, frozen=True):
    """The files in a storage location, sorted by name, so numbered backups come oldest first."""

    files: list[ListedFile]


def back_up_all(settings: Settings, target: Path | str, passphrase: str, progress: Progress) -> FullBackup:
    """Write a backup to the new file or object `target`, or as the next numbered backup in a folder or prefix.

    The database may be in use. Its unencrypted copy is never written to the target. A server's client backs up
    its private facts, keys and settings.
    """
    if settings.url is not None:
        private_record.refuse_loss(settings)
    elif has_only_code(settings):
        open_app(settings, face="cli", create=True).close()
    elif stat_or_none(settings.db) is None:
        raise Unavailable(f"database not found: {settings.db}", "check --db, or run `cortex init` to create one")
    target = str(target)
    if not is_url(target) and not is_folder_path(target):
        return _write_backup(settings, *open_location(settings, target), passphrase, progress)
    with backup_status.record_attempt(settings) as record:
        storage, name = open_location(settings, target)
        if isinstance(storage, FolderStorage):
            record.mount_points[storage.locate()] = _require_mounted(settings, storage, record.mount_points)
        result = _write_backup(settings, storage, name, passphrase, progress)
        record.status.path = result.path
        if errors := result.list_errors():
            record.status.error = "; ".join(errors)
    return result


def list_storage(settings: Settings, location: str) -> StorageListing:
    storage, _ = open_location(settings, f"{location.removesuffix('/')}/")
    files = sorted(storage.list_files().items())
    return StorageListing([ListedFile(storage.locate(name), size) for name, size in files if not name.startswith(".")])


def _write_backup(
    settings: Settings, storage: Storage, name: str | None, passphrase: str, progress: Progress
) -> FullBackup:
    began_at = times.now()
    writer = None
    if name is None:
        writer = _identify_node(settings)
        locations.delete_unfinished_backups(storage, writer)
        name = locations.choose_next_name(storage, "backup", writer)
    content = BackupContent(settings)
    with closing(content.read_entries()) as entries:
        chunks = encrypt_files(entries, passphrase, progress, low_memory=settings.edge_mode == "on")
        size = write_verified(storage, name, chunks)
    path = storage.locate(name)
    kept_copies.record_backup(settings, path, began_at)
    restore_error = asyncio.run(find_restore_error(settings, progress, with_private=content.private_error is None))
    # If this backup is incomplete or invalid, keep all older ones: only they have an intact copy.
    keep = 0 if content.workspace_errors or content.private_error or restore_error else settings.backup_keep
    try:
        deleted = locations.delete_old_backups(storage, writer, keep) if writer else []
    except CortexError as error:
        raise type(error)(f"{path} was written, but {error.message}", error.hint) from None
    if deleted:
        kept_copies.record_backup(settings, path, began_at, [storage.locate(one) for one in deleted])
    return FullBackup(
        path=path,
        bytes=size,
        files=content.files,
        missing=content.missing,
        deleted=deleted,
        workspace_errors=content.workspace_errors,
        private_error=content.private_error,
        note=None if settings.url is None else PRIVATE_ONLY_NOTE,
        restore_error=restore_error,
    )


def _identify_node(settings: Settings) -> str:
    """Return the writer id for backup names.

    A restored database keeps its id and continues its series. A new database gets a new id, even with the old key.
    """
    # Open the database first, so that a missing key is never created next to another program's file.
    with open_database(settings if settings.url is None else settings.for_private_file()) as tx:
        identity = NodeKey(settings.node_key_path).vkey("cortex/backup") + read_memory_id(tx)
    return hashlib.sha256(identity.encode()).hexdigest()[:8]


def _require_mounted(settings: Settings, folder: FolderStorage, mount_points: dict[str, str]) -> str:
    """Return the folder's mount point. Fail if the folder is only the empty mount point of an unmounted disk."""
    earlier = mount_points.get(folder.locate())
    if not locations.list_series(folder, "backup") and earlier is not None and not os.path.ismount(earlier):
        raise Unavailable(
            f"{earlier} is not mounted, but it was during the last backup",
            f"mount it, or delete {backup_status.locate_record(settings)} if it should stay unmounted",
        )
    return folder.find_mount_point()
