"""The results of jobs on sessions. Clients import this module, so it imports nothing heavy."""

from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.code.answers.results import ChangedUnit
from cortex.code.merge.worktree.model import TreeConflict
from cortex.code.model import (
    CodeSession,
    ConflictResolution,
    MergeStrategy,
    SessionMergeRecord,
)

# In the order of their urgency. `calls`: our unit calls theirs. `called_by`: theirs uses ours.
CollisionRelation: TypeAlias = Literal["same_unit", "calls", "called_by", "same_file"]


class SessionDetails(Struct, frozen=True, kw_only=True):
    """A session with its merges. `notes` say what the operation did beside the obvious, or could not do."""

    workspace: str
    session: CodeSession
    merges: list[SessionMergeRecord] = []
    notes: list[str] = []


class SessionList(Struct, frozen=True, kw_only=True):
    """Sessions, the newest first. `total` includes those beyond the limit."""

    workspace: str
    sessions: list[CodeSession]
    total: int


class SessionFile(Struct, frozen=True, kw_only=True):
    """A changed file. Only a status has `units`, and only a diff or a preview that was asked for it has `patch`."""

    path: str
    change: Literal["added", "modified", "deleted", "renamed"]
    old_path: str | None = None
    units: list[ChangedUnit] = []
    patch: str | None = None


class SessionCollision(Struct, frozen=True, kw_only=True):
    """A change in another tree that may not fit one of ours. Units are addresses, such as `pay.py:charge`."""

    tree: str
    agent: str | None
    relation: CollisionRelation
    our_unit: str
    their_unit: str
    message: str


class SessionChanges(Struct, frozen=True, kw_only=True):
    """What a session changed. `session` is None in a worktree that is none. `omitted` counts items beyond the limit."""

    workspace: str
    project: str
    session: CodeSession | None
    files: list[SessionFile]
    collisions: list[SessionCollision] = []
    omitted: int = 0
    notes: list[str] = []


class MergeCheck(Struct, frozen=True, kw_only=True):
    """How a command of the project ended on the merged tree, with the end of its output."""

    command: str
    passed: bool
    output: str


class SessionMerge(Struct, frozen=True, kw_only=True):
    """A merge or its preview. `ok` says that nothing stands in its way, `merged` that the target was changed.

    `files` are the changes to the target, which lead from `target_revision` to `result_revision`. `conflicts` are the
    open ones. `stale` are decisions that no longer apply, because a side has changed those lines since.
    """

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
    stale: list[ConflictResolution] = []
    collisions: list[SessionCollision] = []
    check: MergeCheck | None = None
    omitted: int = 0
    notes: list[str] = []


class SessionResolved(SessionMerge, frozen=True, kw_only=True):
    """The preview after a decision."""

    @property
    def exit_code(self) -> int:
        """The command succeeded, even if other conflicts are open."""
        return 0


class SessionCleanup(Struct, frozen=True, kw_only=True):
    """The folders that were removed, and how many sessions were deleted. `notes` say why others stay.

    `refused` are the sessions that the request covered, but that the caller's API key may not end.
    """

    removed: list[str]
    notes: list[str]
    deleted_sessions: int = 0
    refused: list[str] = []

    @property
    def exit_code(self) -> int:
        """The command fails if it had to skip sessions."""
        return int(bool(self.refused))


class SessionStep(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The answer of the tool `cortex_session`. The action decides which one of the fields is set."""

    details: SessionDetails | None = None
    listing: SessionList | None = None
    changes: SessionChanges | None = None
    merge: SessionMerge | None = None
