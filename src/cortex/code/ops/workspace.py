"""The operations behind `cortex code index`, `cortex code status` and `cortex workspace`."""

from collections.abc import Iterator

from cortex.base.plurals import format_count
from cortex.code.model import (
    IndexStatus,
    WorkspaceDeleted,
    WorkspaceDetails,
    WorkspaceList,
    WorkspaceVerification,
)
from cortex.code.ops.running import declare
from cortex.code.trees.model import quote_path
from cortex.code.workspaces import jobs
from cortex.ops.operation import Cli, Output, Terminal, Tool

_LISTED_FILES_MAX = 10


def _format_status(status: IndexStatus) -> Iterator[str]:
    """Format the size of a tree's index, how changes are detected, and the files that were skipped."""
    tree = status.tree
    yield _format_row("workspace", f"{tree.workspace}, {format_count(status.worktrees, 'worktree')}")
    yield _format_row("tree", tree.describe())
    contents = f"{format_count(status.lines, 'line')}, {format_count(status.units, 'symbol')}"
    yield _format_row("indexed", f"{status.source_files:,} of {format_count(tree.files, 'file')}: {contents}")
    yield _format_row("parsed now", f"{format_count(status.parsed, 'file')} in {status.seconds:.1f} s")
    if tree.pending:
        yield _format_row("pending", f"{format_count(tree.pending, 'file')}; `cortex code index` waits for them")
    if status.languages:
        yield _format_row(
            "languages", ", ".join(f"{language} {files:,}" for language, files in status.languages.items())
        )
    yield _format_row(
        "index",
        f"{_format_megabytes(status.index_bytes)}, open in {'the worker' if status.in_worker else 'this'} process",
    )
    if tree.root:
        yield _format_row(
            "changes", f"scanned at each query: {status.scan_reason}" if status.scan_reason else "watched"
        )
    for file in status.skipped[:_LISTED_FILES_MAX]:
        yield _format_row(
            file.reason.replace("_", " "), quote_path(file.path) + (f": {file.detail}" if file.detail else "")
        )
    yield from _format_omitted_count(status.skipped_count)
    for path, line in list(status.syntax_errors.items())[:_LISTED_FILES_MAX]:
        yield _format_row("syntax error", f"{quote_path(path)}:{line}")
    yield from _format_omitted_count(status.syntax_error_count)


def _format_workspace(workspace: WorkspaceDetails) -> Iterator[str]:
    yield _format_row("workspace", f"{workspace.name} ({workspace.workspace_type}), revision {workspace.revision}")
    yield _format_row("project", workspace.project)
    yield _format_row("root", quote_path(workspace.root))
    yield _format_row(
        "on disk", f"index {_format_megabytes(workspace.index_bytes)}, work {_format_megabytes(workspace.work_bytes)}"
    )
    for worktree in workspace.worktrees:
        if worktree.branch or worktree.root != workspace.root:
            yield _format_row(
                "worktree", quote_path(worktree.root) + (f" ({worktree.branch})" if worktree.branch else "")
            )


def _format_workspaces(listed: WorkspaceList) -> Iterator[str]:
    width = max((len(workspace.name) for workspace in listed.workspaces), default=0)
    for workspace in listed.workspaces:
        yield f"{workspace.name:<{width}}  {workspace.workspace_type:<10}  {quote_path(workspace.root)}"
    if not listed.workspaces:
        yield "No workspaces. Run `cortex code index` in a repository to create one."


def _format_deleted(deleted: WorkspaceDeleted) -> Iterator[str]:
    yield f"Deleted the workspace {deleted.name}. The files in {quote_path(deleted.root)} are untouched."


def _format_verification(verified: WorkspaceVerification) -> Iterator[str]:
    yield from (_format_row("damaged", problem) for problem in verified.problems)
    yield from (_format_row("rebuilt", repair) for repair in verified.repairs)
    if verified.ok:
        checked = f"{format_count(verified.files, 'file')} and {format_count(verified.kept_contents, 'stored version')}"
        yield f"{verified.workspace} is intact: {checked} checked."
    else:
        yield f"The workspace database of {verified.workspace} is damaged. Restore a backup with `cortex restore FROM`."


def _format_row(label: str, text: str) -> str:
    return f"{label:<13} {text}"


def _format_omitted_count(count: int) -> Iterator[str]:
    if count > _LISTED_FILES_MAX:
        yield _format_row("", f"and {count - _LISTED_FILES_MAX:,} more (see --json)")


def _format_megabytes(size: int) -> str:
    return f"{size / 1e6:,.1f} MB"


OPERATIONS = (
    declare(
        "code.index",
        jobs.IndexCode,
        cli=(Cli("code index [TREE]", also=("tree",)),),
        http="POST /v1/code/index",
        mcp=Tool("all", "Index code", idempotent=True),
        output=Output(_format_status),
    ),
    declare(
        "code.status",
        jobs.ShowIndexStatus,
        cli=(Cli("code status [TREE]", also=("tree",)),),
        http="GET /v1/code/status",
        mcp=Tool("all", "Status of the code index"),
        output=Output(_format_status),
    ),
    declare(
        "workspace.create",
        jobs.CreateWorkspace,
        cli=(Cli("workspace create NAME [ROOT_PATH]", rename={"workspace_type": "type"}, also=("root_path",)),),
        http="POST /v1/workspaces",
        mcp=Tool("all", "Create a workspace", idempotent=True, default_workspace="set"),
        output=Output(_format_workspace),
        example={"name": "shop", "root_path": "/srv/shop", "workspace_type": "python"},
        scope="admin",
    ),
    declare(
        "workspace.list",
        jobs.ListWorkspaces,
        cli="workspace list",
        http="GET /v1/workspaces",
        mcp=Tool("all", "List workspaces"),
        output=Output(_format_workspaces, notes=lambda listed: listed.unreadable),
    ),
    declare(
        "workspace.show",
        jobs.ShowWorkspace,
        cli=(Cli("workspace show [WORKSPACE]", also=("workspace",)),),
        http="GET /v1/workspaces/{workspace}",
        mcp=Tool("all", "Show a workspace"),
        output=Output(_format_workspace),
    ),
    declare(
        "workspace.delete",
        jobs.DeleteWorkspace,
        cli="workspace delete WORKSPACE",
        http="DELETE /v1/workspaces/{workspace}",
        mcp=Tool("all", "Delete a workspace", destructive=True, default_workspace="clear"),
        output=Output(_format_deleted),
        scope="admin",
    ),
    declare(
        "workspace.verify",
        jobs.VerifyWorkspace,
        cli=(Cli("workspace verify [WORKSPACE]", also=("workspace",)),),
        http="GET /v1/workspaces/{workspace}/verify",
        mcp=Tool("all", "Verify a workspace"),
        output=Output(_format_verification),
        terminal=Terminal(verifies=True),
    ),
)
