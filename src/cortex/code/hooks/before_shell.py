"""The hook before a shell command, which saves the uncommitted files that the command might destroy.

It does not use the code worker, because a command must not wait for the worker to start.
"""

from pathlib import Path

from cortex import settings
from cortex.code.versions.dirty_files import keep_dirty_files
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import locate_folder
from cortex.git.git_layout import real_path
from cortex.hooks.command import KEEP_WORK


@KEEP_WORK.fill
def keep_work(folders: list[Path], flags: dict[str, str], deadline: float) -> None:
    """Save the uncommitted files in these folders. Only the first, the working directory, may become a workspace."""
    config = settings.load(flags=flags, cwd=folders[0])
    if config.code_enabled == "off" or not config.code_versions_mb:
        return
    records = registry.list_workspaces(config.code_folder).workspaces
    locations = dict.fromkeys(locate_folder(real_path(folder), records) for folder in folders)
    for position, location in enumerate(locations):
        record = registry.find_at(config.code_folder, records, location)
        if record is None and position == 0 and location.git_folder:
            project = settings.get_default_project(config, folders[0])
            record = registry.adopt_workspace(config.code_folder, location, project)
            records = [*records, record]
        if record and location.tree_root != location.git_folder:
            keep_dirty_files(config.code_folder / record.id, location.tree_root, config.code_versions_mb, deadline)
