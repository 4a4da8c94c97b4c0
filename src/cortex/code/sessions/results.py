"""The results of jobs on sessions. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.result import Result
from cortex.code.answers.results import ChangedUnit
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.worktree.model import TreeConflict
from cortex.code.model import (
    CodeSession,
    ConflictResolution,
    MergeStrategy,
    SessionMergeRecord,
)

# Ordered by urgency. `calls`: our symbol calls theirs. `called_by`: their symbol uses ours.
CollisionRelation = Literal["same_unit", "calls", "called_by", "same_file"]


class SessionDetails(Result, frozen=True, kw_only=True):
    """A session with its merges. `notes` report side effects of the operation, and anything that it could not do.

    `ok` is false if an update was refused, or could not move the session's branch.
    """

    workspace: str
    session: CodeSession
    merges: list[SessionMergeRecord] = []
    auto_resolved: list[AutoResolution] = []
    notes: list[str] = []
    ok: bool = True


class SessionList(Result, frozen=True, kw_only=True):
    """Sessions, newest first. `total` includes those beyond the limit.

    `done` names the open sessions whose commits were all merged elsewhere.
    """

    workspace: str
    sessions: list[CodeSession]
    total: int
    done: list[str] = []


class SessionFile(Result, frozen=True, kw_only=True):
    """A changed file. `units` is set only in a status, and `patch` only in a diff or a preview with patches.

    `moved` says where the symbols went that left the file or were renamed, such as `renamed to bill`.
    """

    path: str
    change: Literal["added", "modified", "deleted", "renamed"]
    old_path: str | None = None
    units: list[ChangedUnit] = []
    moved: dict[str, str] = {}
    patch: str | None = None


class SessionCollision(Result, frozen=True, kw_only=True):
    """A change in another tree that may be incompatible with ours. Symbols are addresses, such as `pay.py:charge`."""

    tree: str
    agent: str | None
    relation: CollisionRelation
    our_unit: str
    their_unit: str
    message: str


class SessionChanges(Result, frozen=True, kw_only=True):
    """A session's changes. `session` is None in a worktree without one. `omitted` counts items beyond the limit."""

    workspace: str
    project: str
    session: CodeSession | None
    files: list[SessionFile]
    collisions: list[SessionCollision] = []
    omitted: int = 0
    notes: list[str] = []


class MergeCheck(Result, frozen=True, kw_only=True):
    """The result of a check command on the merged tree, with the end of its output."""

    command: str
    passed: bool
    output: str


class SessionCommit(Result, frozen=True, kw_only=True):
    """A commit that a merge created. `author` has the form `Name <address>`."""

    id: str
    author: str
    subject: str


class SessionMerge(Result, frozen=True, kw_only=True):
    """A merge or its preview. `ok` is true if nothing blocks it, and `merged` if the work was written.

    `files` are the changes that take the target from `target_revision` to `result_revision`. `conflicts` lists the open
    conflicts. `stale` lists decisions that no longer apply, because a side has since changed those lines.
    `auto_resolved` has the lines that Cortex merged where git would have stopped.

    `warnings` repeats the collisions and notes to read before merging. If `committed`, the work is on `branch` as
    `commits`. `commit_failure` has the output of a git hook or signing program that refused a commit.
    """

    warnings: list[str] = []
    workspace: str
    session: CodeSession
    ok: bool
    merged: bool = False
    strategy: MergeStrategy
    target: str
    target_revision: str
    result_revision: str = ""
    files: list[SessionFile]
    conflicts: list[TreeConflict] = []
    open_conflicts: int = 0
    resolved: list[TreeConflict] = []
    auto_resolved: list[AutoResolution] = []
    stale: list[ConflictResolution] = []
    collisions: list[SessionCollision] = []
    check: MergeCheck | None = None
    omitted: int = 0
    notes: list[str] = []
    committed: bool = False
    branch: str | None = None
    commits: list[SessionCommit] = []
    commit_failure: str | None = None


class SessionResolved(SessionMerge, frozen=True, kw_only=True):
    """The merge preview after a conflict was resolved."""

    @property
    def exit_code(self) -> int:
        """Always 0, because the resolution succeeded even if other conflicts are open."""
        return 0


class SessionCleanup(Result, frozen=True, kw_only=True):
    """The folders that were removed, and the number of deleted sessions. `notes` explain why others remain.

    `refused` lists the sessions that matched the request, but that the caller's API key may not end.
    """

    removed: list[str]
    notes: list[str]
    deleted_sessions: int = 0
    refused: list[str] = []

    @property
    def exit_code(self) -> int:
        return int(bool(self.refused))


class SessionStep(Result, frozen=True, kw_only=True, omit_defaults=True):
    """The result of the `cortex_session` tool. Exactly one field is set, depending on the action."""

    details: SessionDetails | None = None
    listing: SessionList | None = None
    changes: SessionChanges | None = None
    merge: SessionMerge | None = None
