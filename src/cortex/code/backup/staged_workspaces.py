"""The workspaces of a restore."""

from collections.abc import Sequence
from pathlib import Path

from cortex.backup.staging import STAGE_WORKSPACES, UNPACK_WORKSPACES, StagedWorkspace, Staging
from cortex.base.progress import Progress
from cortex.base.system import private_files
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.workspaces.backup import carry_over_versions, unpack_work_files
from cortex.code.workspaces.registry import change_registry
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.settings import Settings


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
                lock_registry(staging, settings)
                is_locked = True
            staged.append(stage_workspace(staging, settings, path, restore_forgotten=restore_forgotten))
        except (CortexError, OSError) as error:
            errors.append(f"workspace {path.name} was not restored: {error}")
    return staged, errors


def lock_registry(staging: Staging, settings: Settings) -> None:
    private_files.make_folder(settings.code_folder)
    staging.stack.enter_context(change_registry(settings.code_folder))


def stage_workspace(staging: Staging, settings: Settings, path: Path, *, restore_forgotten: bool) -> StagedWorkspace:
    """Stage one unpacked workspace. Call `lock_registry` first."""
    folder = settings.code_folder / path.name
    private_files.make_folder(folder)
    locked = staging.lock_database(folder / WORK_FILE_NAME, path)
    carried = carry_over_versions(path, locked.snapshot, restore_forgotten=restore_forgotten)
    saved = staging.name_saved_copy(locked.path)
    staging.add_database(locked, saved, is_workspace=True)
    return StagedWorkspace(str(saved) if locked.snapshot else None, *carried)
