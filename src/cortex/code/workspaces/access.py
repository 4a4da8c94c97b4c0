"""Finding the workspace and tree that a job refers to, and checking that the caller may access them."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import structs

from cortex.code.context import JobContext
from cortex.code.index.view import IndexedTree
from cortex.code.jobs import TreeJob, WorkspaceJob
from cortex.code.model import WorkspaceRecord
from cortex.code.trees.origins import FolderOrigin
from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.work_file import translate_errors
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import TreeLocation, is_too_wide, locate_folder, may_hold_source
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Forbidden, Invalid, NotFound
from cortex.git import paths
from cortex.git.git_layout import real_path
from cortex.settings import project_detection

_CREATE_HINT = "register one with `cortex workspace create NAME FOLDER`"


class JobTarget(NamedTuple):
    """A job's target. `root` is the named worktree, or else the caller's. `folder` is the caller's folder in it."""

    record: WorkspaceRecord
    tree_name: str | None = None
    root: Path | None = None
    folder: str = ""


class OpenedTree(NamedTuple):
    """A refreshed and indexed tree. `folder` is the caller's folder, relative to the root."""

    workspace: Workspace
    view: IndexedTree
    folder: str

    def locate(self, path: str) -> str:
        """Resolve a path relative to the caller's folder, or relative to the root if it exists only there."""
        nearby = self.view.locate(path, self.folder)
        if not self.folder or ".." in Path(path).parts or self._exists(nearby):
            return nearby
        from_root = self.view.locate(path)
        return from_root if self._exists(from_root) else nearby

    def _exists(self, path: str) -> bool:
        return self.view.has_file(path) or self.view.has_folder(path)


def ask_tree[T](
    ctx: JobContext, job: TreeJob[Any], query: Callable[[OpenedTree], T], deadline: float | None = None
) -> T:
    """Run `query` on the job's tree. It is retried if a file or the index changes while it runs."""
    target = find_target(ctx, job)
    with use_workspace(ctx, target.record) as workspace:
        return workspace.retry(lambda: query(_open_target(ctx, workspace, target, deadline)))


@contextmanager
def open_workspace(ctx: JobContext, job: WorkspaceJob[Any]) -> Iterator[Workspace]:
    with use_workspace(ctx, find_target(ctx, job).record) as workspace:
        yield workspace


@contextmanager
def use_workspace(ctx: JobContext, record: WorkspaceRecord) -> Iterator[Workspace]:
    """Lock a workspace for this job. Its folder is its key in the resource pool."""

    def open_resident() -> Workspace:
        return Workspace(record, ctx.settings, watch=ctx.in_worker)

    key = ctx.settings.folder / record.id
    origin = FolderOrigin(key)
    origin.require_here(f"the workspace {record.name}")
    origin.save(Path(record.root))
    with translate_errors(key), ctx.use(key, open_resident) as resident:
        if resident.is_outdated(record):
            ctx.discard(key)
        with ctx.use(key, open_resident) as workspace, workspace.serve_job(record, ctx.settings):
            workspace.may_read_secrets = ctx.caller.may_read_secrets
            with WATCHERS.watch(key, ctx.settings.versions_mb).prefer_job() if ctx.in_worker else nullcontext():
                yield workspace


def find_target(ctx: JobContext, job: WorkspaceJob[Any]) -> JobTarget:
    """Find the named workspace. Default to that of the caller's folder (registering it if needed), then the newest."""
    own = ctx.settings.folder
    records = registry.recall_records(own) if ctx.in_worker else registry.list_workspaces(own).workspaces
    tree_name = job.tree if isinstance(job, TreeJob) else None
    if ctx.caller.folder is None:
        return JobTarget(choose_record(ctx, records, job.workspace), tree_name)
    folder = real_path(Path(ctx.caller.folder))
    location = locate_folder(folder, records)
    named_folder = _find_named_folder(tree_name, folder, location, records)
    if named_folder:
        folder = named_folder
        location = locate_folder(named_folder, records)
    if paths.printable(str(folder)) != str(folder):
        raise Invalid(f"the path {paths.printable(str(folder))} is not UTF-8", "rename the folder")
    if job.workspace:
        record = choose_record(ctx, records, job.workspace)
    else:
        record = _find_or_adopt(ctx, records, location, is_named=named_folder is not None)
    if not location.belongs_to(record):
        return JobTarget(record, tree_name)
    inside = folder.relative_to(location.tree_root).parts if folder.is_relative_to(location.tree_root) else ()
    return JobTarget(record, None if named_folder else tree_name, location.tree_root, "/".join(inside))


def choose_record(ctx: JobContext, records: list[WorkspaceRecord], name: str | None) -> WorkspaceRecord:
    record = _find_record(ctx, records, name)
    if ctx.caller.is_read_only(record.project):
        raise Forbidden(
            f"cannot change the workspace {record.name}: the project {record.project!r} is read-only for you",
            "name another workspace, or ask the server's admin for write access",
        )
    return record


def _find_record(ctx: JobContext, records: list[WorkspaceRecord], name: str | None) -> WorkspaceRecord:
    """Find a workspace that the caller may read, so that reads and writes get the same default."""
    reader = structs.replace(ctx.caller, mixed=None)
    visible = [record for record in reversed(records) if reader.can_access(record.project)]
    if name is None:
        for record in sorted(visible, key=lambda record: record.adopted):
            if not registry.is_elsewhere(ctx.settings.folder, record):
                return record
    for field in ("name", "id", "root"):
        for record in visible:
            if getattr(record, field) == name:
                return record
    if name is None:
        raise NotFound("there is no workspace", _CREATE_HINT)
    raise NotFound(f"there is no workspace {name}", "`cortex workspace list` shows them")


def expand_folder(text: str, start: Path) -> Path:
    return real_path(start / os.path.expanduser(text))  # noqa: PTH111 (Path.expanduser raises for an unknown user)


def _find_named_folder(
    name: str | None, start: Path, current: TreeLocation, records: list[WorkspaceRecord]
) -> Path | None:
    """Return the folder that a job's `tree` names. A bare name like `docs` means the branch, not a subfolder."""
    # Unlike Path.is_dir, this never raises.
    if name is None or not os.path.isdir(folder := expand_folder(name, start)):  # noqa: PTH112
        return None
    is_path = name.startswith((".", "~")) or name.endswith("/") or Path(name).is_absolute()
    return folder if is_path or current.git_folder is None or locate_folder(folder, records) != current else None


def _find_or_adopt(
    ctx: JobContext, records: list[WorkspaceRecord], location: TreeLocation, *, is_named: bool
) -> WorkspaceRecord:
    root = location.tree_root
    record = registry.find_at(ctx.settings.folder, records, location)
    if record is None and ctx.caller.may_register:
        if not os.access(root, os.F_OK):  # as after a worktree removal; do not fall back to another workspace
            raise NotFound(f"the folder {root} does not exist", "change to a folder that exists")
        created = [other for other in records if not other.adopted and ctx.caller.can_access(other.project)]
        created = [other for other in created if not registry.is_elsewhere(ctx.settings.folder, other)]
        if created and not is_named and (is_too_wide(root) or not (location.git_folder or may_hold_source(root))):
            return created[-1]
        if is_too_wide(root):
            raise Invalid(f"{root} is too broad to index automatically", f"go to a project's folder, or {_CREATE_HINT}")
        home = project_detection.find_user_home() or Path(root.anchor)
        project = project_detection.detect(root, home=home) if is_named else ctx.caller.project
        record = registry.adopt_workspace(ctx.settings.folder, location, project)
    if record is None or not ctx.caller.can_access(record.project):
        raise NotFound("this folder is not in a workspace", _CREATE_HINT)
    return record


def _open_target(ctx: JobContext, workspace: Workspace, target: JobTarget, deadline: float | None) -> OpenedTree:
    tree = workspace.tree(target.tree_name, target.root)
    return OpenedTree(workspace, workspace.view(tree, ctx.progress, deadline), target.folder)
