"""The results of flushes. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.result import Result
from cortex.code.commands.model import CommandRun
from cortex.code.merge.results import AutoResolution

FileAction = Literal["added", "changed", "deleted"]


class FlushedFile(Result, frozen=True):
    """A file that a flush adds, changes or deletes in its target."""

    path: str
    change: FileAction


class FlushConflict(Result, frozen=True):
    """A path that cannot be written without losing something in the target."""

    path: str
    reason: str


class FlushReport(Result, frozen=True, kw_only=True):
    """The plan of a flush to a `folder` or a `branch`, and whether it was carried out.

    `plan` is a digest of the changes. `blocked` is any reason other than conflicts that prevents the flush, such as a
    lock. `secrets` lists changed, untracked secrets files, which are skipped. `uncommitted` lists the files in the
    commit that include work that was uncommitted when the tree was created. `left_out` lists the other files
    that were uncommitted then. A flush to a branch does not commit them.
    """

    tree: str
    folder: str | None
    branch: str | None
    plan: str
    files: list[FlushedFile]
    conflicts: list[FlushConflict]
    authors: list[str]
    secrets: list[str] = []
    # Submodules that the session moved to another commit. Such a change is not flushed.
    submodules: list[str] = []
    # Files that the session removed from git but not from disk. Such a removal is not flushed.
    untracked: list[str] = []
    uncommitted: list[str] = []
    left_out: list[str] = []
    blocked: str | None = None
    checks: list[CommandRun] = []
    flushed: bool = False
    commit: str | None = None
    # The snapshot of replaced files that had no other copy. Only for a target folder that is not a worktree.
    snapshot: str | None = None
    # The lines of these files that an earlier resolution merged where git would have stopped.
    auto_resolved: list[AutoResolution] = []

    @property
    def ok(self) -> bool:
        return not (self.conflicts or self.blocked) and all(check.ok for check in self.checks)

    @property
    def exit_code(self) -> int:
        return int(not self.ok or bool(self.secrets or self.submodules or self.untracked))


class ResolvedFlush(Result, frozen=True):
    """The paths that were resolved, and the conflicts that are left."""

    resolved: list[str]
    conflicts: list[FlushConflict]
    # The lines that Cortex merged where git would have stopped.
    auto_resolved: list[AutoResolution] = []
