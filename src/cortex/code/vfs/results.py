"""The answers about files and their versions. Clients import this module, so it imports nothing heavy."""

from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.code.trees.model import TreeInfo
from cortex.code.versions.model import FileVersion, StoredTree

ContentEncoding: TypeAlias = Literal["utf-8", "base64"]


class TreeFileVersion(FileVersion, frozen=True, kw_only=True):
    """A version with the folder or name of its tree."""

    tree: str


class FileContent(Struct, frozen=True, kw_only=True):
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
    """The version that a write made."""

    tree: TreeInfo
    language: str | None


class ChangedFiles(Struct, frozen=True, kw_only=True):
    """The versions that a move, copy or deletion made."""

    tree: TreeInfo
    files: list[FileVersion]


class FolderItem(Struct, frozen=True):
    """A file, link or folder. A folder has only its path and the number of files below it."""

    path: str
    kind: Literal["file", "link", "folder"]
    version: int | None = None
    size: int | None = None
    language: str | None = None
    files: int | None = None


class FolderItems(Struct, frozen=True, kw_only=True):
    """A page of the `total` items of a folder."""

    tree: TreeInfo
    items: list[FolderItem]
    total: int


class FileHistory(Struct, frozen=True, kw_only=True):
    """Versions, the newest first, and the folders of the worktrees that were removed last."""

    tree: TreeInfo
    versions: list[TreeFileVersion]
    more: bool
    removed_worktrees: list[str]


class FileDifference(Struct, frozen=True):
    """How one file changed, as a unified diff."""

    path: str
    change: Literal["added", "changed", "deleted"]
    old_version: int
    new_version: int
    diff: str


class FileDifferences(Struct, frozen=True, kw_only=True):
    """The first of the `total` files that differ."""

    tree: TreeInfo
    files: list[FileDifference]
    total: int


class RestoredFile(Struct, frozen=True):
    """A file that was given the content of `from_version`, or deleted. Restoring `replaced_version` undoes that."""

    path: str
    deleted: bool
    from_version: int
    replaced_version: int | None


class RestoredFiles(Struct, frozen=True, kw_only=True):
    """`skipped` gives the reason for each file that stays as it is. A dry run also has the history to choose from.

    `ok` is false if a file was skipped, no lost work was found, or newer work may have been lost unseen.
    """

    tree: TreeInfo
    files: list[RestoredFile]
    skipped: dict[str, str]
    dry_run: bool
    folder: str | None = None
    history: FileHistory | None = None
    ok: bool = True
    notes: list[str] = []


class CopiedTree(Struct, frozen=True, kw_only=True):
    """A new snapshot, fork or source. `left_out` are secrets files and files over 16 MB."""

    name: str
    tree: TreeInfo
    left_out: list[str]


class DroppedTree(Struct, frozen=True):
    """A stored tree that was deleted."""

    name: str


class ForgottenVersions(Struct, frozen=True, kw_only=True):
    """How many contents were erased, of which paths. `remaining` names files on disk that may still hold them."""

    contents: int
    paths: list[str]
    remaining: list[str]
    dry_run: bool


class VersionsStatus(Struct, frozen=True, kw_only=True):
    """What a workspace keeps. `delay_seconds` is None while nothing watches; lists have at most 200 items."""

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
