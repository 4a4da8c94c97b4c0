"""The requests about workspaces and their index."""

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
    description="Its folder, which need not exist yet; the current repository or folder unless given.",
    extra={"form": "text without NUL"},
)


class IndexCode(TreeJob[IndexStatus], frozen=True, kw_only=True):
    """Index a tree now.

    Every question does this by itself. An interrupted run resumes where it stopped.
    """

    retry: Annotated[bool, Meta(description="Parse quarantined files again.")] = False
    rebuild: Annotated[bool, Meta(description="Throw the workspace's index away first.")] = False


class ShowIndexStatus(TreeJob[IndexStatus], frozen=True, kw_only=True):
    """Show what is indexed of a tree, and which files are skipped or quarantined."""


class CreateWorkspace(Job[WorkspaceDetails], frozen=True, kw_only=True):
    """Register a repository or folder as a workspace.

    Questions asked inside a repository need no registration. Callers over the network do.
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name",)

    name: Annotated[str, _NAME]
    root_path: Annotated[str, _ROOT] | None = None
    workspace_type: Annotated[WorkspaceType, Meta(description="Found from its files unless given.")] | None = None


class ListWorkspaces(Job[WorkspaceList], frozen=True, kw_only=True):
    """List the workspaces."""


class ShowWorkspace(WorkspaceJob[WorkspaceDetails], frozen=True, kw_only=True):
    """Show a workspace and its worktrees."""


class DeleteWorkspace(Job[WorkspaceDeleted], frozen=True, kw_only=True):
    """Delete a workspace's index and work file; its folder stays as it is."""

    writes: ClassVar[bool] = True

    workspace: Annotated[WorkspaceField, Meta(description="Name of the workspace.")]
    force: Annotated[bool, Meta(description="Delete it even if it keeps content that may exist nowhere else.")] = False


class VerifyWorkspace(WorkspaceJob[WorkspaceVerification], frozen=True, kw_only=True):
    """Check a workspace's work file and index, and rebuild a damaged index."""
