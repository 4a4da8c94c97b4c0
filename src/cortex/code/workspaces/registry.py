"""The registry of workspaces in one Cortex home. Each is a folder in `code/`, whose database holds its record."""

import hashlib
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import lru_cache
from itertools import chain, count
from pathlib import Path

from msgspec.structs import replace

from cortex.base.system.files import sync_folder
from cortex.base.system.mount_views import find_mount_point
from cortex.base.system.name_folding import fold_name, is_same_file
from cortex.base.times import now
from cortex.code import work_file
from cortex.code.model import WorkspaceList, WorkspaceRecord, WorkspaceType
from cortex.code.storage import hold_lock
from cortex.code.trees.origins import FolderOrigin, identify_root
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.workspaces.locating import TreeLocation, detect_type
from cortex.db.connect import create_file
from cortex.errors import Conflict, CortexError, Invalid, Unavailable
from cortex.git import paths
from cortex.git.blobs import stamp_file

# A workspace is built and removed under this name, so that it appears and disappears in one step.
_SCRATCH_NAME = ".unfinished"
_ADOPTED_NAME_CHARACTERS_MAX = 40


def list_workspaces(folder: Path, *, for_change: bool = False) -> WorkspaceList:
    """Return all workspaces, oldest first. One unreadable database does not hide the others.

    With `for_change`, raise Unavailable if another system has one open, because the change would miss it.
    """
    records = []
    unreadable = []
    for path in sorted(folder.glob(f"[!.]*/{WORK_FILE_NAME}")):
        try:
            records.append(_read_record(path, (stamp_file(path), stamp_file(Path(f"{path}-wal")))))
        except CortexError as error:
            if for_change and error.reason == "other_mount":
                raise
            unreadable.append(str(error))
    return WorkspaceList(sorted(records, key=lambda record: record.created_at), unreadable)


def recall_records(folder: Path) -> list[WorkspaceRecord]:
    """Return the workspace records. They are cached until the registry changes, so their `revision` may be outdated."""
    listed = _list_as_of(folder, stamp_file(folder))
    return (list_workspaces(folder) if listed.unreadable else listed).workspaces


def is_elsewhere(folder: Path, record: WorkspaceRecord) -> bool:
    """Check whether a workspace belongs to a container that shares Cortex's folder but sees other files."""
    return FolderOrigin(folder / record.id).is_elsewhere()


def find_at(folder: Path, records: list[WorkspaceRecord], location: TreeLocation) -> WorkspaceRecord | None:
    matching = filter(location.belongs_to, records)
    return next((record for record in matching if not is_elsewhere(folder, record)), None)


@contextmanager
def change_registry(folder: Path) -> Iterator[None]:
    """Hold the registry's lock, and touch the folder to invalidate the `recall_records` cache of every process."""
    with hold_lock(folder / "registry.lock"):
        os.utime(folder)  # in case this process is killed
        try:
            yield
        finally:
            os.utime(folder)


def adopt_workspace(folder: Path, location: TreeLocation, project: str) -> WorkspaceRecord:
    with _lock_registry(folder) as records:
        if existing := _find_or_follow(folder, records, location):
            return existing
        names = {record.name for record in records}
        name = next(name for name in _list_numbered_names(_suggest_name(location.workspace_root)) if name not in names)
        return _insert(folder, _make_record(name, location, project), records)


def create_workspace(
    folder: Path, name: str, location: TreeLocation, project: str, workspace_type: WorkspaceType | None
) -> WorkspaceRecord:
    """Register a location by name. An automatically registered workspace there is renamed and keeps its data."""
    with _lock_registry(folder) as records:
        existing = _find_or_follow(folder, records, location)
        if any(other.name == name and not (existing and existing.id == other.id) for other in records):
            raise Conflict(f"a workspace named {name} already exists", "choose another name")
        if existing and not existing.adopted and existing.name != name:
            raise Conflict(
                f"{existing.root} is already registered as the workspace {existing.name}", "use that one, or delete it"
            )
        record = existing or _make_record(name, location, project)
        workspace_type = workspace_type or record.workspace_type
        record = replace(record, name=name, project=project, workspace_type=workspace_type, adopted=False)
        return _update(folder, record) if existing else _insert(folder, record, records)


def delete_workspace(folder: Path, record: WorkspaceRecord) -> None:
    with _lock_registry(folder):
        shutil.rmtree((folder / record.id).rename(folder / _SCRATCH_NAME))


@contextmanager
def _lock_registry(folder: Path) -> Iterator[list[WorkspaceRecord]]:
    with change_registry(folder):
        shutil.rmtree(folder / _SCRATCH_NAME, ignore_errors=True)
        try:
            yield list_workspaces(folder).workspaces
        except OSError as error:
            raise Unavailable(f"cannot change {folder}: {error.strerror}", "try again") from None


@lru_cache(maxsize=1)
def _list_as_of(folder: Path, _stamp: object) -> WorkspaceList:
    return list_workspaces(folder)


@lru_cache(maxsize=1_024)
def _read_record(path: Path, _stamps: object) -> WorkspaceRecord:
    with closing(work_file.open_work_file(path)) as db, work_file.translate_errors(path):
        return work_file.read_record(db, path.parent.name)


def _find_or_follow(folder: Path, records: list[WorkspaceRecord], location: TreeLocation) -> WorkspaceRecord | None:
    """Return the workspace at a location, or None. If a workspace's root was moved there, update its record."""
    if existing := find_at(folder, records, location):
        return existing
    root = location.workspace_root
    identity = identify_root(root)
    for record in records:
        is_respelled = fold_name(record.root) == fold_name(str(root)) and is_same_file(record.root, str(root))
        is_moved = identity and record.root_identity == identity != identify_root(Path(record.root))
        # A container may have the same folder at another path. A rename stays within one mount.
        if is_moved and FolderOrigin(folder / record.id).is_from_other_view():
            is_moved = find_mount_point(Path(record.root)) == find_mount_point(root)
        if (is_respelled or is_moved) and not is_elsewhere(folder, record):
            moved = _make_record(record.name, location, record.project)
            return _update(folder, replace(record, root=moved.root, git_folder=moved.git_folder))
    return None


def _make_record(name: str, location: TreeLocation, project: str) -> WorkspaceRecord:
    root = location.workspace_root
    for path in map(str, location):
        if paths.printable(path) != path:
            raise Invalid(f"the path {paths.printable(path)} is not UTF-8", "rename the folder")
    return WorkspaceRecord(
        id=f"{_suggest_name(root)}-{hashlib.sha256(bytes(root)).hexdigest()[:8]}",
        name=name,
        root=str(root),
        git_folder=str(location.git_folder) if location.git_folder else None,
        project=project,
        workspace_type=detect_type(location.tree_root),
        adopted=True,
        created_at=now(),
        root_identity=identify_root(root),
    )


def _insert(folder: Path, record: WorkspaceRecord, listed: list[WorkspaceRecord]) -> WorkspaceRecord:
    for workspace_id in _list_numbered_names(record.id):
        path = folder / workspace_id / WORK_FILE_NAME
        if not path.exists():
            break
        # The id belongs to a workspace that moved, or to an unreadable one at this root. In the second case, fail,
        # since a new workspace would hide its data.
        try:
            _read_record(path, object())
        except CortexError as error:
            if error.reason == "other_mount":
                raise
            raise type(error)(error.message, f"restore or upgrade, or move {path.parent} away to start over") from None
        if all(other.id != workspace_id for other in listed):  # it has become readable since the listing
            raise Unavailable(f"the workspace database {path} was in use", "try again")
    create_file(folder / _SCRATCH_NAME / WORK_FILE_NAME)
    _update(folder, replace(record, id=_SCRATCH_NAME))
    FolderOrigin(folder / _SCRATCH_NAME).save(Path(record.root))
    shutil.rmtree(path.parent, ignore_errors=True)  # an index without a workspace database
    (folder / _SCRATCH_NAME).rename(path.parent)
    sync_folder(folder)
    return replace(record, id=workspace_id)


def _update(folder: Path, record: WorkspaceRecord) -> WorkspaceRecord:
    path = folder / record.id / WORK_FILE_NAME
    with closing(work_file.open_work_file(path)) as db, work_file.translate_errors(path):
        work_file.write_record(db, record)
    return record


def _suggest_name(root: Path) -> str:
    name = root.parent.name if root.name in {".git", ".bare"} else root.name.removesuffix(".git")
    return re.sub(r"[^\w.-]+", "-", name).strip(".-")[:_ADOPTED_NAME_CHARACTERS_MAX] or "workspace"


def _list_numbered_names(name: str) -> Iterator[str]:
    return chain([name], (f"{name}-{number}" for number in count(2)))


def rename_project(folder: Path, old: str, new: str) -> None:
    """Move the workspaces of the project `old` to `new`. The project determines which API keys can access them."""
    with change_registry(folder):
        for record in list_workspaces(folder, for_change=True).workspaces:
            if record.project == old:
                path = folder / record.id / work_file.WORK_FILE_NAME
                with closing(work_file.open_work_file(path)) as db, work_file.translate_errors(path):
                    work_file.write_record(db, replace(record, project=new))
