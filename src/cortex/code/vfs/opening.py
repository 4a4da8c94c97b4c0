"""Opening the files and versions of a job's tree. Nothing here waits for indexing."""

import os
import posixpath
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code import work_file
from cortex.code.context import JobContext
from cortex.code.jobs import TreeJob
from cortex.code.sessions.following import follow_target
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import TreeInfo
from cortex.code.trees.tree import Tree
from cortex.code.versions import recording, rows
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.moments import parse_moment
from cortex.code.versions.store import MAIN_TREE_NAME
from cortex.code.workspaces import access, registry
from cortex.code.workspaces.session_guards import guard_read
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Forbidden, Forgotten, Invalid, NotFound, TooLarge
from cortex.git import paths
from cortex.git.git_layout import PARTIAL_CLONE_HINT, real_path
from cortex.git.paths import is_at_or_below

# The causes of versions that were read from disk, not written through Cortex.
_OBSERVED_CAUSES = {"found", "seen", "hook", "shell"}
_VERSIONING_OFF_NOTE = "replaced and deleted content is not saved, because code.versions_mb is 0"


class VersionedTree:
    """A refreshed tree with its history. `folder` is the caller's folder in it; `row` is None for a commit."""

    def __init__(self, ctx: JobContext, workspace: Workspace, tree: Tree, folder: str = "") -> None:
        self.ctx = ctx
        self.workspace = workspace
        self.store = workspace.store
        self.tree = tree
        self.folder = folder
        workspace.retry(lambda: workspace.refresh(tree, ctx.progress))
        follow_target(ctx, workspace, tree)
        self.row = recording.record_tree(self.store, tree) if isinstance(tree, DiskTree) else self.store.find_row(tree)
        self.is_removed = tree.root is None and self.row is not None and self.row.kind == "disk"

    @property
    def info(self) -> TreeInfo:
        tree = self.tree
        is_unversioned = tree.root is not None and not self.store.budget.megabytes
        return TreeInfo(
            workspace=self.workspace.record.name,
            name=tree.name,
            kind=tree.kind,
            root=str(tree.root) if tree.root else None,
            branch=tree.head.branch,
            commit=tree.head.commit,
            revision=tree.revision,
            files=len(tree.files),
            notes=[*tree.list_notes(), *([_VERSIONING_OFF_NOTE] if is_unversioned else [])],
        )

    @cached_property
    def removed_worktrees(self) -> list[str]:
        """The folders that have versions but no longer exist, newest first."""
        present = {worktree.root for worktree in self.workspace.worktrees()} | {MAIN_TREE_NAME}
        return [row.name for row in rows.list_trees(self.store.db, "disk") if row.name not in present]

    def open_other(self, name: str | None) -> VersionedTree:
        if name is None:
            return self
        tree = _find_tree(self.ctx, self.workspace, name, self.tree.root)
        return self if tree is self.tree else VersionedTree(self.ctx, self.workspace, tree, self.folder)

    def locate(self, path: str, *, follow: bool = False, historic: bool = False) -> str:
        """Convert a user's path to a tree path. A link in the last component is followed only with `follow`.

        With `historic`, a spelling that has versions is kept even if it now opens another file.
        """
        root = Path(self.tree.name) if self.is_removed else self.tree.root
        if root and Path(path).is_relative_to(root):
            path = f"/{Path(path).relative_to(root).as_posix()}"
        user_path = Path(path)
        if follow or user_path.name in {"", ".."}:
            return self.tree.locate(path, self.folder)
        located = paths.join(self.tree.locate(str(user_path.parent), self.folder), user_path.name)
        if self.tree.fold is None:
            return located
        # After a rename by case, the old spelling still has its own history.
        typed = posixpath.normpath(posixpath.join(self.folder, user_path.as_posix())).lstrip("/")
        is_historic = self.tree.fold(typed) == self.tree.fold(located) and historic and self.list_history(typed)
        return typed if is_historic else self.tree.respell(located)

    def find_latest(self, path: str) -> FileVersion:
        """Return the current version of a path. Its blob is None if the file does not exist."""
        if self.row:
            return self.store.read_latest(self.row, path)
        entry = self.tree.files.get(path)
        return FileVersion(path, 1, entry.blob, entry.mode) if entry else FileVersion(path, 0)

    def list_history(self, path: str) -> list[FileVersion]:
        changes = rows.list_file_versions(self.store.db, self.row.id, path) if self.row else []
        first = self.store.read_base_version(self.row, path) if self.row else self.find_latest(path)
        return [version for version in (*changes, first) if version.version]

    def select(self, path: str, version: int | None = None, at: str | None = None) -> dict[str, FileVersion]:
        """Return the files at or below a path: the current ones, those at a time, or one numbered version."""
        if version is not None:
            chosen = [each for each in self.list_history(path) if each.version == version]
            if not chosen:
                hint = "`cortex vfs history` lists a file's versions; for a folder, pass a time with `at`"
                raise NotFound(f"{path or 'the root'} has no version {version}", hint)
        elif at is None and (latest := self.find_latest(path)).blob:
            chosen = [latest]
        else:
            chosen = self._list_state(path, at and parse_moment(at))
        return {each.path: each for each in chosen if each.blob and (version or at or not self.is_outdated(each))}

    def is_outdated(self, latest: FileVersion) -> bool:
        """Check whether an ignored file has content on disk that its latest version lacks."""
        if isinstance(self.tree, DiskTree) and latest.path not in self.tree.files:
            with suppress(OSError):
                on_disk, _ = recording.read_disk_file(self.tree, latest.path)
                return on_disk.blob not in {None, latest.blob}
        return False

    def require(self, path: str, version: int | None = None, at: str | None = None) -> dict[str, FileVersion]:
        """Select files like `select`, but raise NotFound if there are none."""
        if files := self.select(path, version, at):
            return files
        when = f" in version {version}" if version else f" at {at}" if at else ""
        hint = "its history has other versions" if self.list_history(path) else "ignored files are left out"
        raise NotFound(f"there is no {path or 'file'} in {self.tree.root or self.tree.name}{when}", hint)

    def require_file(self, path: str, version: int | None = None, at: str | None = None) -> FileVersion:
        """Select one file like `require`, but raise Invalid if the path is a folder."""
        files = self.require(path, version, at)
        if path not in files:
            raise Invalid(f"{path or 'the root'} is a folder", "specify a file")
        return files[path]

    def check_reads(self, names: Sequence[str]) -> None:
        guard_read(self.workspace, self.tree, names)

    def check_secret(self, path: str, content: bytes = b"") -> None:
        """Raise Forbidden if a remote caller asks for a secrets file, unless it may read any folder on this machine."""
        if not self.ctx.caller.may_read_secrets and is_secret_file(path, content):
            raise Forbidden(f"{path} is a secrets file", "over the network, only an admin of all projects may read it")

    def is_withheld(self, version: FileVersion) -> bool:
        """Check whether a version of an ignored file is hidden. Remote callers see only versions that Cortex wrote."""
        if self.ctx.caller.may_read_secrets or version.cause not in _OBSERVED_CAUSES or not version.blob:
            return False
        if isinstance(self.tree, DiskTree):
            return version.path not in self.tree.files and self.tree.walker.is_ignored(version.path)
        git = self.workspace.trees.git
        return bool(self.is_removed and git and git.select_ignored([version.path]))

    def check_ignored(self, version: FileVersion) -> None:
        if self.is_withheld(version):
            hint = "over the network, only an admin of all projects may read it"
            raise Forbidden(f"{version.path} is an ignored file", hint)

    def load(self, version: FileVersion) -> tuple[FileVersion, bytes]:
        """Return a version and its content. Permissions come from disk if known. Raises NotFound and TooLarge."""
        self.check_reads([version.path])
        self.check_ignored(version)
        version, content = self._read_version(version)
        self.check_secret(version.path, content)
        return version, content

    def _read_version(self, version: FileVersion) -> tuple[FileVersion, bytes]:
        if isinstance(self.tree, DiskTree) and self.tree.files.get(version.path) == version.entry:
            with suppress(OSError):  # fall back to the stored content
                on_disk, content = recording.read_disk_file(self.tree, version.path)
                if on_disk.entry == version.entry and content is not None:
                    return replace(version, permissions=on_disk.permissions), content
        content = self.tree.read_blob(version.blob or "")
        if content is None:
            if version.omitted is None and self.tree.fetch_hint == PARTIAL_CLONE_HINT:
                raise NotFound(f"the content of {version.path} is not on this machine", PARTIAL_CLONE_HINT)
            error = {"too_large": TooLarge, "forgotten": Forgotten}.get(version.omitted or "", NotFound)
            raise error(f"version {version.version} of {version.path} is not stored: {OMISSION_TEXTS[version.omitted]}")
        return version, content

    def _list_state(self, path: str, at: str | None) -> list[FileVersion]:
        row = self.row
        tree = self.tree
        if at and row is None:
            raise Invalid("cannot read a commit at an earlier time", "name a worktree or a virtual tree")
        if at and row and at < row.complete_since:
            raise NotFound(f"the history of {tree.name} begins at {row.complete_since}", "use that time or a later one")
        state = {
            name: FileVersion(name, 1, entry.blob, entry.mode)
            for name, entry in (self.store.read_listing(row.base) if row else tree.files).items()
            if is_at_or_below(name, path)
            and (name in tree.files or not (isinstance(tree, DiskTree) and tree.is_hidden(name)))
        }
        if row:
            state.update((each.path, each) for each in rows.list_latest(self.store.db, row.id, path, at))
        return [state[name] for name in sorted(state)]


def rebase_path(path: str, old_top: str, new_top: str) -> str:
    return paths.join(new_top, path.removeprefix(old_top).lstrip("/")).rstrip("/")


@contextmanager
def open_versions(ctx: JobContext, job: TreeJob[Any], path: str | None = None) -> Iterator[VersionedTree]:
    """Open the job's tree. If the job names no tree, an absolute `path` selects the worktree, even a removed one."""
    try:
        target = access.find_target(ctx, job)
    except Invalid, NotFound:
        if job.workspace or not (recorded := _find_recorded_target(ctx, [job.tree or path, ctx.caller.folder])):
            raise
        target = recorded._replace(tree_name=job.tree) if job.tree else recorded
    with access.use_workspace(ctx, target.record) as workspace:
        name = target.tree_name
        if job.tree is None and path and Path(path).is_absolute():
            roots = [row.name for row in rows.list_trees(workspace.work_db, "disk")]
            roots += [worktree.root for worktree in workspace.retry(workspace.worktrees)]
            typed = Path(os.path.normpath(path))
            spellings = typed, real_path(typed.parent) / typed.name
            inside = (root for root in roots if any(one.is_relative_to(root) for one in spellings))
            name = max(inside, key=len, default=name)
        tree = workspace.retry(lambda: _find_tree(ctx, workspace, name, target.root))
        yield VersionedTree(ctx, workspace, tree, target.folder)


def _find_recorded_target(ctx: JobContext, places: list[str | None]) -> access.JobTarget | None:
    """Find the recorded tree that contained one of `places`, for a caller whose worktree has been removed."""
    targets = {}
    for record in registry.list_workspaces(ctx.settings.folder).workspaces:
        if ctx.caller.can_access(record.project) and not registry.is_elsewhere(ctx.settings.folder, record):
            with closing(work_file.open_work_file(ctx.settings.folder / record.id / work_file.WORK_FILE_NAME)) as db:
                roots = [Path(record.root, row.name) for row in rows.list_trees(db, "disk")]
            targets.update({root: access.JobTarget(record, str(root)) for root in roots})
    normalized = [Path(os.path.normpath(place)) for place in places if place]
    return next((targets[root] for place in normalized for root in (place, *place.parents) if root in targets), None)


def _find_tree(ctx: JobContext, workspace: Workspace, name: str | None, start: Path | None) -> Tree:
    """Find a tree by name. A removed worktree wins over a branch of that name, which lacks the uncommitted work."""
    if name is None or ((row := rows.find_tree(workspace.work_db, name)) and row.kind != "disk"):
        return workspace.tree(name, start)
    here = Path(ctx.caller.folder or workspace.record.root)
    folder = access.expand_folder(name, here)
    worktrees = workspace.worktrees()
    roots = {worktree.root for worktree in worktrees}
    if str(folder) in roots:
        return workspace.tree(start=folder)
    removed = workspace.store.find_removed(name, folder)
    if removed and removed.name not in roots and not any(name in {each.name, each.branch} for each in worktrees):
        return workspace.store.open_tree(removed)
    return workspace.tree(name, start)
