"""Jobs: the requests of code memory, which the interfaces decode and the worker runs.

Modules that define jobs and results import nothing heavy, since every calling process loads them.
"""

import functools
import typing
from pathlib import Path
from typing import Annotated, Any, ClassVar

from msgspec import Meta, Struct

from cortex.base.project_patterns import MixedAccess, match_globs, to_glob
from cortex.base.request_base import PlaceName, Request

WorkspaceField = Annotated[PlaceName, Meta(description="Workspace (default: that of the current folder).")]
TreeField = Annotated[
    PlaceName,
    Meta(description="A worktree's folder or name, or a revision. Pass the folder after moving to another worktree."),
]


class Job[R: Struct](Request[R], frozen=True, kw_only=True):
    """The base of every job, generic in its result. The docstring of a job is the help of its operation."""

    # True if the job changes more than derived data. Such a job needs the `write` scope and is never retried.
    writes: ClassVar[bool] = False
    # True if the job can discard derived data. It needs the `write` scope too, but may be retried.
    rebuilds: ClassVar[bool] = False
    # The fields whose text is stored and shown to others. A job with a secret in one of them is refused.
    free_text: ClassVar[tuple[str, ...]] = ()
    # True if the job needs the caller's environment. The worker has that of whichever process started it.
    needs_environment: ClassVar[bool] = False


class WorkspaceJob[R: Struct](Job[R], frozen=True, kw_only=True):
    """A job about one workspace."""

    workspace: WorkspaceField | None = None


class TreeJob[R: Struct](WorkspaceJob[R], frozen=True, kw_only=True):
    """A job about one tree of a workspace."""

    tree: TreeField | None = None


class JobCaller(Struct, frozen=True, kw_only=True):
    """The identity, folder and permissions of a job's sender."""

    actor: str
    project: str
    # An absolute path, or None for a remote caller, which can only use registered workspaces.
    folder: str | None = None
    # True if the caller may register a folder on this machine as a workspace.
    may_register: bool = False
    # Patterns for the projects that the caller may access. None means all projects.
    projects: tuple[str, ...] | None = None
    # Set only for a job that writes. Such a job cannot access the caller's read-only projects.
    mixed: MixedAccess | None = None
    # The id of the caller's API key, and the agent bound to that key. The caller can choose `actor`, but not these.
    api_key: str | None = None
    key_agent: str | None = None
    is_admin: bool = False
    # The caller's environment variables. They are sent only with a job that runs programs for the caller.
    environ: dict[str, str] | None = None

    @property
    def may_read_secrets(self) -> bool:
        """A remote caller may read secrets files only if it is allowed to register any folder."""
        return self.folder is not None or self.may_register

    def is_read_only(self, project: str) -> bool:
        return self.mixed is not None and self.mixed.is_read_only(project)

    def can_access(self, project: str) -> bool:
        if self.is_read_only(project):
            return False
        return self.projects is None or match_globs(map(to_glob, self.projects), project)


class CodeSettings(Struct, frozen=True, kw_only=True):
    """The caller's `code.*` settings, sent with each job. Each field is filled from the setting of the same name."""

    folder: Path
    idle_seconds: int
    memory_mb: int
    file_kb: int
    deadline_ms: int
    versions_mb: int = 500
    commit_merges: str = "off"


@functools.cache
def find_result_type(job: type[Job[Any]]) -> type[Struct]:
    bases = (base for parent in job.__mro__ for base in getattr(parent, "__orig_bases__", ()))
    return next(result for base in bases for result in typing.get_args(base) if isinstance(result, type))
