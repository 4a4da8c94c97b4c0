"""The values that describe workspaces and sessions. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.result import Result
from cortex.code.trees.model import SkippedPath, TreeInfo, Worktree

WorkspaceType = Literal["python", "rust_cargo", "typescript", "go_modules", "mixed"]
MergeStrategy = Literal["auto", "ours", "theirs", "manual", "force"]
ResolutionChoice = Literal["ours", "theirs", "base", "proposal", "text", "accept"]
SessionKind = Literal["virtual", "folder", "adopted"]
SessionState = Literal["active", "merging", "merged", "abandoned", "expired"]
Isolation = Literal["snapshot", "read_committed", "serializable"]


class WorkspaceRecord(Result, frozen=True, kw_only=True):
    """A registered repository or folder. `id` names its folder in Cortex's home; `revision` counts detected changes."""

    id: str
    name: str
    root: str
    git_folder: str | None
    project: str
    workspace_type: WorkspaceType
    adopted: bool
    created_at: str
    root_identity: str | None
    revision: int = 0


class WorkspaceList(Result, frozen=True):
    """The workspaces that the caller may access, and the errors for workspace databases that cannot be read."""

    workspaces: list[WorkspaceRecord]
    unreadable: list[str] = []


class WorkspaceDetails(WorkspaceRecord, frozen=True, kw_only=True):
    """A workspace with its worktrees and the sizes of its index and its workspace database."""

    worktrees: list[Worktree]
    index_bytes: int
    work_bytes: int


class WorkspaceDeleted(Result, frozen=True):
    """A workspace that was removed from Cortex. Its source folder is untouched."""

    name: str
    root: str


class WorkspaceVerification(Result, frozen=True, kw_only=True):
    """The result of verifying a workspace.

    `problems` are faults in the workspace database. It must then be restored from a backup. `repairs` are faults in the
    index, which has already been rebuilt.
    """

    workspace: str
    ok: bool
    files: int
    kept_contents: int
    problems: list[str]
    repairs: list[str]


class IndexStatus(Result, frozen=True, kw_only=True):
    """Index statistics for one tree. `skipped` and `syntax_errors` (path to first line) list at most 200 each.

    `parsed` counts the files that this request parsed. `scan_reason` says why each query must scan the folder, and is
    None while a change feed watches the folder.
    """

    tree: TreeInfo
    source_files: int
    lines: int
    units: int
    languages: dict[str, int]
    parsed: int
    seconds: float
    skipped: list[SkippedPath]
    skipped_count: int
    syntax_errors: dict[str, int]
    syntax_error_count: int
    worktrees: int
    index_bytes: int
    in_worker: bool
    scan_reason: str | None


class ConflictResolution(Result, frozen=True):
    """A decision on the conflict with the id `conflict`."""

    conflict: str
    path: str
    choice: ResolutionChoice
    author: str
    text: str | None = None


class CodeSession(Result, frozen=True, kw_only=True):
    """A session. `target` is the tree that it merges into: a folder, a virtual tree, or "." for the main checkout."""

    id: int
    name: str
    agent: str
    purpose: str
    kind: SessionKind
    state: SessionState
    isolation: Isolation
    write: list[str]
    read: list[str]
    target: str
    target_branch: str | None
    folder: str | None = None
    branch: str | None = None
    ttl_seconds: int
    started_at: str
    expires_at: str
    ended_at: str | None = None


class SessionMergeRecord(Result, frozen=True, kw_only=True):
    """A completed merge. `overwritten` lists the files in which `force` replaced changes of the target.

    A merge with commits put `branch` at `commit`. `merged_commit` is the session's last commit, if none was held back.
    `tracks_dropped_work` says whether the merge kept track of the user's work that the session dropped.
    """

    at: str
    author: str
    strategy: MergeStrategy
    target: str
    revision_before: str
    revision_after: str
    files: int
    checked_by: str | None = None
    decisions: list[ConflictResolution] = []
    overwritten: list[str] = []
    commit: str | None = None
    branch: str | None = None
    merged_commit: str | None = None
    tracks_dropped_work: bool = False
