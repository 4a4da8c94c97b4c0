"""Results for files and their versions. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.anchors import SessionChange
from cortex.base.result import Result
from cortex.code.trees.model import TreeInfo
from cortex.code.versions.model import FileVersion, StoredTree

ContentEncoding = Literal["utf-8", "base64"]


class TreeFileVersion(FileVersion, frozen=True, kw_only=True):
    """A version with the folder or name of its tree."""

    tree: str


class FileContent(Result, frozen=True, kw_only=True):
    """A file of `size` bytes, or the part from the byte `offset` to `next_offset`. Binary content is in base64."""

    tree: TreeInfo
    path: str
    version: int
    language: str | None
    size: int
    content: str
    encoding: ContentEncoding
    offset: int = 0
    next_offset: int | None = None


class WrittenFile(FileVersion, frozen=True, kw_only=True):
    """The version that a write created."""

    tree: TreeInfo
    language: str | None


class ChangedFiles(Result, frozen=True, kw_only=True):
    """The versions that a move, copy or deletion created."""

    tree: TreeInfo
    files: list[FileVersion]


class FolderItem(Result, frozen=True):
    """A file, link or folder. A folder has only its path and the number of files below it."""

    path: str
    kind: Literal["file", "link", "folder"]
    version: int | None = None
    size: int | None = None
    language: str | None = None
    files: int | None = None


class FolderItems(Result, frozen=True, kw_only=True):
    """A page of the `total` items of a folder."""

    tree: TreeInfo
    items: list[FolderItem]
    total: int


class FileHistory(Result, frozen=True, kw_only=True):
    """Versions, newest first, and the folders of the most recently removed worktrees.

    `changes` are the last sessions of `project` that changed `path`, which is empty for the whole tree.
    """

    tree: TreeInfo
    versions: list[TreeFileVersion]
    more: bool
    removed_worktrees: list[str]
    path: str = ""
    project: str | None = None
    changes: list[SessionChange] = []
    notes: list[str] = []


class FileDifference(Result, frozen=True):
    """The change to one file, as a unified diff."""

    path: str
    change: Literal["added", "changed", "deleted"]
    old_version: int
    new_version: int
    diff: str


class FileDifferences(Result, frozen=True, kw_only=True):
    """The first of the `total` files that differ."""

    tree: TreeInfo
    files: list[FileDifference]
    total: int


class RestoredFile(Result, frozen=True):
    """A file that was restored to `from_version`, or deleted. Restoring `replaced_version` undoes that."""

    path: str
    deleted: bool
    from_version: int
    replaced_version: int | None


class RestoredFiles(Result, frozen=True, kw_only=True):
    """The result of a restore. `skipped` maps unrestored files to reasons. A dry run includes the `history`.

    `ok` is false if a file was skipped, no lost work was found, or newer work may have been lost unrecorded.
    """

    tree: TreeInfo
    files: list[RestoredFile]
    skipped: dict[str, str]
    dry_run: bool
    folder: str | None = None
    history: FileHistory | None = None
    ok: bool = True
    notes: list[str] = []


class CopiedTree(Result, frozen=True, kw_only=True):
    """A new snapshot, fork or source. `left_out` lists the skipped secrets files and files over 16 MiB."""

    name: str
    tree: TreeInfo
    left_out: list[str]


class DroppedTree(Result, frozen=True):
    """A stored tree that was deleted."""

    name: str


class ForgottenVersions(Result, frozen=True, kw_only=True):
    """The number of erased contents and their paths. `remaining` lists files on disk that may still contain them."""

    contents: int
    paths: list[str]
    remaining: list[str]
    dry_run: bool


class VersionsStatus(Result, frozen=True, kw_only=True):
    """Version statistics of a workspace. `delay_seconds` is None without a watcher; lists have at most 200 items."""

    workspace: str
    versions: int
    used_bytes: int
    budget_bytes: int
    pruned_contents: int
    pruned_at: str | None
    watched_worktrees: int
    delay_seconds: float | None
    always_watched: bool
    failures: list[str]
    left_out: dict[str, str]
    trees: list[StoredTree]
    removed_worktrees: list[str]
