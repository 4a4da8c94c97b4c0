"""Requests for workspaces and their index."""

from typing import Annotated, ClassVar

from msgspec import Meta

from cortex.code.jobs import Job, TreeJob, WorkspaceField, WorkspaceJob
from cortex.code.model import (
    IndexStatus,
    WorkspaceDeleted,
    WorkspaceDetails,
    WorkspaceList,
    WorkspaceType,
    WorkspaceVerification,
)

_NAME = Meta(
    max_length=100,
    pattern=r"\A\w[\w .@+-]*\Z",
    description="Name of the workspace.",
    extra={"form": "a letter or digit, then letters, digits, spaces and . @ + - _"},
)
_ROOT = Meta(
    min_length=1,
    max_length=4096,
    pattern=r"\A[^\x00]*\Z",
    description="Root folder, which need not exist yet (default: the current repository or folder).",
    extra={"form": "text without NUL"},
)


class IndexCode(TreeJob[IndexStatus], frozen=True, kw_only=True):
    """Index a tree now.

    Every query also does this automatically. An interrupted run resumes where it stopped.
    """

    rebuilds = True

    retry: Annotated[bool, Meta(description="Parse quarantined files again.")] = False
    rebuild: Annotated[bool, Meta(description="Discard the workspace's index first.")] = False


class ShowIndexStatus(TreeJob[IndexStatus], frozen=True, kw_only=True):
    """Show a tree's index status, and its skipped or quarantined files."""


class CreateWorkspace(Job[WorkspaceDetails], frozen=True, kw_only=True):
    """Register a repository or folder as a workspace.

    A local query registers its repository automatically. Remote callers can use only registered workspaces.
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name",)

    name: Annotated[str, _NAME]
    root_path: Annotated[str, _ROOT] | None = None
    workspace_type: (
        Annotated[WorkspaceType, Meta(description="Project type (default: detected from its files).")] | None
    ) = None


class ListWorkspaces(Job[WorkspaceList], frozen=True, kw_only=True):
    """List the workspaces."""


class ShowWorkspace(WorkspaceJob[WorkspaceDetails], frozen=True, kw_only=True):
    """Show a workspace and its worktrees."""


class DeleteWorkspace(Job[WorkspaceDeleted], frozen=True, kw_only=True):
    """Delete a workspace's index and database, but not its source folder."""

    writes: ClassVar[bool] = True

    workspace: Annotated[WorkspaceField, Meta(description="Name of the workspace.")]
    force: Annotated[bool, Meta(description="Delete it even if it has content that may exist nowhere else.")] = False


class VerifyWorkspace(WorkspaceJob[WorkspaceVerification], frozen=True, kw_only=True):
    """Check a workspace's database and index, and rebuild a damaged index."""
