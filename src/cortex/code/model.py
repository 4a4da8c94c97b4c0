"""The values that describe workspaces. Clients import this module, so it imports nothing heavy."""

from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.code.trees.model import SkippedPath, TreeInfo

WorkspaceType: TypeAlias = Literal["python", "rust_cargo", "typescript", "go_modules", "mixed"]


class WorkspaceRecord(Struct, frozen=True, kw_only=True):
    """A registered repository or folder. `id` names its folder in Cortex's home; `revision` counts seen changes."""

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


class Worktree(Struct, frozen=True):
    """A folder on disk that belongs to a workspace."""

    id: str
    name: str
    root: str
    branch: str | None = None


class WorkspaceList(Struct, frozen=True):
    """The workspaces that the caller may see, and the errors of work files that cannot be read."""

    workspaces: list[WorkspaceRecord]
    unreadable: list[str] = []


class WorkspaceDetails(WorkspaceRecord, frozen=True, kw_only=True):
    """A workspace with its worktrees and the sizes of its two files."""

    worktrees: list[Worktree]
    index_bytes: int
    work_bytes: int


class WorkspaceDeleted(Struct, frozen=True):
    """A workspace that Cortex no longer knows. Its folder is untouched."""

    name: str
    root: str


class WorkspaceVerification(Struct, frozen=True, kw_only=True):
    """`problems` are in the work file and need a backup. `repairs` were in the index, which has been rebuilt."""

    workspace: str
    ok: bool
    files: int
    kept_contents: int
    problems: list[str]
    repairs: list[str]


class IndexStatus(Struct, frozen=True, kw_only=True):
    """What the index holds of one tree. `skipped` and `syntax_errors` (path to first line) list at most 200 each.

    `parsed` counts the files that this request parsed. `scan_reason` says why each question scans the folder; it is
    None while a change feed watches it.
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
