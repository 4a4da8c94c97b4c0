"""Requests for flushes and workspace commands."""

from typing import Annotated, ClassVar, Literal

from msgspec import Meta, Struct

from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommands
from cortex.code.flush.model import FlushReport, ResolvedFlush
from cortex.code.jobs import TreeField, TreeJob, WorkspaceJob
from cortex.code.locks.jobs import LockToken

TIMEOUT_SECONDS_MAX = 2 * 3600

_Text = Annotated[
    str, Meta(min_length=1, max_length=32_768, pattern=r"\A[^\x00]*\Z", extra={"form": "text without NUL"})
]
_CommandName = Annotated[
    str,
    Meta(
        max_length=64,
        pattern=r"\A\w[\w.-]*\Z",
        description="Name of the command, such as build, test or check.",
        extra={"form": "letters, digits and . - _"},
    ),
]


class FlushJob[R: Struct](TreeJob[R], frozen=True, kw_only=True):
    """A job about a tree and the target that it is flushed to."""

    tree: Annotated[TreeField, Meta(description="The virtual tree or session.")] | None = None
    to: Annotated[TreeField, Meta(description="Target worktree or folder (default: the tree's origin).")] | None = None
    branch: Annotated[TreeField, Meta(description="Commit to this branch instead; it may be new.")] | None = None
    lock_tokens: Annotated[
        list[LockToken], Meta(max_length=100, description="Tokens of your locks on the target.")
    ] = []


class PreviewFlush(FlushJob[FlushReport], frozen=True, kw_only=True):
    """Show the changes and conflicts of a flush without writing."""


class RunFlush(FlushJob[FlushReport], frozen=True, kw_only=True):
    """Write a virtual tree or session to a folder or branch, all or nothing.

    The flush is refused if the target has changed the same files.
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("message", "branch")

    message: Annotated[_Text, Meta(description="Commit message, when flushing to a branch.")] | None = None
    checks: Annotated[
        tuple[_CommandName, ...], Meta(max_length=10, description="Commands that must pass on the result first.")
    ] = ()
    expected_plan: (
        Annotated[_Text, Meta(description="Fail unless the plan still has this digest from a preview.")] | None
    ) = None
    dry_run: Annotated[bool, Meta(description="Show the plan and run the checks, but write nothing.")] = False


class ResolveFlush(FlushJob[ResolvedFlush], frozen=True, kw_only=True):
    """Resolve the conflicts of a flush in the tree. The target changes only with the next flush."""

    writes: ClassVar[bool] = True

    path: Annotated[_Text, Meta(description="File or folder, relative to the root (default: all conflicts).")] = "."
    use: Annotated[
        Literal["merge", "tree", "target"], Meta(description="Merge both versions, or keep the tree's or the target's.")
    ] = "merge"


class SetCommand(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """Set a shell command of the workspace, such as its build or tests. It runs only on request."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name", "command")

    name: _CommandName
    command: Annotated[_Text, Meta(description="Shell command to run in the root of a tree.")]
    timeout_seconds: Annotated[int, Meta(ge=1, le=TIMEOUT_SECONDS_MAX, description="Time limit in seconds.")] = 600
    allow_remote: Annotated[
        bool, Meta(description="Let API keys with write scope run it, which lets them run any code.")
    ] = False
    search_path: Annotated[_Text, Meta(description="PATH for the command (default: the current PATH).")] | None = None
    allow_secret: Annotated[bool, Meta(description="Store it even if it seems to contain a secret.")] = False


class UnsetCommand(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """Remove a command of the workspace."""

    writes: ClassVar[bool] = True

    name: _CommandName


class ListCommands(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """List the commands of the workspace."""


class RunCommand(TreeJob[CommandRun], frozen=True, kw_only=True):
    """Run a workspace command, such as the tests, and store the result.

    A virtual tree or a revision is first copied to a temporary folder.
    """

    writes: ClassVar[bool] = True

    name: _CommandName


class ListCommandRuns(WorkspaceJob[CommandRuns], frozen=True, kw_only=True):
    """Show the stored results of commands, newest first."""

    name: _CommandName | None = None
    id: Annotated[int, Meta(ge=1, le=2**53, description="Only the run with this number.")] | None = None
    limit: Annotated[int, Meta(ge=1, le=100, description="Maximum number of runs to show.")] = 5
