"""The targets of a flush: a worktree of the workspace, any other folder, or a branch."""

import os
import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Container, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system import machine
from cortex.base.system.name_folding import Fold, find_fold, find_stored_path, fold_form
from cortex.code.commands.scratch import make_scratch_folder
from cortex.code.context import JobContext
from cortex.code.flush.jobs import FlushJob
from cortex.code.flush.sources import FlushSource
from cortex.code.journal import targets
from cortex.code.journal.staging import make_sync_conflict, read_new_content
from cortex.code.sessions.flush_marks import FlushMark, FlushMarks
from cortex.code.sessions.tracking import track_ignored
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import ReadBlob, Tree
from cortex.code.versions import rows
from cortex.code.versions.model import OMISSION_TEXTS
from cortex.code.workspaces import registry
from cortex.code.workspaces.access import expand_folder
from cortex.code.workspaces.locating import locate_root
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing import disk
from cortex.code.writing.batch import FileWrite, WriteBatch, check_locks
from cortex.code.writing.files import check_write, write_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, OutOfScope, SyncConflict, TooLarge, Unavailable
from cortex.git import paths
from cortex.git.git_layout import read_text, real_path
from cortex.git.model import SUBMODULE, FileEntry, PathChange, compare_files
from cortex.git.program import Git, make_config_arguments

_OPTIONS = {
    "core.hooksPath": os.devnull,
    "core.fsync": "loose-object,reference",
    "core.sparseCheckout": "false",
    "core.splitIndex": "false",
    "core.ignoreStat": "false",
    # Take modes from git's index, so that the temporary folder needs no links or executable bits.
    "core.fileMode": "false",
    "core.symlinks": "false",
    "i18n.commitEncoding": "UTF-8",
}
# During a rebase or bisection, HEAD is detached. These files name the branch that git will return to.
_PENDING_BRANCH_FILES = ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START")


class FlushOrder(NamedTuple):
    """The changes to write and their authors. `agreed` lists the paths that match the source after the write."""

    changes: Sequence[PathChange]
    agreed: Collection[str]
    actor: str
    lock_tokens: Sequence[int]
    authors: Sequence[str]
    message: str = ""


class Destination(ABC):
    """The target of a flush. `name` is its folder or git reference, and `tree` is its content."""

    branch: str | None = None
    # The snapshot in which `write` saved the files that it replaced, if they had no other copy.
    snapshot: str | None = None

    def __init__(self, workspace: Workspace, source: FlushSource, name: str, tree: Tree) -> None:
        self.workspace = workspace
        self.source = source
        self.name = name
        self.tree = tree
        row = source.row
        session = source.session
        self.marks = FlushMarks.for_session(row.id, session.id, name) if session else FlushMarks(row.id, name)

    @cached_property
    def fold(self) -> Fold | None:
        """The target's rules for comparing names. None if it compares them exactly."""
        return None

    def list_inherited(self) -> set[str]:
        """Return the paths that were in the source's base but may be missing from the target."""
        return set()

    def list_uncommitted(self) -> set[str]:
        """Return the paths at which the source's base has uncommitted work that this target does not receive."""
        return set()

    def read(self, path: str) -> bytes:
        return self.tree.read(path)

    @abstractmethod
    def find_entry(self, path: str) -> FileEntry | None:
        """Return the target's entry at a path, or None if it has none."""

    @abstractmethod
    def is_untouched(self, path: str, entry: FileEntry | None) -> bool:
        """Check whether the target's entry is unchanged since the source was forked."""

    @abstractmethod
    def find_obstacle(self, path: str, deleted: Container[str]) -> str | None:
        """Return a file of the target that is in the way of a new file at `path`, or None."""

    @abstractmethod
    def check(self, order: FlushOrder) -> None:
        """Raise an error if the write would be refused, for example because of a lock."""

    @abstractmethod
    def write(self, order: FlushOrder) -> str | None:
        """Write and record all changes atomically. Return the new commit if the target is a branch."""

    def _make_batch(self, order: FlushOrder) -> WriteBatch:
        tree = self.source.content
        files = [
            FileWrite(change.path, tree.read(change.path), change.new.mode)
            if change.new
            else FileWrite(change.path, None)
            for change in order.changes
        ]
        return WriteBatch(files, order.actor, "flush", lock_tokens=order.lock_tokens, source=self.source.tree)

    def _make_reader(self, order: FlushOrder) -> ReadBlob:
        by_blob = {change.new.blob: change.path for change in order.changes if change.new}
        return lambda blob: self.source.content.read(by_blob[blob])

    def _save_marks(self, tx: Tx, order: FlushOrder, result: Tree) -> None:
        marks = {path: FlushMark(self.source.content.files.get(path), result.files.get(path)) for path in order.agreed}
        self.marks.save(tx, marks)


class _Folder(Destination):
    """A target on disk. It reads the disk directly, because files that git ignores must not be overwritten either."""

    @cached_property
    def root(self) -> Path:
        return Path(self.name)

    @cached_property
    def fold(self) -> Fold | None:
        return find_fold(self.root)

    def find_entry(self, path: str) -> FileEntry | None:
        entry, _ = targets.read_file(self.root, path, self.workspace.trees.algorithm)
        return entry if entry and self._is_own_spelling(path) else None

    def find_obstacle(self, path: str, deleted: Container[str]) -> str | None:
        return targets.find_obstacle(self.root, path, deleted)

    def _is_own_spelling(self, path: str) -> bool:
        if isinstance(self.tree, DiskTree) and self.tree.root == self.root:
            return self.tree.walker.is_own_spelling(path)
        # Some disks change the Unicode form of every name, so the form counts only if the source changed it.
        stored = find_stored_path(self.root, path) if self.fold else path
        is_known = any(stored in tree.files for tree in (self.source.base, self.source.content))
        return stored == path or (not is_known and fold_form(stored) == fold_form(path))

    def check(self, order: FlushOrder) -> None:
        disk.check_destinations(self.workspace, self.root, order.changes)


class WorktreeDestination(_Folder):
    """A worktree, which receives the source's changes. Replaced content is saved as a version."""

    def is_untouched(self, path: str, entry: FileEntry | None) -> bool:
        is_listed = entry == self.tree.files.get(path)
        return entry == self.source.base.files.get(path) or (is_listed and path not in self._changed)

    def check(self, order: FlushOrder) -> None:
        super().check(order)
        self.source.check_reads(self.workspace, self.tree)
        check_write(self.workspace, self.tree, self._make_batch(order))

    def write(self, order: FlushOrder) -> None:
        def record(tx: Tx) -> None:
            if unexpected := targets.list_unexpected(self.root, order.changes, self.workspace.trees.algorithm):
                raise make_sync_conflict(self.root, unexpected)
            self._save_marks(tx, order, self.source.content)

        write_files(self.workspace, self.tree, self._make_batch(order)._replace(record=record))
        track_ignored(self.workspace, self.tree, self.source.added_to_git)

    @cached_property
    def _changed(self) -> set[str]:
        return {change.path for change in self.workspace.changes(self.tree, self.source.base)}


class ExportDestination(_Folder):
    """A folder outside the workspace's trees, which receives every file of the source."""

    def list_inherited(self) -> set[str]:
        return set(self.source.base.files)

    def read(self, path: str) -> bytes:
        _, content = targets.read_file(self.root, path, self.workspace.trees.algorithm)
        if content is None:
            raise TooLarge(f"{path} in {self.root} exceeds the file size limit")
        return content

    def is_untouched(self, path: str, entry: FileEntry | None) -> bool:
        return entry in {None, self.source.base.files.get(path)}

    def check(self, order: FlushOrder) -> None:
        super().check(order)
        self._collect_unsaved_files(order)

    def write(self, order: FlushOrder) -> None:
        if (unsaved := self._collect_unsaved_files(order)).files:
            self.snapshot = f"replaced-{unsaved.revision}"
            if not rows.find_tree(self.workspace.work_db, self.snapshot):
                self.workspace.store.fork_tree(unsaved, self.snapshot, order.actor, "snapshot")
        record = partial(self._save_marks, order=order, result=self.source.content)
        disk.write_files(self.workspace, self.root, order.changes, self._make_reader(order), record)

    def _collect_unsaved_files(self, order: FlushOrder) -> Tree:
        """Return a tree of the files that would be lost if replaced, because neither git nor Cortex has a copy.

        Raises Conflict if one of them cannot be saved.
        """
        read_blob = self.workspace.trees.read_blob
        entries = {each.path: each.old for each in order.changes if each.old and read_blob(each.old.blob) is None}
        for path in entries:
            _, content = targets.read_file(self.root, path, self.workspace.trees.algorithm)
            if content is None or is_secret_file(path, content):
                reason = OMISSION_TEXTS["too_large" if content is None else "secret"]
                message = f"cannot replace {self.root / path}: its content cannot be saved ({reason})"
                raise Conflict(message, "move it away first")
        by_blob = {entry.blob: path for path, entry in entries.items()}
        tree = Tree("replaced", self.name, "virtual", lambda blob: self.read(by_blob[blob]))
        tree.replace_files(entries)
        return tree


class BranchDestination(Destination):
    """A branch, which receives the source's changes as one commit. A new branch starts at the source's base commit."""

    branch: str

    def __init__(self, workspace: Workspace, source: FlushSource, branch: str, *, as_user: bool) -> None:
        if workspace.trees.git is None:
            raise Invalid(f"{workspace.record.root} is not a git repository", "flush to a folder")
        self.branch = branch
        self._git = workspace.trees.git
        self._as_user = as_user
        self._tip = _read_branch(self._git, branch)
        self._start = workspace.trees.open_commit(source.base.head.commit)
        tree = workspace.trees.open_commit(self._tip) if self._tip else self._start
        super().__init__(workspace, source, f"refs/heads/{branch}", tree)

    def list_uncommitted(self) -> set[str]:
        """Return the paths that were uncommitted at the fork. Ignore effects of a sparse or converted checkout."""
        base = self.source.base.files
        differing = {change.path for change in compare_files(self._start.files, base)}
        # A fork can list a secrets file if the same content is stored under another name.
        differing -= {path for path in differing if path in base and is_secret_file(path)}
        if not differing:
            return differing
        checkout = self.workspace.tree(start=_find_origin(self.workspace, self.source))
        self.workspace.refresh(checkout)
        real = {change.path for change in self.workspace.changes(checkout, self._start)}
        return {path for path in differing if path in real or checkout.files.get(path) != base.get(path)}

    def find_entry(self, path: str) -> FileEntry | None:
        return self.tree.files.get(path)

    def is_untouched(self, path: str, entry: FileEntry | None) -> bool:
        return entry in {self._start.files.get(path), self.source.base.files.get(path)}

    def find_obstacle(self, path: str, deleted: Container[str]) -> str | None:
        files = self.tree.files
        below = [file for file in files if file.startswith(f"{path}/")] if path in self._folders else []
        return next((file for file in (*paths.ancestors(path), *below) if file in files and file not in deleted), None)

    def check(self, order: FlushOrder) -> None:
        refuse_checked_out(self._git, self.branch)
        check_locks(self.workspace, self.tree, self._make_batch(order))

    def write(self, order: FlushOrder) -> str:
        parents = [self.tree.head.commit] if self.tree.head.commit else []
        read = self._make_reader(order)
        commit = _create_commit(
            self._git, parents, order.changes, read, authors=order.authors, as_user=self._as_user, message=order.message
        )
        result = self.workspace.trees.open_commit(commit)
        batch = self._make_batch(order)
        with transaction(self.workspace.work_db) as tx:
            check_locks(self.workspace, self.tree, batch)
            self._save_marks(tx, order, result)
            _move_branch(self._git, self.branch, self._tip, commit)
        return commit

    @cached_property
    def _folders(self) -> set[str]:
        return {folder for path in self.tree.files for folder in paths.ancestors(path)}


def open_destination(ctx: JobContext, workspace: Workspace, source: FlushSource, job: FlushJob[Any]) -> Destination:
    if job.branch and job.to:
        raise Invalid("cannot flush to both a folder and a branch", "specify only one of them")
    if job.branch:
        return BranchDestination(workspace, source, job.branch, as_user=ctx.caller.folder is not None)
    root = _find_folder(ctx, workspace, job.to) if job.to else _find_origin(workspace, source)
    if root is None:
        raise NotFound(
            f"no default target: {source.name} has ended, or its origin is gone or on another branch",
            "specify a folder or a branch",
        )
    if root == source.tree.root:
        raise Invalid(f"cannot flush a session to its own folder {root}", "specify another folder or a branch")
    if str(root) not in {worktree.root for worktree in workspace.worktrees()}:
        _check_export(ctx, workspace, root)
        return ExportDestination(workspace, source, str(root), source.content)
    tree = workspace.tree(start=root)
    workspace.refresh(tree, ctx.progress)
    return WorktreeDestination(workspace, source, str(root), tree)


def _find_origin(workspace: Workspace, source: FlushSource) -> Path | None:
    return next((Path(worktree.root) for worktree in workspace.worktrees() if worktree.root == source.origin), None)


def _find_folder(ctx: JobContext, workspace: Workspace, name: str) -> Path:
    worktrees = workspace.worktrees()
    if any(name in {worktree.root, worktree.name, worktree.branch} for worktree in worktrees):
        root = workspace.trees.open_named(name, worktrees, workspace.trees.root).root
        assert root is not None
        return root
    if Path(name).name == name or (workspace.trees.git and workspace.trees.git.find_commit(f"refs/heads/{name}")):
        raise NotFound(f"there is no worktree {name}", f"write ./{name} for a folder, or pass the name as a branch")
    return expand_folder(name, Path(ctx.caller.folder or workspace.record.root))


def _check_export(ctx: JobContext, workspace: Workspace, root: Path) -> None:
    if not ctx.caller.may_register:
        raise Forbidden("only an admin may flush to a folder outside the worktrees", "name a worktree or a branch")
    targets.check_path(root.relative_to(root.anchor).as_posix())
    if root.exists() and not root.is_dir():
        raise Invalid(f"{root} is a file", "specify a folder")
    reserved = (real_path(ctx.settings.folder), *(workspace.trees.git_folders or ()))
    others = registry.list_workspaces(ctx.settings.folder, for_change=True).workspaces
    if any(map(root.is_relative_to, reserved)) or any(map(locate_root(root).belongs_to, others)):
        raise OutOfScope(f"{root} belongs to git, Cortex or another workspace", "choose another folder")


# Committing changes to a branch without a worktree. The user's index is not used, and no hook or filter runs.


def _read_branch(git: Git, branch: str) -> str | None:
    """Return a branch's commit, or None if the branch does not exist. Raises Invalid for an unusable name."""
    reference = f"refs/heads/{branch}"
    is_plain = branch.isprintable() and not branch.startswith(("-", "refs/")) and branch not in {"HEAD", "@"}
    if not is_plain or git.run("check-ref-format", "--normalize", reference).strip() != reference:
        raise Invalid(f"invalid branch name {branch!r}")
    if other := git.find_respelled_branch(branch):
        raise Invalid(f"the name {branch} is taken by {other} on this disk", "choose another branch")
    top = f"refs/heads/{branch.partition('/')[0]}"
    for line in git.run("for-each-ref", "--format=%(refname) %(objectname) %(symref)", top).split("\n")[:-1]:
        name, commit, alias = line.split(" ")
        if name == reference and not alias:
            return commit
        if f"{name}/".startswith(f"{reference}/") or reference.startswith(f"{name}/"):
            raise Invalid(f"the name {branch} is taken by {alias or name}", "choose another branch")
    return None


def refuse_checked_out(git: Git, branch: str) -> None:
    """Raise Conflict if the branch is checked out. Moving it would make that worktree's files look like a revert."""
    reference = f"refs/heads/{branch}"
    common = git.folders.common
    for worktree in git.run("worktree", "list", "--porcelain").split("\n\n"):
        first, *details = worktree.split("\n")
        if f"branch {reference}" in details:
            root = first.removeprefix("worktree ")
            raise Conflict(f"the branch {branch} is checked out in {root}", "write to that folder or another branch")
    for folder in (common, *common.glob("worktrees/*")):
        if any(read_text(folder / name) in {reference, branch} for name in _PENDING_BRANCH_FILES):
            raise Conflict(f"the branch {branch} is being rebased or bisected", "finish that first")


def _create_commit(
    git: Git,
    parents: Sequence[str],
    changes: Sequence[PathChange],
    read_blob: ReadBlob,
    *,
    authors: Sequence[str],
    message: str,
    as_user: bool = False,
) -> str:
    """Commit `changes` on top of the first parent, without moving any branch.

    The author is git's configured user if `as_user` is set, or else the first of `authors`. The others are co-authors.
    If there is only one parent and nothing changes, return that parent.
    """
    targets.check_paths(changes)
    config = git.read_config()
    with make_scratch_folder() as scratch:
        tree = _write_tree(git, scratch, parents[0] if parents else "--empty", changes, read_blob, config)
    if len(parents) == 1 and git.run("rev-parse", f"{parents[0]}^{{tree}}").strip() == tree:
        return parents[0]
    identities = list(map(_make_identity, authors))
    if as_user and (user := _read_user(config)):
        # Work that no named agent did is recorded under the account name, which is the same person.
        identities = [user, *(one for one in identities if one != _make_identity(machine.get_user_name()))]
    (name, address), *others = dict.fromkeys(identities)
    trailers = "".join(f"\nCo-authored-by: {other} <{email}>" for other, email in others)
    variables = {
        "GIT_AUTHOR_NAME": name,
        "GIT_AUTHOR_EMAIL": address,
        "GIT_COMMITTER_NAME": config.get("user.name") or name,
        "GIT_COMMITTER_EMAIL": config.get("user.email") or address,
    }
    arguments = ["commit-tree", "--no-gpg-sign", *(word for parent in parents for word in ("-p", parent)), tree]
    text = f"{message.strip()}\n{trailers}".rstrip() + "\n"
    return git.run(*make_config_arguments(_OPTIONS), *arguments, stdin=text.encode(), writing=variables).strip()


def _move_branch(git: Git, branch: str, expected: str | None, commit: str) -> None:
    """Move a branch to `commit` if it is still at `expected` (None for a new branch). Raises SyncConflict.

    Call this last in the transaction that records the move. At worst, a crash then moves the branch without recording
    it. A retry finds nothing to change.
    """
    refuse_checked_out(git, branch)
    arguments = ("update-ref", "--no-deref", "-m", "cortex", f"refs/heads/{branch}", commit, expected or "")
    try:
        git.run(*make_config_arguments(_OPTIONS), *arguments, writing={})
    except Unavailable:
        if _read_branch(git, branch) != expected:
            raise SyncConflict(
                f"the branch {branch} moved during the write; nothing was written", "try again"
            ) from None
        raise


def _write_tree(
    git: Git, scratch: Path, start: str, changes: Sequence[PathChange], read_blob: ReadBlob, config: dict[str, str]
) -> str:
    """Write a git tree through a temporary index, so that git converts line endings as `git add` would."""
    worktree = scratch / "files"
    worktree.mkdir()
    variables = {
        "GIT_DIR": str(git.folders.common),
        "GIT_WORK_TREE": str(worktree),
        "GIT_INDEX_FILE": str(scratch / "index"),
    }

    def run(*arguments: str, records: Sequence[str] = ()) -> list[str]:
        stdin = "".join(f"{record}\0" for record in records).encode()
        options = ("-C", str(worktree), *make_config_arguments(_OPTIONS))
        return git.run(*options, *arguments, stdin=stdin, writing=variables).split("\0")

    run("read-tree", start)
    _refuse_overlaps(run("ls-files", "--stage", "-z")[:-1], changes)
    written = [change for change in changes if change.new]
    names = [change.path for change in written]
    for change in written:
        (worktree / change.path).parent.mkdir(parents=True, exist_ok=True)
        with (worktree / change.path).open("xb") as file:
            file.write(read_new_content(change, read_blob))
    run("update-index", "-z", "--index-info", records=[_format_entry(change) for change in changes])
    filters = run("check-attr", "-z", "--stdin", "filter", records=names)[2::3]
    for path, name in zip(names, filters, strict=True):
        if config.keys() & {f"filter.{name}.clean", f"filter.{name}.process"}:
            raise Invalid(f"{path} needs the git filter {name}", "write to a folder and commit there with git")
    run("update-index", "--add", "-z", "--stdin", records=names)
    return run("write-tree")[0].strip()


def _format_entry(change: PathChange) -> str:
    """Format a line for `--index-info`. It names the old blob, so that git keeps CRLF if that blob has CRLF."""
    entry = change.old or change.new
    assert entry is not None
    return f"{change.new.mode if change.new else 0:o} {entry.blob}\t{change.path}"


def _refuse_overlaps(entries: Sequence[str], changes: Sequence[PathChange]) -> None:
    """Raise if a submodule, file or folder is in the way of a new file, because git would silently drop it."""
    modes = {entry.partition("\t")[2]: int(entry[:6], 8) for entry in entries}
    for change in changes:
        if SUBMODULE in map(modes.get, (change.path, *paths.ancestors(change.path))):
            raise OutOfScope(f"{change.path} belongs to a submodule", "write to a folder and commit there with git")
    after = (modes.keys() - {change.path for change in changes}) | {change.path for change in changes if change.new}
    if both := after.intersection(folder for path in after for folder in paths.ancestors(path)):
        raise SyncConflict(f"{name_some(sorted(both))} would be both a file and a folder", "move or delete one")


def _read_user(config: dict[str, str]) -> tuple[str, str] | None:
    name, email = (config.get(f"author.{field}") or config.get(f"user.{field}") for field in ("name", "email"))
    return (name or machine.get_user_name(), email) if email else None


def _make_identity(agent: str) -> tuple[str, str]:
    """Return a name that git accepts, and an email address in the reserved `.invalid` domain."""
    name = " ".join(re.sub(r"[<>\x00-\x1f]", " ", agent).split()).strip(" .,:;\"'\\") or "agent"
    return name, re.sub(r"[^\w.+-]+", "-", name) + "@cortex.invalid"
