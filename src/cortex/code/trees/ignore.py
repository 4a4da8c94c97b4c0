"""Ignore rules, which decide the paths that belong to a tree: from git if possible, otherwise from `.gitignore`."""

import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from cortex.base.system.invocation import ENVIRON
from cortex.code.trees import paths
from cortex.code.trees.blobs import stamp_file
from cortex.code.trees.git import Git
from cortex.code.trees.git_layout import read_text
from cortex.errors import CortexError


class GitRules:
    """The rules of one repository or submodule, whose root is the folder `top` of the tree."""

    def __init__(self, git: Git, top: str) -> None:
        self.git = git
        self.top = top
        self.config = git.read_config()
        self._prefix = f"{top}/" if top else ""
        self._rule_texts = {path: read_text(path) for path in self._list_rule_files()}
        self._read_index()

    def is_tracked(self, path: str) -> bool:
        inner = self.relative(path)
        return inner in self.tracked.files or inner in self._tracked_folders

    def relative(self, path: str) -> str:
        return path.removeprefix(self._prefix)

    def select_ignored(self, untracked: Mapping[str, bool]) -> Collection[str]:
        """Return the ignored paths. `untracked` maps each path to whether it is a folder."""
        return {self._prefix + path for path in self.git.select_ignored(map(self.relative, untracked))}

    def poll(self) -> set[str]:
        """Return the paths to rescan because git's index, its settings or the rules outside the tree changed."""
        if any(read_text(path) != text for path, text in self._rule_texts.items()):
            return {self.top}
        if stamp_file(self.git.folders.private / "index") == self._index_stamp:
            return set()
        before = self.tracked.files | self._tracked_folders
        self._read_index()
        return {self._prefix + path for path in before ^ (self.tracked.files | self._tracked_folders)}

    def _read_index(self) -> None:
        self._index_stamp = stamp_file(self.git.folders.private / "index")
        self.tracked = self.git.list_tracked()
        parents = {paths.parent(path) for path in self.tracked.files}
        self._tracked_folders = parents.union(*map(paths.ancestors, parents)) - {""}

    def _list_rule_files(self) -> list[Path]:
        private, common = self.git.folders
        user_folder = f"{ENVIRON.get('XDG_CONFIG_HOME') or '~/.config'}/git"
        user_files = (
            self.config.get("core.excludesfile") or f"{user_folder}/ignore",
            ENVIRON.get("GIT_CONFIG_GLOBAL") or "~/.gitconfig",
            f"{user_folder}/config",
        )
        return [
            *(common / name for name in ("config", "info/exclude", "info/attributes")),
            private / "config.worktree",
            # Unlike Path.expanduser, this never raises.
            *(self.git.root / os.path.expanduser(name) for name in user_files),  # noqa: PTH111
        ]


class FolderRules:
    """The `.gitignore` files of a folder that git does not manage."""

    def __init__(self, root: Path) -> None:
        from cortex.importers.sources import ignore_rules  # loads the importers: 2 MB that a repository does not need

        self._ignore = ignore_rules
        self._root = root
        self._files: dict[str, list[ignore_rules.IgnoreFile]] = {}

    def is_tracked(self, path: str) -> bool:
        return False

    def select_ignored(self, untracked: Mapping[str, bool]) -> Collection[str]:
        """Return the ignored paths. `untracked` maps each path to whether it is a folder."""
        return {
            path
            for path, is_folder in untracked.items()
            if (rules := self._files[paths.parent(path)])
            and self._ignore.is_ignored(self._root / path, rules, is_folder=is_folder)
        }

    def enter(self, folder: str) -> None:
        """Read the rules of a folder. Call this for its parent folder first."""
        self._files[folder] = list(self._files[paths.parent(folder)]) if folder else []
        with suppress(CortexError, OSError):  # in git, too, an unreadable file ignores nothing
            self._files[folder] += [] if folder else self._ignore.inherit_ignore_files(self._root)
            self._files[folder] += self._ignore.read_ignore_files(self._root / folder)
