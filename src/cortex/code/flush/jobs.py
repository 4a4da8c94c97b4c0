"""The requests about flushes and commands."""

from typing import Annotated, ClassVar, Literal

from msgspec import Meta

from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommands
from cortex.code.flush.model import FlushReport, ResolvedFlush
from cortex.code.jobs import R, TreeField, TreeJob, WorkspaceJob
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


class FlushJob(TreeJob[R], frozen=True, kw_only=True):
    """A job about a tree and the target that it is flushed to."""

    tree: Annotated[TreeField, Meta(description="The virtual tree or session.")] | None = None
    to: Annotated[TreeField, Meta(description="A worktree or folder; the tree's origin unless given.")] | None = None
    branch: Annotated[TreeField, Meta(description="Commit to this branch instead; it may be new.")] | None = None
    lock_tokens: Annotated[list[LockToken], Meta(max_length=100, description="Tokens of your locks there.")] = []


class PreviewFlush(FlushJob[FlushReport], frozen=True, kw_only=True):
    """Show what flushing a virtual tree or session would write, and what conflicts."""


class RunFlush(FlushJob[FlushReport], frozen=True, kw_only=True):
    """Write a virtual tree or session to a folder or branch, all or nothing.

    It is refused where the target has changed the same files.
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("message", "branch")

    message: Annotated[_Text, Meta(description="Message of the commit on a branch.")] | None = None
    checks: Annotated[
        tuple[_CommandName, ...], Meta(max_length=10, description="Commands that must pass on the result first.")
    ] = ()
    expected_plan: Annotated[_Text, Meta(description="Refuse unless the plan is still this previewed one.")] | None = (
        None
    )
    dry_run: Annotated[bool, Meta(description="Show the plan and run the checks, but write nothing.")] = False


class ResolveFlush(FlushJob[ResolvedFlush], frozen=True, kw_only=True):
    """Resolve the conflicts of a flush in the tree. The target changes only with the next flush."""

    writes: ClassVar[bool] = True

    path: Annotated[_Text, Meta(description="A file or folder, from the root; all conflicts unless given.")] = "."
    use: Annotated[
        Literal["merge", "tree", "target"], Meta(description="Merge both versions, or keep that of one side.")
    ] = "merge"


class SetCommand(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """Set a shell command of the workspace, such as its build or tests. It runs only on request."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name", "command")

    name: _CommandName
    command: Annotated[_Text, Meta(description="What the shell runs in the root of a tree.")]
    timeout_seconds: Annotated[int, Meta(ge=1, le=TIMEOUT_SECONDS_MAX, description="Seconds that it may take.")] = 600
    allow_remote: Annotated[
        bool, Meta(description="Let keys with the scope write run it, and so any code that they write to a tree.")
    ] = False
    search_path: Annotated[_Text, Meta(description="Its PATH; the current one unless given.")] | None = None
    allow_secret: Annotated[bool, Meta(description="Store it even if it holds what looks like a secret.")] = False


class UnsetCommand(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """Remove a command of the workspace."""

    writes: ClassVar[bool] = True

    name: _CommandName


class ListCommands(WorkspaceJob[WorkspaceCommands], frozen=True, kw_only=True):
    """List the commands of the workspace."""


class RunCommand(TreeJob[CommandRun], frozen=True, kw_only=True):
    """Run a command of the workspace, such as its tests, and keep the result.

    A virtual tree or a revision is copied to a temporary folder for it.
    """

    writes: ClassVar[bool] = True

    name: _CommandName


class ListCommandRuns(WorkspaceJob[CommandRuns], frozen=True, kw_only=True):
    """Show the kept results of commands, the newest first."""

    name: _CommandName | None = None
    id: Annotated[int, Meta(ge=1, le=2**53, description="Only the run with this number.")] | None = None
    limit: Annotated[int, Meta(ge=1, le=100, description="Most runs to show.")] = 5
