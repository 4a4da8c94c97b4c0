"""The hook before a shell command keeps the uncommitted files, which the command may destroy.

It does not use the worker: that may not be running, and a command must not wait for it to start.
"""

from pathlib import Path

from cortex import settings
from cortex.code.trees.git_layout import real_path
from cortex.code.versions.dirty_files import keep_dirty_files
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import locate_folder


def keep_work(folders: list[Path], flags: dict[str, str], deadline: float) -> None:
    """Keep the trees of these folders. Only the first, in which the command starts, may become a new workspace."""
    chosen = settings.load(flags=flags, cwd=folders[0])
    if chosen.code_enabled == "off" or not chosen.code_versions_mb:
        return
    records = registry.list_workspaces(chosen.code_folder).workspaces
    locations = dict.fromkeys(locate_folder(real_path(folder), records) for folder in folders)
    for place, location in enumerate(locations):
        record = next(filter(location.belongs_to, records), None)
        if record is None and place == 0 and location.git_folder:
            project = settings.default_project(chosen, folders[0])
            record = registry.adopt_workspace(chosen.code_folder, location, project)
            records = [*records, record]
        if record and location.tree_root != location.git_folder:
            keep_dirty_files(chosen.code_folder / record.id, location.tree_root, chosen.code_versions_mb, deadline)
