"""Records of where a workspace's or session's folder is stored.

Containers that share Cortex's folder may lack a path, or have another repository there. They must not mistake that for
a deleted or changed folder. A record is a small file that no backup contains, and a folder without one counts as ours.
"""

from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.channel import read_namespace
from cortex.base.system.files import replace_atomically
from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.mount_views import locate_source
from cortex.errors import Unavailable


class _Origin(Struct, frozen=True):
    root: str
    identity: str | None
    source: str
    # The mount namespace that made the record, and where the folder of the workspaces was stored.
    view: str
    code_source: str


class FolderOrigin:
    """The record for a workspace's root, or for the folder of one of its sessions."""

    def __init__(self, workspace_folder: Path, session_id: int | None = None) -> None:
        self._path = workspace_folder / ("origin.json" if session_id is None else f"origin-{session_id}.json")

    def is_elsewhere(self) -> bool:
        """Check whether the folder's path leads to another place here than where it was recorded."""
        saved = self._read()
        if saved is None or _is_same_folder(saved) or not self._is_from_other_view(saved):
            return False
        return locate_source(Path(saved.root)) != saved.source

    def is_from_other_view(self) -> bool:
        saved = self._read()
        return saved is not None and self._is_from_other_view(saved)

    def _is_from_other_view(self, saved: _Origin) -> bool:
        if saved.view == _identify_view():
            return False
        code_source = self._locate_code_folder()
        # If Cortex's folder is stored elsewhere too, and the path still exists, the whole disk was replaced.
        has_moved = code_source and saved.code_source and code_source != saved.code_source
        return not (has_moved and Path(saved.root).is_dir())

    def _locate_code_folder(self) -> str:
        return locate_source(self._path.parents[1].resolve())

    def require_here(self, subject: str) -> None:
        if self.is_elsewhere():
            raise Unavailable(
                f"the folder of {subject} is in another container, or on a disk that is not mounted there any more",
                f"run the command where that folder is, or delete {self._path} to use its history here",
            )

    def save(self, root: Path) -> None:
        saved = self._read()
        if saved and saved.root == str(root) and _is_same_folder(saved):
            return
        with suppress(OSError, UnicodeError):  # a full disk must not fail a query, and the next one tries again
            origin = _Origin(
                str(root), identify_root(root), locate_source(root), _identify_view(), self._locate_code_folder()
            )
            if origin != saved and root.is_dir():
                replace_atomically(self._path, msgspec.json.encode(origin))

    def delete(self) -> None:
        self._path.unlink(missing_ok=True)

    def _read(self) -> _Origin | None:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=_Origin)
        except OSError, msgspec.DecodeError:
            return None


def refuse_hidden(root: str, source: str) -> None:
    """Raise OSError if a folder that was stored at `source` is missing only because this container lacks its mount."""
    if source and not Path(root).is_dir() and locate_source(Path(root)) != source:
        raise OSError(f"{root} is in another container, or on a disk that is not mounted")


def identify_root(root: Path) -> str | None:
    identity = identify_folder(root)
    return f"{identity.inode}:{identity.created_ns}" if identity and identity.created_ns else None


def _identify_view() -> str:
    # A new container may get the id of an ended namespace, but has a new root folder.
    return f"{read_namespace('mnt')} {identify_root(Path('/'))}"


def _is_same_folder(origin: _Origin) -> bool:
    return origin.identity is not None and origin.identity == identify_root(Path(origin.root))
