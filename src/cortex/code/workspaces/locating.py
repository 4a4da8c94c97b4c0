"""Finding the repository or plain folder that a folder belongs to."""

import os
import tempfile
from collections.abc import Sequence
from itertools import islice, takewhile
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.name_folding import fold_name, is_same_file
from cortex.code.model import WorkspaceRecord, WorkspaceType
from cortex.code.syntax.detection import detect_language
from cortex.git.git_layout import find_git_folders, find_repository_root, real_path
from cortex.settings.project_detection import find_user_home

_MANIFESTS: dict[str, WorkspaceType] = {
    "pyproject.toml": "python",
    "setup.py": "python",
    "Cargo.toml": "rust_cargo",
    "package.json": "typescript",
    "go.mod": "go_modules",
    "pom.xml": "mixed",
    "settings.gradle": "mixed",
    "settings.gradle.kts": "mixed",
    "composer.json": "mixed",
    "Gemfile": "mixed",
}
_SAMPLED_FOLDERS_MAX = 200


class TreeLocation(NamedTuple):
    """The root of a tree, the root of its workspace, and the git common directory if there is one."""

    tree_root: Path
    workspace_root: Path
    git_folder: Path | None = None

    def belongs_to(self, record: WorkspaceRecord) -> bool:
        same_repository = self.git_folder is not None and str(self.git_folder) == record.git_folder
        return same_repository or str(self.workspace_root) == record.root


def locate_root(root: Path) -> TreeLocation:
    folders = find_git_folders(root)
    if folders is None:
        return TreeLocation(root, root)
    workspace_root = find_repository_root(root, folders)
    return TreeLocation(workspace_root if root == folders.private else root, workspace_root, folders.common)


def locate_folder(folder: Path, records: Sequence[WorkspaceRecord]) -> TreeLocation:
    """Return the location of the tree that contains a folder.

    The nearest repository or explicitly created workspace wins. Next comes the nearest folder that was registered
    automatically or has a manifest, then the folder itself. A dotfiles repository in the home folder does not claim the
    folders below it.
    """
    adopted = {_respell_root(record.root, folder) for record in records}
    created = {_respell_root(record.root, folder) for record in records if not record.adopted}
    upwards = (folder, *folder.parents)
    for root in upwards:
        if str(root) in created or (_is_repository(root) and (str(root) in adopted or not is_too_wide(root))):
            return locate_root(root)
    for root in takewhile(lambda above: not is_too_wide(above), upwards):
        if str(root) in adopted or _list_manifest_types(root):
            return locate_root(root)
    return locate_root(folder)


def is_too_wide(folder: Path) -> bool:
    """Check whether a folder is or contains the home or temporary folder. Those must not be indexed by accident."""
    shared = (find_user_home() or folder.anchor, tempfile.gettempdir(), folder.anchor)
    return any(real_path(Path(path)).is_relative_to(folder) for path in shared)


def may_hold_source(folder: Path) -> bool:
    """Return False if a quick scan proves that a folder has no source file outside hidden folders."""
    walk = os.walk(folder)
    for _, folders, files in islice(walk, _SAMPLED_FOLDERS_MAX):
        if any(map(detect_language, files)):
            return True
        folders[:] = [name for name in folders if not name.startswith(".")]
    return next(walk, None) is not None


def detect_type(root: Path) -> WorkspaceType:
    types = _list_manifest_types(root)
    return types.pop() if len(types) == 1 else "mixed"


def _respell_root(root: str, folder: Path) -> str:
    """Return a registered root as `folder` spells it. It may have been renamed by case since."""
    above = str(folder)[: len(root)]
    return above if above != root and fold_name(above) == fold_name(root) and is_same_file(above, root) else root


def _is_repository(root: Path) -> bool:
    """Check for a repository. Ignore a bare one inside a checkout, which could bring unsafe git settings."""
    folders = find_git_folders(root)
    if folders is None or folders.private != root:
        return folders is not None
    return not any(find_git_folders(above) and not is_too_wide(above) for above in root.parents)


def _list_manifest_types(folder: Path) -> set[WorkspaceType]:
    return {kind for name, kind in _MANIFESTS.items() if os.access(folder / name, os.F_OK)}
