"""The workspaces in `status`, `doctor`, `backup`, `learn`, `forget`, `project rename` and `project delete`."""

from contextlib import closing
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.code.storage import measure_database
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.workspaces import backup, registry
from cortex.errors import Corrupt
from cortex.ops import code_files
from cortex.settings import Settings

code_files.MOVE_WORKSPACES.fill(registry.rename_project)
code_files.PACK_WORKSPACES.fill(backup.pack_work_files)


@code_files.MEASURE_WORKSPACES.fill
def measure_workspaces(settings: Settings) -> list[code_files.WorkspaceFigures]:
    from cortex.code.index.index_file import INDEX_FILE_NAME  # only `status` needs the index

    return [
        code_files.WorkspaceFigures(
            name=record.name,
            root=record.root,
            index_bytes=measure_database(settings.code_folder / record.id / INDEX_FILE_NAME),
            work_bytes=measure_database(settings.code_folder / record.id / WORK_FILE_NAME),
        )
        for record in registry.list_workspaces(settings.code_folder).workspaces
    ]


@code_files.LIST_WORKSPACES.fill
def list_workspace_names(settings: Settings, project: str) -> list[str]:
    workspaces = registry.list_workspaces(settings.code_folder, for_change=True).workspaces
    return [record.name for record in workspaces if record.project == project]


@code_files.FORGET_VERSIONS.fill
def forget_versions(
    settings: Settings, project: str | None, containing: str | None, erases: bool
) -> code_files.ErasedFiles:
    from cortex.code.jobs import JobCaller  # only an erasure needs the worker
    from cortex.code.vfs.jobs import ForgetText
    from cortex.code.worker.client import CodeClient

    job = ForgetText(project=project, containing=containing, dry_run=not erases)
    with closing(CodeClient(settings, may_start=False)) as client:
        result = client.run(job, JobCaller(actor="cortex", project=project or ""))
    return result.paths, result.remaining


@code_files.CHECK_WORKSPACES.fill
def check_workspaces(settings: Settings, progress: Progress) -> str:
    """Check the workspace databases and return a one-line summary.

    Raises Corrupt if one is damaged. Indexes are not checked, because a damaged index is rebuilt on use.
    """
    if damage := backup.find_damage(settings.code_folder, progress):
        commands = ", ".join(f"`cortex restore FROM --workspace {workspace}`" for workspace in damage)
        raise Corrupt("; ".join([*damage.values()][:3]), f"restore only what is damaged: {commands}")
    listed = registry.list_workspaces(settings.code_folder)
    gone = [f"; the folder of {record.name} is gone" for record in listed.workspaces if not Path(record.root).is_dir()]
    return f"{format_count(len(listed.workspaces), 'workspace')}, every workspace database is intact{''.join(gone)}"


@code_files.LIST_SESSION_PARENTS.fill
def list_session_parents(code_folder: Path) -> list[tuple[Path, Path]]:
    """Return each workspace's root, with the folder in which its work sessions are created."""
    from cortex.code.sessions.starting import FOLDERS_NAME  # slow to import

    records = registry.list_workspaces(code_folder).workspaces
    return [(Path(record.root), code_folder / FOLDERS_NAME / record.id) for record in records]
