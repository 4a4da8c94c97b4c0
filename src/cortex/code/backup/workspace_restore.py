"""Restore of a single code workspace from any kind of backup."""

from collections.abc import Sequence
from pathlib import Path

import apsw
from msgspec import Struct

from cortex.backup import full_backup
from cortex.backup.full_restore import unpack_archive
from cortex.backup.restore_database import check_source
from cortex.backup.staging import (
    RESTORE_WORKSPACE,
    STAGE_WORKSPACES,
    UNPACK_WORKSPACES,
    StagedWorkspace,
    Staging,
    open_staging,
)
from cortex.backup.storage import locations
from cortex.backup.storage.locations import open_location
from cortex.backup.work_folder import make_work_folder
from cortex.base.progress import Progress
from cortex.base.system import private_files
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.workspaces.backup import carry_over_versions, unpack_work_files
from cortex.code.workspaces.registry import change_registry
from cortex.db.connect import Tx
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError, NotFound, Unavailable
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
        locations.find_newest(storage, "backup")  # Raises if the backups come from several servers.
    for name in [archive] if archive else [file.name for file in reversed(locations.list_series(storage, "backup"))]:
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
        _lock_registry(staging, settings)
        staged = _stage_workspace(staging, settings, unpacked[0], restore_forgotten=False)
        staging.commit()
    return RestoredWorkspace(
        workspace=unpacked[0].name, source=source, before=staged.before, note=staged.note, complete=staged.is_complete
    )


@UNPACK_WORKSPACES.fill
def unpack_workspaces(staging: Staging, tx: Tx, progress: Progress, only: str | None) -> list[Path]:
    if not tx.table_exists("main", "packed_work_file"):
        return []
    return unpack_work_files(tx, staging.make_path("code"), progress, only)


@STAGE_WORKSPACES.fill
def stage_workspaces(
    staging: Staging, settings: Settings, unpacked: Sequence[Path], restore_forgotten: bool
) -> tuple[list[StagedWorkspace], list[str]]:
    """Stage the workspaces, and return an error for each that is left out. The facts are restored anyway."""
    staged = []
    errors = []
    is_locked = False
    for path in unpacked:
        try:
            if not is_locked:
                _lock_registry(staging, settings)
                is_locked = True
            staged.append(_stage_workspace(staging, settings, path, restore_forgotten=restore_forgotten))
        except (CortexError, OSError) as error:
            errors.append(f"workspace {path.name} was not restored: {error}")
    return staged, errors


def _lock_registry(staging: Staging, settings: Settings) -> None:
    private_files.make_folder(settings.code_folder)
    staging.stack.enter_context(change_registry(settings.code_folder))


def _stage_workspace(staging: Staging, settings: Settings, path: Path, *, restore_forgotten: bool) -> StagedWorkspace:
    """Stage one unpacked workspace. Call `_lock_registry` first."""
    folder = settings.code_folder / path.name
    private_files.make_folder(folder)
    locked = staging.lock_database(folder / WORK_FILE_NAME, path)
    carried = carry_over_versions(path, locked.snapshot, restore_forgotten=restore_forgotten)
    saved = staging.name_saved_copy(locked.path)
    staging.add_database(locked, saved, is_workspace=True)
    return StagedWorkspace(str(saved) if locked.snapshot else None, *carried)
