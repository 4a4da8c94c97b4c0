"""Restore of a single code workspace from any kind of backup."""

from pathlib import Path

import apsw
from msgspec import Struct

from cortex.backup import full_backup
from cortex.backup.full_restore import unpack_archive
from cortex.backup.restore_database import check_source
from cortex.backup.staging import RESTORE_WORKSPACE, open_staging
from cortex.backup.storage import series
from cortex.backup.storage.locations import open_location
from cortex.backup.work_folder import make_work_folder
from cortex.base.progress import Progress
from cortex.code.backup.staged_workspaces import lock_registry, stage_workspace, unpack_workspaces
from cortex.db.sqlite_errors import translate
from cortex.errors import NotFound, Unavailable
from cortex.settings import Settings


class RestoredWorkspace(Struct, frozen=True, kw_only=True):
    """A restored workspace. `before` is the saved copy of the workspace database that it replaced."""

    workspace: str
    source: str
    before: str | None
    note: str | None
    complete: bool = True

    @property
    def exit_code(self) -> int:
        """1 if the replaced workspace was too damaged to tell which file versions were forgotten."""
        return 0 if self.complete else 1


@RESTORE_WORKSPACE.fill
def restore_workspace(
    settings: Settings, source: str, workspace: str, passphrase: str | None, progress: Progress
) -> RestoredWorkspace:
    """Restore a workspace by name or id. For a folder or prefix, use the newest backup that contains it."""
    try:
        if passphrase is None:
            check_source(settings, Path(source))
            restored = _install_workspace(settings, Path(source), source, workspace, progress)
        else:
            restored = _search_archives(settings, source, workspace, passphrase, progress)
    except apsw.Error as error:
        raise translate(error, source) from error
    except OSError as error:
        raise Unavailable(
            f"cannot restore: {error.filename or source}: {error.strerror}", "fix that, then try again"
        ) from None
    if restored is None:
        raise NotFound(f"{source} has no workspace {workspace!r}", "check the name, or use another backup")
    return restored


def _search_archives(
    settings: Settings, source: str, workspace: str, passphrase: str, progress: Progress
) -> RestoredWorkspace | None:
    storage, archive = open_location(settings, source)
    if archive is None:
        series.find_newest(storage, "backup")  # Raises if the backups come from several servers.
    for name in [archive] if archive else [file.name for file in reversed(series.list_series(storage, "backup"))]:
        with make_work_folder(settings.db) as folder:
            database = unpack_archive(storage, name, passphrase, folder, progress)[full_backup.DATABASE]
            if restored := _install_workspace(settings, database, storage.locate(name), workspace, progress):
                return restored
    return None


def _install_workspace(
    settings: Settings, database: Path, source: str, workspace: str, progress: Progress
) -> RestoredWorkspace | None:
    with open_staging(settings) as staging:
        with staging.read_backup(database) as tx:
            unpacked = unpack_workspaces(staging, tx, progress, workspace)
        if not unpacked:
            return None
        lock_registry(staging, settings)
        staged = stage_workspace(staging, settings, unpacked[0], restore_forgotten=False)
        staging.commit()
    return RestoredWorkspace(
        workspace=unpacked[0].name, source=source, before=staged.before, note=staged.note, complete=staged.is_complete
    )
