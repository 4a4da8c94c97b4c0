"""Replacing committed files that are too large for the write journal. Git has both versions, so nothing is saved."""

import logging
import os
import shutil
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from cortex.base.system.files import move_file, sync_folder
from cortex.code.journal import targets
from cortex.git import paths
from cortex.git.blobs import stamp_status

logger = logging.getLogger("cortex.code.flush")

_DRAFT_NAME = f"{paths.STAGING_PREFIX}large"


class LargeFile(Struct, frozen=True):
    """A file to replace with a copy of `source`, or to delete. `stamp` identifies the version that may be replaced."""

    path: str
    source: str | None
    stamp: int | None

    def install(self, root: Path) -> None:
        """Replace the file, unless it has changed. This is safe to repeat. Raises OSError."""
        draft = root / _DRAFT_NAME
        draft.unlink(missing_ok=True)
        try:
            if self.source and self.is_unchanged(root):
                shutil.copy(self.source, draft, follow_symlinks=False)
                sync_file(draft)
            if not self.is_unchanged(root):
                logger.warning("%s was already written or has been changed, and stays as it is", root / self.path)
            elif self.source:
                for folder in targets.list_missing_folders(root, self.path):
                    (root / folder).mkdir()
                move_file(draft, root / self.path)
                sync_folder((root / self.path).parent)
            elif self.stamp is not None:
                (root / self.path).unlink()
                with suppress(OSError):  # the folder is not empty
                    os.removedirs((root / self.path).parent)
        finally:
            draft.unlink(missing_ok=True)

    def is_unchanged(self, root: Path) -> bool:
        return read_stamp(root, self.path) == self.stamp


def read_stamp(root: Path, path: str) -> int | None:
    status = None if targets.list_missing_folders(root, path) else targets.read_status(root / path)
    return stamp_status(status) if status else None


def sync_file(path: Path) -> None:
    if not path.is_symlink():
        with suppress(PermissionError), path.open("r+b") as file:  # Git LFS makes lockable files read-only
            os.fsync(file.fileno())
