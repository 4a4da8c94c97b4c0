"""Comparing the files that processes see. On Linux, a container or sandbox may have other files at the same paths."""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cortex.base.channel import read_mount_table, read_namespace

# Every sandbox mounts these again, and they hold no user's files.
_KERNEL_FOLDERS = ("/proc", "/dev", "/sys")
_ESCAPE = re.compile(r"\\([0-7]{3})")
_OVERLAY_LAYER = re.compile(r"upperdir=([^,]*)")


class _MountEntry(NamedTuple):
    """A line of /proc/self/mountinfo. The folder `source` of the file system on `device` appears at `point`."""

    id: str
    parent_id: str
    device: str
    source: Path
    point: Path
    is_read_only: bool
    file_system: str
    # The disk, share or folder that was mounted.
    name: str
    options: str


def sees_same_files(other_table: bytes, folder: str | None) -> bool:
    """Check whether a process with that mount table sees the same files as this one, in the repository of `folder`.

    Without a folder, all paths must agree, and this process must be able to write wherever the other can.
    """
    scope = Path(folder or "/")
    scope = next((above for above in (scope, *scope.parents) if os.path.lexists(above / ".git")), scope)
    ours = _list_mappings(read_mount_table(), scope)
    theirs = _list_mappings(other_table, scope)
    if not ours or ours.keys() != theirs.keys():
        return False
    return folder is not None or all(theirs[mapping] for mapping, is_read_only in ours.items() if is_read_only)


def find_mount_point(path: Path) -> Path | None:
    mount = _find_entry(path)
    return mount.point if mount else None


def locate_source(path: Path) -> str:
    """Return where a path is stored, whether or not it exists. Return "" on a system without /proc.

    This is the path inside its file system, which survives a reboot and is the same in every container.
    """
    mount = _find_entry(path)
    if mount is None:
        return ""
    source = mount.source / path.relative_to(mount.point)
    if layer := _OVERLAY_LAYER.search(mount.options):  # a container's own files
        return f"{layer[1]}:{source}"
    if mount.file_system == "tmpfs":
        return f"{mount.device}:{source}"
    # A shared folder gets a new device number each time that it is mounted, but keeps its name.
    return str(source) if source.name else f"{mount.name}:{source}"


def is_in_ended_sandbox() -> bool:
    """Check whether this process has a mount namespace in which only Cortex's background processes are left."""
    with suppress(OSError), Path("/proc/1/mountinfo").open("rb") as table:
        # Unlike its namespace, the first process's mounts are readable. No two namespaces share a mount id.
        if not read_mount_table().startswith(table.readline()):
            return not _has_other_programs(read_namespace("mnt"))
    return False


def _has_other_programs(namespace: str) -> bool:
    members = {entry.name for entry in Path("/proc").glob("[0-9]*") if read_namespace("mnt", entry.name) == namespace}
    for pid in members:
        with suppress(OSError, IndexError):  # the process has exited
            parent = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()[1].decode()
            if parent not in members and b"\0-m\0cortex." not in Path("/proc", pid, "cmdline").read_bytes():
                return True
    return False


def _list_mappings(table: bytes, scope: Path) -> dict[tuple[str, Path, Path], bool]:
    """List the mounts above and below `scope`, each with whether any part of it is read-only."""
    mappings: dict[tuple[str, Path, Path], bool] = {}
    for mount in _parse_table(table):
        point = mount.point
        is_relevant = scope.is_relative_to(point) or point.is_relative_to(scope)
        is_kernel = not scope.name and any(map(point.is_relative_to, _KERNEL_FOLDERS))
        # A sandbox protects single files by covering them with /dev/null.
        if is_relevant and not is_kernel and mount.source != Path("/null"):
            mapping = mount.device, *_drop_common_end(mount.source, point)
            mappings[mapping] = mount.is_read_only or mappings.get(mapping, False)
    return mappings


def _drop_common_end(source: Path, point: Path) -> tuple[Path, Path]:
    """Shorten both paths, so that a folder that is mounted onto itself equals the mount that contains it."""
    while source.name and source.name == point.name:
        source = source.parent
        point = point.parent
    return source, point


def _find_entry(path: Path) -> _MountEntry | None:
    """Find the mount that holds a path. A mount is covered by its children, and by siblings nearer to the root."""
    enclosing = [mount for mount in _parse_table(read_mount_table()) if path.is_relative_to(mount.point)]
    enclosing.sort(key=lambda mount: len(mount.point.parts))
    visible = None
    for mount in enclosing:
        if visible is None or mount.parent_id == visible.id:
            visible = mount
    return visible


def _parse_table(table: bytes) -> list[_MountEntry]:
    mounts = []
    for line in filter(None, os.fsdecode(table).split("\n")):
        fields = line.split(" ")
        source, point = (Path(_ESCAPE.sub(lambda code: chr(int(code[1], 8)), field)) for field in fields[3:5])
        mount_id, parent_id, device = fields[:3]
        is_read_only = fields[5].startswith("ro")
        mounts.append(_MountEntry(mount_id, parent_id, device, source, point, is_read_only, *fields[-3:]))
    return mounts
