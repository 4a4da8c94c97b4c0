"""Code memory support for `status`, `doctor`, `backup`, `project rename` and `project delete`.

The functions import code memory late, so that a process without workspaces never loads it.
"""

from pathlib import Path

from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Corrupt
from cortex.settings import Settings


class WorkspaceFigures(Result, frozen=True, kw_only=True):
    """A workspace, with the sizes of its index and its workspace database."""

    name: str
    root: str
    index_bytes: int
    work_bytes: int


def count_workspaces(settings: Settings) -> int:
    return sum(1 for _ in settings.code_folder.glob("[!.]*/work.db"))


def has_only_code(settings: Settings) -> bool:
    """Check whether code memory is in use although the default database was never created."""
    is_unmade = settings.db == settings.home / "cortex.db" and not settings.node_key_path.exists()
    return is_unmade and count_workspaces(settings) > 0


def measure_workspaces(settings: Settings) -> list[WorkspaceFigures]:
    if not count_workspaces(settings):
        return []
    from cortex.code import work_file
    from cortex.code.index.index_file import INDEX_FILE_NAME
    from cortex.code.storage import measure_database
    from cortex.code.workspaces import registry

    return [
        WorkspaceFigures(
            name=record.name,
            root=record.root,
            index_bytes=measure_database(settings.code_folder / record.id / INDEX_FILE_NAME),
            work_bytes=measure_database(settings.code_folder / record.id / work_file.WORK_FILE_NAME),
        )
        for record in registry.list_workspaces(settings.code_folder).workspaces
    ]


def list_workspace_names(settings: Settings, project: str) -> list[str]:
    if not count_workspaces(settings):
        return []
    from cortex.code.workspaces import registry

    workspaces = registry.list_workspaces(settings.code_folder).workspaces
    return [record.name for record in workspaces if record.project == project]


def move_workspaces(settings: Settings, old: str, new: str) -> None:
    if count_workspaces(settings):
        from cortex.code.workspaces.registry import rename_project

        rename_project(settings.code_folder, old, new)


def check_workspaces(settings: Settings, progress: Progress) -> str:
    """Check the workspace databases and return a one-line summary.

    Raises Corrupt if one is damaged. Indexes are not checked, because a damaged index is rebuilt on use.
    """
    from cortex.code.workspaces import backup, registry

    if damage := backup.find_damage(settings.code_folder, progress):
        commands = ", ".join(f"`cortex restore FROM --workspace {workspace}`" for workspace in damage)
        raise Corrupt("; ".join([*damage.values()][:3]), f"restore only what is damaged: {commands}")
    listed = registry.list_workspaces(settings.code_folder)
    gone = [f"; the folder of {record.name} is gone" for record in listed.workspaces if not Path(record.root).is_dir()]
    return f"{format_count(len(listed.workspaces), 'workspace')}, every workspace database is intact{''.join(gone)}"


def add_work_files(settings: Settings, errors: list[str], target: Tx) -> None:
    """Pack the workspace databases into the backup `target`. Append an error for each one that is left out."""
    if count_workspaces(settings):
        from cortex.code.workspaces.backup import pack_work_files

        errors += pack_work_files(settings.code_folder, target)
