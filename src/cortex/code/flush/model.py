"""The results of flushes. Clients import this module, so it imports nothing heavy."""

from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.code.commands.model import CommandRun

FileAction: TypeAlias = Literal["added", "changed", "deleted"]


class FlushedFile(Struct, frozen=True):
    """What a flush does to a file of its target."""

    path: str
    change: FileAction


class FlushConflict(Struct, frozen=True):
    """A path that cannot be written without losing something in the target."""

    path: str
    reason: str


class FlushReport(Struct, frozen=True, kw_only=True):
    """The plan of a flush to a `folder` or a `branch`, and whether it was carried out.

    `plan` is a digest of the changes. `blocked` says what refuses the flush apart from conflicts, such as a lock.
    `secrets` are changed secrets files that git does not track, which are left out. `uncommitted` are the files of
    a commit that hold work which was uncommitted when the tree was made.
    """

    tree: str
    folder: str | None
    branch: str | None
    plan: str
    files: list[FlushedFile]
    conflicts: list[FlushConflict]
    authors: list[str]
    secrets: list[str] = []
    # Those that the session set to another commit, which is not flushed.
    submodules: list[str] = []
    # Files that the session removed from git but not from disk, which is not flushed.
    untracked: list[str] = []
    uncommitted: list[str] = []
    blocked: str | None = None
    checks: list[CommandRun] = []
    flushed: bool = False
    commit: str | None = None
    # Holds the files that were replaced in a folder that is no worktree, if nothing else has their content.
    snapshot: str | None = None

    @property
    def ok(self) -> bool:
        return not (self.conflicts or self.blocked) and all(check.ok for check in self.checks)

    @property
    def exit_code(self) -> int:
        """The command also fails if it leaves a change out."""
        return int(not self.ok or bool(self.secrets or self.submodules or self.untracked))


class ResolvedFlush(Struct, frozen=True):
    """The paths that were resolved, and the conflicts that are left."""

    resolved: list[str]
    conflicts: list[FlushConflict]
