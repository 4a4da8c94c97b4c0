"""Finding the files of a folder that may have changed. A full scan is the special case in which the root changed."""

import os
import stat
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from pathlib import Path

from cortex.base.system.name_folding import find_fold, find_stored_path
from cortex.code.trees.ignore import FolderRules, GitRules
from cortex.code.trees.inotify import ChangeFeed
from cortex.code.trees.model import SkippedPath
from cortex.errors import Unavailable
from cortex.git import paths
from cortex.git.git_layout import find_git_folders, is_linked_worktree
from cortex.git.program import Git

type _Rules = GitRules | FolderRules

# Installed packages, caches and other tools' repositories are always skipped, unless git tracks them.
_TOOL_FOLDERS = {"node_modules", "__pycache__", ".hg", ".svn", ".jj"}
_TOOL_MARKERS = {"pyvenv.cfg", "CACHEDIR.TAG", "conda-meta"}
# A change to one of these can affect which files in its folder belong to the tree.
_RULE_NAMES = {".git", ".gitignore", *_TOOL_MARKERS}
# IO_REPARSE_TAG_MOUNT_POINT. Windows reports a junction as a folder, although it may lead anywhere.
_JUNCTION_TAG = 0xA0000003


def is_in_tool_folder(root: Path, path: str) -> bool:
    """Check whether an untracked file is excluded from the tree because it belongs to a tool."""
    if any(name in _TOOL_FOLDERS or name.startswith(paths.STAGING_PREFIX) for name in path.split("/")):
        return True
    folders = filter(None, paths.ancestors(path))
    return any(os.access(f"{root}/{folder}/{marker}", os.F_OK) for folder in folders for marker in _TOOL_MARKERS)


class FolderWalker:
    """A walker that tracks and watches the folders of one tree, with the ignore rules of each.

    `excluded` is Cortex's own folder, which may be inside the tree.
    """

    def __init__(self, root: Path, excluded: Path, *, watch: bool) -> None:
        self.root = root
        self.fold = find_fold(root)
        self.feed = ChangeFeed(root, enabled=watch)
        if self.fold and not self.feed.failure:
            self.feed.fail("the file system ignores letter case, so an event may name a file differently")
        # The paths whose last name is spelled differently on disk than in git's index, each with its path on disk.
        self.respelled: dict[str, str] = {}
        # The repository (at "") and its submodules.
        self.repositories: dict[str, GitRules] = {}
        self.git_failure: Unavailable | None = None
        self.skipped: dict[str, SkippedPath] = {}
        self._excluded = excluded.relative_to(root).as_posix() if excluded.is_relative_to(root) else None
        # None marks a folder that is excluded but still watched, because the reason for excluding it may go away.
        self._folders: dict[str, _Rules | None] = {}

    def poll(self) -> set[str]:
        changed = self.feed.drain()
        changed |= {paths.parent(path) for path in changed if path.rpartition("/")[2] in _RULE_NAMES}
        for top, rules in self.repositories.items():
            try:
                changed |= rules.poll()
            except Unavailable:  # the walk reopens the repository, and reports the failure if it persists
                changed.add(top)
        return changed

    def forget(self, changed: Collection[str]) -> tuple[str, ...]:
        """Drop the cached state of these paths before a new walk. Return the prefixes of the folders among them."""
        prefixes = ("",) if "" in changed else tuple(f"{path}/" for path in changed if path in self._folders)
        for folder in [folder for folder in self._folders if f"{folder}/".startswith(prefixes)] if prefixes else ():
            del self._folders[folder]
            self.feed.unwatch(folder)
            if folder:
                self.repositories.pop(folder, None)
        self.skipped = {
            path: skipped
            for path, skipped in self.skipped.items()
            if path not in changed and not path.startswith(prefixes)
        }
        return prefixes

    def walk(self, changed: Collection[str]) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the files of the tree at and below the changed paths.

        The walk is breadth-first, so that git is run once for all untracked paths of a level.
        """
        level = [self._enter_root() if "" in changed else [p for p in changed if self._folders.get(paths.parent(p))]]
        while level:
            below: list[Iterable[str]] = []
            for path, status in self._select(chain.from_iterable(level)):
                if not stat.S_ISDIR(status.st_mode):
                    yield path, status
                elif getattr(status, "st_reparse_tag", 0) != _JUNCTION_TAG:
                    below.append(self._enter(sys.intern(path), status))
            level = below

    def skip_unreadable(self, path: str, error: OSError) -> None:
        if not isinstance(error, FileNotFoundError | NotADirectoryError):
            self.skipped[path] = SkippedPath(paths.printable(path) or ".", "unreadable", error.strerror or "")

    def find_repository(self, path: str) -> GitRules | None:
        return next((self.repositories[top] for top in paths.ancestors(path) if top in self.repositories), None)

    def is_ignored(self, path: str) -> bool:
        """Check whether the rules from the last walk exclude a path. The path need not exist."""
        folder = next((folder for folder in paths.ancestors(path) if folder in self._folders), None)
        if folder is None:
            return False
        rules = self._folders[folder]
        if rules is None or rules.is_tracked(path):
            return rules is None
        name = next(name for name in (path, *paths.ancestors(path)) if paths.parent(name) == folder)
        asked = {path: False} if isinstance(rules, GitRules) else {name: name != path}
        return is_in_tool_folder(self.root, path) or bool(rules.select_ignored(asked))

    def spell(self, path: str) -> str:
        """Return the name that a walk gives to the file that this path opens."""
        if self.fold is None:
            return path
        rules = self.find_repository(path)
        if rules and rules.relative(path) in rules.tracked.files:
            return path
        if rules is None:
            return find_stored_path(self.root, path)
        return rules.respell(paths.join(rules.top, find_stored_path(rules.git.root, rules.relative(path))))

    def is_own_spelling(self, path: str) -> bool:
        """Check that a path does not merely open a file of another spelling, as `Pay.py` may open `pay.py`."""
        return self.spell(path) == path

    def close_repository(self) -> None:
        """Forget the repository, so that the next full walk opens it again."""
        if rules := self.repositories.pop("", None):
            rules.git.close()

    def _select(self, level: Iterable[str]) -> Iterator[tuple[str, os.stat_result]]:
        untracked: dict[_Rules, dict[str, os.stat_result]] = defaultdict(dict)
        for path in level:
            folder, _, name = path.rpartition("/")
            rules = self._folders[folder]
            if rules is None or name == ".git" or (status := self._read_status(path)) is None:
                continue
            if self.fold and isinstance(rules, GitRules) and not rules.is_unambiguous(path):
                path = self._respell(path, status, rules)  # noqa: PLW2901
                yield from ((twin, status) for twin in rules.list_twins(path) if not stat.S_ISDIR(status.st_mode))
            if rules.is_tracked(path):
                yield path, status
            elif name not in _TOOL_FOLDERS and not name.startswith(paths.STAGING_PREFIX):
                untracked[rules][path] = status
        for rules, statuses in untracked.items():
            ignored = rules.select_ignored({path: stat.S_ISDIR(status.st_mode) for path, status in statuses.items()})
            yield from ((path, status) for path, status in statuses.items() if path not in ignored)

    def _respell(self, path: str, status: os.stat_result, rules: GitRules) -> str:
        spelled = rules.respell(path, is_folder=stat.S_ISDIR(status.st_mode))
        if spelled != path:
            self._folders.setdefault(paths.parent(spelled), rules)  # the index may spell one folder in two ways
            if spelled.rpartition("/")[2] != path.rpartition("/")[2]:
                self.respelled[spelled] = path
        return spelled

    def _read_status(self, path: str) -> os.stat_result | None:
        try:
            return None if path == self._excluded else os.lstat(f"{self.root}/{path}")
        except OSError as error:
            self.skip_unreadable(path, error)
            return None

    def _enter_root(self) -> Iterable[str]:
        self.respelled = {}
        rules = self.open_repository() or FolderRules(self.root)
        status = self._read_status("")
        return self._include("", rules, self._list("", status)) if status else []

    def open_repository(self) -> GitRules | None:
        folders = find_git_folders(self.root)
        rules = self.repositories.get("")
        self.git_failure = None
        try:
            if rules is None or rules.git.folders != folders or "" in rules.poll():
                self.close_repository()
                if folders is not None:
                    self.repositories[""] = GitRules(Git(self.root, folders), "", self.fold)
        except Unavailable as error:
            self.close_repository()
            self.git_failure = Unavailable(error.message, error.hint)
        return self.repositories.get("")

    def _enter(self, folder: str, status: os.stat_result) -> Iterable[str]:
        rules = self._folders[paths.parent(folder)]
        assert rules is not None
        names = self._list(folder, status)
        if not _TOOL_MARKERS.isdisjoint(names) and not rules.is_tracked(folder):
            return []
        if ".git" in names:
            rules = self._choose_nested_rules(folder, rules)
        return self._include(folder, rules, names) if rules else []

    def _choose_nested_rules(self, folder: str, outer: _Rules) -> _Rules | None:
        """Return the rules for a folder that has its own `.git`, or None if it is a separate tree."""
        is_submodule = isinstance(outer, GitRules) and outer.relative(folder) in outer.tracked.submodules
        if outer.is_tracked(folder) and not is_submodule:
            return outer
        if is_linked_worktree(self.root / folder):
            return None
        if isinstance(outer, FolderRules):
            return outer
        detail = "it is not a submodule"
        try:
            if is_submodule and (git := outer.git.open_submodule(outer.relative(folder))):
                self.repositories[folder] = GitRules(git, folder, self.fold)
                return self.repositories[folder]
        except Unavailable as error:
            detail = error.message
        self.skipped[folder] = SkippedPath(paths.printable(folder), "repository", detail)
        return None

    def _list(self, folder: str, status: os.stat_result) -> list[str]:
        self._folders[folder] = None
        self.feed.watch(folder, status.st_dev)
        try:
            return os.listdir(f"{self.root}/{folder}")  # noqa: PTH208 (Path objects would double the time of a scan)
        except OSError as error:
            self.skip_unreadable(folder, error)
            return []

    def _include(self, folder: str, rules: _Rules, names: list[str]) -> Iterable[str]:
        self._folders[folder] = rules
        if isinstance(rules, FolderRules):
            rules.enter(folder)
        return _expand_names(folder, "/".join(names)) if names else []


def _expand_names(folder: str, joined_names: str) -> Iterator[str]:
    """Yield the paths in a folder. Its names wait as one string, because one level can hold most files of a tree."""
    prefix = paths.join(folder, "")
    for name in joined_names.split("/"):
        yield prefix + name
