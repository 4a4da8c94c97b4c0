"""The targets of a flush: a worktree of the workspace, any other folder, or a branch."""

from abc import ABC, abstractmethod
from collections.abc import Collection, Container, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system.name_folding import Fold, find_fold, find_stored_path, fold_form
from cortex.code.context import JobContext
from cortex.code.flush import branches
from cortex.code.flush.jobs import FlushJob
from cortex.code.flush.sources import FlushSource
from cortex.code.journal import targets
from cortex.code.journal.staging import make_sync_conflict
from cortex.code.sessions.flush_marks import FlushMark, FlushMarks
from cortex.code.sessions.tracking import track_ignored
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.tree import ReadBlob, Tree
from cortex.code.versions import rows
from cortex.code.versions.model import OMISSION_TEXTS
from cortex.code.workspaces import registry
from cortex.code.workspaces.access import expand_folder
from cortex.code.workspaces.locating import locate_root
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing import disk
from cortex.code.writing.batch import FileWrite, WriteBatch
from cortex.code.writing.fencing import check_locks
from cortex.code.writing.files import check_write, write_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, OutOfScope, TooLarge
from cortex.git import paths
from cortex.git.git_layout import real_path
from cortex.git.model import FileEntry, PathChange, compare_files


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
        self._tip = branches.read_branch(self._git, branch)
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
        branches.refuse_checked_out(self._git, self.branch)
        check_locks(self.workspace, self.tree, self._make_batch(order))

    def write(self, order: FlushOrder) -> str:
        parents = [self.tree.head.commit] if self.tree.head.commit else []
        read = self._make_reader(order)
        commit = branches.create_commit(
            self._git, parents, order.changes, read, authors=order.authors, as_user=self._as_user, message=order.message
        )
        result = self.workspace.trees.open_commit(commit)
        batch = self._make_batch(order)
        with transaction(self.workspace.work_db) as tx:
            check_locks(self.workspace, self.tree, batch)
            self._save_marks(tx, order, result)
            branches.move_branch(self._git, self.branch, self._tip, commit)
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
