"""Applying the change between two trees to a third with `git cherry-pick`, the step that `git rebase` repeats."""

import os
import re
import shutil
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from cortex.code.commands.scratch import make_scratch_folder
from cortex.code.journal.branch_moves import format_index_entries
from cortex.code.merge.versions import Three
from cortex.code.sessions.commits.scratch_repository import Entries, format_option
from cortex.code.sessions.landing import read_tree_changes
from cortex.errors import Unavailable
from cortex.git.git_layout import GitFolders
from cortex.git.model import FileEntry, PathChange
from cortex.git.program import Git

_OPTIONS = {
    "core.repositoryformatversion": "1",
    "core.hooksPath": os.devnull,
    "core.fsync": "loose-object",
    "core.sparseCheckout": "true",
    "core.sparseCheckoutCone": "false",
    "user.name": "none",
    "user.email": "none",
}
# The user's options that affect a merge or its objects. Filters and hooks are not among them.
_INHERITED = re.compile(
    r"merge\.|diff\.(rename|algorithm)|remote\..*\.promisor$"
    r"|core\.(attributesfile|sharedrepository|autocrlf|eol|symlinks|longpaths)$"
)
_DRIVER = re.compile(r"merge\..+\.driver$")


class Pick(NamedTuple):
    """The resulting tree, and the versions of each path that conflicts. The tree has their version of such a path."""

    tree: str
    conflicts: dict[str, Three[FileEntry | None]]


class CherryPicker:
    """A temporary repository that checks out only `.gitattributes` files, and stores its objects in another one.

    `git merge-tree` would need no checkout, but accepts a merge base only since git 2.40.
    """

    def __init__(self, folder: Path, git: Git, algorithm: str, *, runs_drivers: bool) -> None:
        own = folder / "git"
        self._git = Git(folder / "files", GitFolders(own, own))
        self._store = git
        self._indexed: str | None = None
        self._environ = {
            "GIT_DIR": str(own),
            "GIT_WORK_TREE": str(self._git.root),
            "GIT_OBJECT_DIRECTORY": str(git.folders.common / "objects"),
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_CONFIG_COUNT": "0",
        }
        for path in (self._git.root, own / "refs", own / "info"):
            path.mkdir(parents=True)
        options = _select_options(git, runs_drivers=runs_drivers) | _OPTIONS | {"extensions.objectformat": algorithm}
        (own / "config").write_bytes(os.fsencode("".join(format_option(*option) for option in options.items())))
        (own / "HEAD").write_bytes(b"ref: refs/heads/main\n")
        (own / "info/sparse-checkout").write_bytes(b".gitattributes\n")
        if (attributes := git.folders.common / "info/attributes").is_file():
            shutil.copy(attributes, own / "info")

    def find_trees(self, commits: Iterable[str | None]) -> dict[str | None, str]:
        """Return the tree of each commit. None stands for a missing parent, and has the empty tree."""
        wanted = set(commits)
        known = [commit for commit in wanted if commit]
        request = "".join(f"{commit}^{{tree}}\n" for commit in known).encode()
        listing = self._store.run("cat-file", "--batch-check=%(objectname)", stdin=request)
        trees: dict[str | None, str] = dict(zip(known, listing.splitlines(), strict=True))
        if None in wanted:
            trees[None] = self._run("mktree")
        return trees

    def pick(self, trees: Three[str]) -> Pick:
        """Apply the change from `base` to `theirs` to `ours`."""
        if tree := trees.merge_trivially():
            return Pick(tree, {})
        parent = self._run("commit-tree", "--no-gpg-sign", trees.base)
        commit = self._run("commit-tree", "--no-gpg-sign", "-p", parent, trees.theirs)
        self._check_out(trees.ours)
        self._indexed = None
        try:
            self._run("cherry-pick", "--no-commit", commit)
        except Unavailable as error:
            conflicts = self._read_conflicts()
            if not conflicts and "could not apply" in error.message:  # a folder was split, which marks no file
                added = (one for one in self.list_changes(trees.base, trees.theirs) if one.new)
                conflicts = {one.path: Three(one.old, None, one.new) for one in added}
            if not conflicts:
                raise
            return Pick(self._write_tree({path: one.theirs for path, one in conflicts.items()}, commit), conflicts)
        self._indexed = self._run("write-tree", "--missing-ok")
        return Pick(self._indexed, {})

    def edit_tree(self, tree: str, entries: Entries) -> str:
        if not entries:
            return tree
        self._indexed = None
        self._run("read-tree", tree)
        return self._write_tree(entries, tree)

    def list_changes(self, old: str, new: str) -> list[PathChange]:
        return read_tree_changes(self._store, old, new)

    def _check_out(self, tree: str) -> None:
        if tree == self._indexed:
            return
        shutil.rmtree(self._git.root)
        self._git.root.mkdir()
        (self._git.folders.private / "index").unlink(missing_ok=True)
        self._run("read-tree", "--reset", "-u", tree)

    def _read_conflicts(self) -> dict[str, Three[FileEntry | None]]:
        stages: dict[str, dict[str, FileEntry]] = defaultdict(dict)
        for line in self._run("ls-files", "--unmerged", "-z").split("\0")[:-1]:
            details, _, path = line.partition("\t")
            mode, blob, stage = details.split()
            stages[path][stage] = FileEntry(blob, int(mode, 8))
        return {path: Three(*map(versions.get, "123")) for path, versions in stages.items()}

    def _write_tree(self, entries: Entries, any_id: str) -> str:
        self._run("update-index", "-z", "--index-info", stdin=format_index_entries(list(entries.items()), any_id))
        return self._run("write-tree", "--missing-ok")

    def _run(self, *arguments: str, stdin: bytes = b"") -> str:
        return self._git.run(*arguments, stdin=stdin, writing=self._environ).removesuffix("\n")


@contextmanager
def open_picker(git: Git, algorithm: str, *, runs_drivers: bool = True) -> Iterator[CherryPicker]:
    with make_scratch_folder() as folder:
        yield CherryPicker(folder, git, algorithm, runs_drivers=runs_drivers)


def _select_options(git: Git, *, runs_drivers: bool) -> dict[str, str]:
    """Return the user's merge options. Cortex's own driver is left out, since it would hide where git stops."""
    options = {
        name: value
        for name, value in git.read_config().items()
        if _INHERITED.match(name) and not name.startswith("merge.cortex.")
    }
    if not runs_drivers:
        options |= {name: "false" for name, value in options.items() if _DRIVER.match(name) and value != "true"}
    return options
