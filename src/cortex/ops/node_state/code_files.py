"""The files of code memory in `status`, `doctor`, `backup`, `project rename` and `project delete`.

Code memory is imported inside the functions: a process loads none of it unless there is a workspace.
"""

import shlex
from pathlib import Path

from msgspec import Struct

from cortex.base.plurals import counted
from cortex.base.progress import Progress
from cortex.db.connect import Tx
from cortex.errors import Corrupt
from cortex.settings import Settings


class WorkspaceFigures(Struct, frozen=True, kw_only=True):
    """A workspace of code memory, and the sizes of its two files."""

    name: str
    root: str
    index_bytes: int
    work_bytes: int


def count_workspaces(settings: Settings) -> int:
    """How many work files lie beside the database."""
    return sum(1 for _ in settings.code_folder.glob("[!.]*/work.db"))


def has_only_code(settings: Settings) -> bool:
    """Whether the default memory was never made, although code memory is in use."""
    is_unmade = settings.db == settings.home / "cortex.db" and not settings.node_key_path.exists()
    return is_unmade and count_workspaces(settings) > 0


def measure_workspaces(settings: Settings) -> list[WorkspaceFigures]:
    """The workspaces whose work files can be read."""
    if not count_workspaces(settings):
        return []
    from cortex.code import work_file
    from cortex.code.index.index_file import INDEX_FILE_NAME  # only where there is a workspace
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


def describe_kept_code(settings: Settings, project: str) -> str:
    """What erasing a project's facts leaves in code memory, and how to erase that; empty if nothing."""
    if not count_workspaces(settings):
        return ""
    from cortex.code.workspaces import registry  # only where there is a workspace

    return " ".join(
        f"Versions of its files stay until `cortex workspace delete {shlex.quote(record.name)} --force`."
        for record in registry.list_workspaces(settings.code_folder).workspaces
        if record.project == project
    )


def move_workspaces(settings: Settings, old: str, new: str) -> None:
    """Let the workspaces of a project follow its new name."""
    if count_workspaces(settings):
        from cortex.code.workspaces.registry import rename_project  # only where there is a workspace

        rename_project(settings.code_folder, old, new)


def check_workspaces(settings: Settings, progress: Progress) -> str:
    """One line on the work files. Raises Corrupt for a damaged one; a damaged index is rebuilt when it is used."""
    from cortex.code.workspaces import backup, registry  # only where there is a workspace

    if damage := backup.find_damage(settings.code_folder, progress):
        commands = ", ".join(f"`cortex restore FROM --workspace {workspace}`" for workspace in damage)
        raise Corrupt("; ".join([*damage.values()][:3]), f"restore only what is damaged: {commands}")
    listed = registry.list_workspaces(settings.code_folder)
    gone = [f"; the folder of {record.name} is gone" for record in listed.workspaces if not Path(record.root).is_dir()]
    return f"{counted(len(listed.workspaces), 'workspace')}, every work file is sound{''.join(gone)}"


def add_work_files(settings: Settings, errors: list[str], target: Tx) -> None:
    """Pack the work files into the backup `target`, and add to `errors` why any was left out."""
    if count_workspaces(settings):
        from cortex.code.workspaces.backup import pack_work_files  # only where there is a workspace

        errors += pack_work_files(settings.code_folder, target)
