"""Ignore rules, which decide the paths that belong to a tree: from git if possible, otherwise from `.gitignore`."""

import os
import unicodedata
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from cortex.base.system.invocation import ENVIRON
from cortex.base.system.name_folding import Fold, is_same_file
from cortex.code.trees.spelling import Spellings
from cortex.errors import CortexError
from cortex.git import paths
from cortex.git.blobs import stamp_file
from cortex.git.git_layout import read_text
from cortex.git.packed_files import share
from cortex.git.program import Git

_CACHED_QUERIES_MAX = 32
_CACHED_QUERY_PATHS_MAX = 1_000


class GitRules:
    """The rules of one repository or submodule, whose root is the folder `top` of the tree."""

    def __init__(self, git: Git, top: str, fold: Fold | None = None) -> None:
        self.git = git
        self._fold = fold
        self._recent_ignored: dict[object, set[str]] = {}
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

    def respell(self, path: str, *, is_folder: bool = False) -> str:
        """Return the name that git gives to a path on disk: its spelling in the index, or that of its folders."""
        if self._spellings is None:
            return path
        inner = listed = self.relative(path)
        if self.config.get("core.precomposeunicode") == "true":
            inner = unicodedata.normalize("NFC", inner)
        inner = self._spellings.respell_folder(inner) if is_folder else self._spellings.respell_file(inner)
        # A single folder can compare names exactly, even if the rest of the disk does not.
        is_alias = inner != listed and is_same_file(f"{self.git.root}/{inner}", f"{self.git.root}/{listed}")
        return self._prefix + inner if is_alias else path

    def is_unambiguous(self, path: str) -> bool:
        """Check quickly whether a path on disk needs neither `respell` nor `list_twins`."""
        return self._spellings is None or (not self._spellings.has_twins and self.relative(path) in self.tracked.files)

    def list_twins(self, path: str) -> list[str]:
        """Return the other paths in the index that this disk takes for the same file."""
        inner = self.relative(path)
        root = self.git.root
        others = (other for other in self._spellings.list_files(inner) if other != inner) if self._spellings else ()
        return [self._prefix + other for other in others if is_same_file(f"{root}/{other}", f"{root}/{inner}")]

    def select_ignored(self, untracked: Mapping[str, bool]) -> Collection[str]:
        """Return the ignored paths. `untracked` maps each path to whether it is a folder."""
        # Without a change feed every scan asks the same, and starting git would be most of its cost.
        rule_files = sorted(
            paths.join(folder, ".gitignore") for folder in paths.list_folders(map(self.relative, untracked))
        )
        key = frozenset(untracked.items()), *(stamp_file(self.git.root / file) for file in rule_files)
        if (ignored := self._recent_ignored.get(key)) is None:
            ignored = {self._prefix + path for path in self.git.select_ignored(map(self.relative, untracked))}
            if len(self._recent_ignored) >= _CACHED_QUERIES_MAX:
                self._recent_ignored.clear()
            if len(untracked) <= _CACHED_QUERY_PATHS_MAX:
                self._recent_ignored[key] = ignored
        return ignored

    def poll(self) -> set[str]:
        """Return the paths to rescan because git's index, its settings or the rules outside the tree changed."""
        if any(read_text(path) != text for path, text in self._rule_texts.items()):
            return {self.top}
        if stamp_file(self.git.folders.private / "index") == self._index_stamp:
            return set()
        files = self.tracked.files
        folders = self._tracked_folders
        self._read_index()
        if files == self.tracked.files:
            return set()
        changed = (files ^ self.tracked.files) | (folders ^ self._tracked_folders)
        return {self._prefix + path for path in changed}

    def _read_index(self) -> None:
        self._index_stamp = stamp_file(self.git.folders.private / "index")
        self.tracked = self.git.list_tracked()
        self._tracked_folders = share(frozenset(paths.list_folders(self.tracked.files) - {""}))
        self._spellings = Spellings(self.tracked.files, self._fold) if self._fold else None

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
        from cortex.documents.formats.sources import (
            ignore_rules,  # loads the importers: 2 MB that a repository does not need
        )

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
