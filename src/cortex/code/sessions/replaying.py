"""Rebasing and merging commits with Cortex's merge. No worktree or branch changes, and no hook or filter runs."""

import os
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import TypeAlias

from cortex.base.system.invocation import ENVIRON
from cortex.code.commands.scratch import make_scratch_folder
from cortex.code.context import JobContext
from cortex.code.journal.branch_moves import format_index_entries
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contents import ContentMerger
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.trees import merge_trees
from cortex.code.sessions.commits.hooks import select_environment
from cortex.code.sessions.copied_work import CleanVersion
from cortex.code.sessions.landing import read_commit_changes
from cortex.code.trees import paths
from cortex.code.trees.git import Git, make_config_arguments
from cortex.code.trees.model import SUBMODULE, FileEntry, PathChange, compare_files, name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Unavailable

_OPTIONS = make_config_arguments(
    {
        "core.hooksPath": os.devnull,
        "core.fsync": "loose-object",
        "core.sparseCheckout": "false",
        "core.splitIndex": "false",
        "i18n.commitEncoding": "UTF-8",
        "i18n.logOutputEncoding": "UTF-8",
    }
)
_FIELDS = {"AUTHOR_NAME": "%an", "AUTHOR_EMAIL": "%ae", "AUTHOR_DATE": "@%ad", "NAME": "%cn", "EMAIL": "%ce"}

_Version: TypeAlias = tuple[str, FileEntry | None]


class CommitWriter:
    """Creates commits as the user of the worktree `git`. Its methods raise Conflict if files do not merge."""

    def __init__(self, ctx: JobContext, workspace: Workspace, git: Git) -> None:
        self._ctx, self._workspace, self._git = ctx, workspace, git
        self._config = git.read_config()
        self._signs = git.run("config", "--type=bool", "commit.gpgSign").strip() == "true"

    def rebase(self, commits: Sequence[tuple[str, str]], onto: str, cleaned: Mapping[_Version, CleanVersion]) -> str:
        """Copy commits, each given with its parent, onto another. Drop those whose changes it already has.

        The versions in `cleaned` are replaced in every commit.
        """
        replaced = {
            version: FileEntry(self._store(content), entry.mode) if entry and content is not None else entry
            for version, (entry, content) in cleaned.items()
        }
        with closing(FileMerger(self._workspace, self._ctx.check_cancelled)) as files:
            for commit, parent in commits:
                tree = self._merge_commits(files, Three(parent, onto, commit), replaced)
                if tree != self._find_tree(onto) or self._find_tree(commit) == self._find_tree(parent):
                    variables, message = self._read_commit(commit)
                    onto = self._commit(tree, [onto], variables, message)
        return onto

    def merge(self, commits: Three[str], message: str) -> str:
        """Create a commit that merges `ours` into `theirs`."""
        with closing(FileMerger(self._workspace, self._ctx.check_cancelled)) as files:
            tree = self._merge_commits(files, commits, {})
        user = {name: value for name, value in self._read_commit(commits.theirs)[0].items() if "COMMITTER" in name}
        user |= {name.replace("COMMITTER", "AUTHOR"): value for name, value in user.items()}
        return self._commit(tree, [commits.theirs, commits.ours], user, f"{message}\n")

    def _find_tree(self, commit: str) -> str:
        return self._git.run("rev-parse", f"{commit}^{{tree}}").strip()

    def _read_commit(self, commit: str) -> tuple[dict[str, str], str]:
        """Return the variables and message for a copy of a commit. If git has no user, its committer stays."""
        layout = "".join(f"%x00{field}" for field in (*_FIELDS.values(), "%B", ""))
        listing = self._git.run(*_OPTIONS, "rev-list", "--max-count=1", "--date=raw", f"--format={layout}", commit)
        _, *values, message, _ = listing.split("\0")
        variables = {f"GIT_{name}": value for name, value in zip(_FIELDS, values, strict=True)}
        for field in ("name", "email"):
            configured = self._config.get(f"committer.{field}") or self._config.get(f"user.{field}")
            earlier = variables.pop(f"GIT_{field.upper()}")
            variables[f"GIT_COMMITTER_{field.upper()}"] = configured or earlier
        return variables, message

    def _commit(self, tree: str, parents: list[str], variables: dict[str, str], message: str) -> str:
        if self._signs and not (self._ctx.caller.folder or self._ctx.caller.may_register):
            raise Conflict("its commits must be signed, and only an admin may run the signing program over the network")
        signing = "--gpg-sign" if self._signs else "--no-gpg-sign"
        arguments = ["commit-tree", signing, *(word for parent in parents for word in ("-p", parent)), tree]
        # The signing program finds its keys through the caller's environment.
        environ = select_environment(self._ctx.caller.environ or ENVIRON) if self._signs else {}
        try:
            return self._git.run(*_OPTIONS, *arguments, stdin=os.fsencode(message), writing=environ | variables).strip()
        except Unavailable as error:
            if not self._signs:
                raise
            hint = "nothing was changed; unlock your signing key, so that git can sign without a terminal"
            raise Unavailable(f"cannot sign a commit: {error.message}", hint) from None

    def _store(self, content: bytes) -> str:
        command = ("hash-object", "-w", "--no-filters", "--stdin")
        return self._git.run(*_OPTIONS, *command, stdin=content, writing={}).strip()

    def _merge_commits(
        self, files: FileMerger, commits: Three[str], replaced: Mapping[_Version, FileEntry | None]
    ) -> str:
        """Merge three commits, and return the id of the resulting git tree."""
        ours, theirs = (
            read_commit_changes(self._git, [(commit, commits.base)]).get(commit, []) for commit in commits[1:]
        )
        base, decisions = self._list_files(commits.base), MergeDecisions()
        trees = Three(base, _apply_changes(base, ours), _apply_changes(base, theirs))
        trees = Three(_replace_versions(base, replaced), trees.ours, _replace_versions(trees.theirs, replaced))
        merged = merge_trees(ContentMerger(self._workspace, trees, files, decisions)).tree
        unlisted, taken = [one for one in theirs if not _is_listed(one)], {one.path: one.new for one in ours}
        clashes = {one.path for one in unlisted if taken.get(one.path, one.new) != one.new}
        if conflicts := sorted(clashes.union(conflict.path for conflict in decisions.open)):
            raise Conflict(f"its commits conflict with the target's in {name_some(conflicts)}")
        changes = compare_files(trees.ours.files, merged.files)
        for change in changes:
            if change.new and change.new != trees.theirs.files.get(change.path):
                self._store(merged.read(change.path))
        return self._write_tree(commits.ours, changes + unlisted)

    def _list_files(self, commit: str) -> Tree:
        """Return a commit's files. The workspace would keep each tree of a long rebase in memory."""
        tree, git = Tree("", "commit", "commit", self._workspace.trees.read_blob), self._git
        files = git.list_commit(commit)
        tree.replace_files({path: entry for path, entry in files.items() if not paths.is_below(path, git.submodules)})
        return tree

    def _write_tree(self, start: str, changes: list[PathChange]) -> str:
        records = format_index_entries([(one.path, one.new) for one in changes], start)
        with make_scratch_folder() as scratch:
            index = {"GIT_INDEX_FILE": str(scratch / "index")}
            self._git.run(*_OPTIONS, "read-tree", start, writing=index)
            self._git.run(*_OPTIONS, "update-index", "-z", "--index-info", stdin=records, writing=index)
            return self._git.run(*_OPTIONS, "write-tree", writing=index).strip()


def _is_listed(change: PathChange) -> bool:
    """Check whether a tree can hold a path. It cannot hold a submodule, or a name that is not UTF-8."""
    is_submodule = any(entry and entry.mode == SUBMODULE for entry in (change.old, change.new))
    return not is_submodule and paths.printable(change.path) == change.path


def _replace_versions(tree: Tree, replaced: Mapping[_Version, FileEntry | None]) -> Tree:
    changes = [PathChange(path, old, new) for (path, old), new in replaced.items() if tree.files.get(path) == old]
    return _apply_changes(tree, changes) if changes else tree


def _apply_changes(base: Tree, changes: list[PathChange]) -> Tree:
    tree = Tree("", base.name, base.kind, base.read_blob)
    tree.copy_files(base)
    tree.apply(filter(_is_listed, changes))
    return tree
