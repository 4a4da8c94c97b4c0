"""The values that describe versions. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.result import Result
from cortex.git.model import REGULAR, FileEntry

StoredKind = Literal["disk", "virtual", "snapshot", "source"]
Omission = Literal["secret", "too_large", "budget", "forgotten"]

OMISSION_TEXTS: dict[Omission | None, str] = {
    "secret": "secrets files are left out",
    "too_large": "it is larger than 16 MiB",
    "budget": "it exceeded the code.versions_mb budget",
    "forgotten": "it was forgotten",
    None: "neither Cortex nor git has its content any more",
}


class StoredTree(Result, frozen=True):
    """A row of the `tree` table in the workspace database. `base` is the revision that the tree began with."""

    id: int
    name: str
    kind: StoredKind
    base: str
    revision: str
    branch: str | None
    commit: str | None
    origin: str | None
    origin_revision: str | None
    author: str | None
    created_at: str
    complete_since: str

    @property
    def is_named(self) -> bool:
        """True if a user named the tree. Cortex's internal snapshots have a slash in their name."""
        return self.kind != "disk" and "/" not in self.name


class FileVersion(Result, frozen=True):
    """One state of a path in one tree. `blob` is None for a deletion; `omitted` says why the content is not stored.

    `cause` is `base` (the tree began with it), `found` (present at the first scan), `seen` (detected by the watcher or
    a query), `hook`, `shell` (detected around the author's shell command), or the Cortex operation that wrote it.
    """

    path: str
    version: int
    blob: str | None = None
    mode: int | None = None
    permissions: int | None = None
    size: int | None = None
    at: str = ""
    author: str | None = None
    cause: str = "base"
    omitted: Omission | None = None

    @property
    def entry(self) -> FileEntry | None:
        return FileEntry(self.blob, self.mode or REGULAR) if self.blob else None
