"""Workspace commands and their runs. Clients import this module, so it imports nothing heavy."""

from typing import Literal

from cortex.base.result import Result

RunOutcome = Literal["passed", "failed", "timeout", "too_much_output"]


class WorkspaceCommand(Result, frozen=True):
    """A stored shell command that runs on request, with `search_path` as its PATH."""

    name: str
    command: str
    timeout_seconds: int
    allow_remote: bool
    search_path: str


class WorkspaceCommands(Result, frozen=True):
    """The commands of a workspace."""

    commands: list[WorkspaceCommand]


class CommandRun(Result, frozen=True, kw_only=True):
    """One run of a command on a tree at a revision.

    A long `output` is cut down to its start and end. `left_out` lists the files that were too large to be copied to the
    temporary folder. `notes` say if its packages may differ from those that the tree asks for.
    """

    id: int = 0
    name: str
    tree: str
    revision: str
    agent: str
    started_at: str
    seconds: float
    outcome: RunOutcome
    exit_code: int | None
    output: str
    left_out: list[str] = []
    notes: list[str] = []

    @property
    def ok(self) -> bool:
        return self.outcome == "passed"


class CommandRuns(Result, frozen=True):
    """Stored runs, newest first."""

    runs: list[CommandRun]
