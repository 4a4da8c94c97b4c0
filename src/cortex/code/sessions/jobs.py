"""Requests for work sessions. Clients import this module, so it imports nothing heavy."""

from typing import Annotated, ClassVar, Literal

from msgspec import Meta, Struct

from cortex.code.jobs import TreeJob, WorkspaceJob
from cortex.code.locks.jobs import LockToken
from cortex.code.model import Isolation, MergeStrategy, ResolutionChoice
from cortex.code.sessions import results
from cortex.errors import Invalid

TTL_SECONDS_DEFAULT = 86_400
TTL_SECONDS_MAX = 365 * 86_400
ITEMS_DEFAULT = 200

_Line = Annotated[
    str, Meta(min_length=1, max_length=4096, pattern=r"\A[^\x00\n]*\Z", extra={"form": "one line of text"})
]
# A session's name is also used for its folder and its branch.
_Name = Annotated[
    str,
    Meta(
        max_length=64,
        pattern=r"\A[A-Za-z0-9][A-Za-z0-9_-]*\Z",
        extra={"form": "letters, digits, - and _, as in feat-refunds"},
    ),
]
_Globs = Annotated[list[_Line], Meta(max_length=100)]
_Ttl = Annotated[int, Meta(ge=1, le=TTL_SECONDS_MAX, description="Seconds until it expires.")]
_Limit = Annotated[int, Meta(ge=1, le=10_000, description="Maximum number of items in each list.")]
IntoField = Annotated[_Line, Meta(description="The worktree or virtual tree to merge into.")]
_PreviewsCommits = Annotated[bool, Meta(description="Plan a merge with commits (default: code.commit_merges).")]

SessionField = Annotated[_Line, Meta(description="Session (default: this folder's, or your only one).")]
PurposeField = Annotated[str, Meta(max_length=1_000, description="Purpose of the session.")]
AdoptField = Annotated[bool, Meta(description="Use the current worktree as the session.")]
VirtualField = Annotated[bool, Meta(description="Create no folder; write with vfs, passing the session as tree.")]
CleanField = Annotated[bool, Meta(description="Start from the last commit, without uncommitted files.")]
StrategyField = Annotated[
    MergeStrategy,
    Meta(description="In a conflict, ours keeps the target and theirs the session. force overwrites files."),
]
CheckField = Annotated[_Line, Meta(description="Workspace command, such as test, that the result must pass.")]
ConflictField = Annotated[_Line, Meta(description="The id of a conflict.")]
ChoiceField = Annotated[ResolutionChoice, Meta(description="ours is the target, theirs the session.")]
TextField = Annotated[str, Meta(max_length=1 << 20, description="The lines that replace the conflict.")]
PathField = Annotated[_Line, Meta(description="Show only this file or folder.")]
LessonsField = Annotated[
    list[Annotated[str, Meta(min_length=1, max_length=1_000)]],
    Meta(max_length=10, description="Lessons for next time, saved in the session's episode."),
]
KeepOpenField = Annotated[bool, Meta(description="Go on working in the session afterwards.")]
CommitField = Annotated[
    bool, Meta(description="Bring the session's commits, with git's hooks and signing (default: code.commit_merges).")
]
BranchField = Annotated[_Line, Meta(description="Put the commits on this new branch instead, ready to push.")]
MessageField = Annotated[
    str,
    Meta(
        max_length=20_000,
        pattern=r"\A\s*[^\s\x00][^\x00]*\Z",
        description="Commit message for uncommitted work (default: the purpose).",
        extra={"form": "text without NUL"},
    ),
]


class StartSession(TreeJob[results.SessionDetails], frozen=True, kw_only=True):
    """Start a session: an isolated copy of a tree, with its uncommitted files, to merge later.

    The session gets its own git worktree. Outside git and over the network, it is virtual (it has no folder).
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name", "purpose", "write", "read")

    name: Annotated[_Name, Meta(description="Session name (default: generated).")] | None = None
    purpose: PurposeField = ""
    virtual: VirtualField = False
    adopt: AdoptField = False
    folder: Annotated[_Line, Meta(description="Folder in which to create the worktree.")] | None = None
    into: IntoField | None = None
    isolation: Annotated[
        Isolation,
        Meta(description="read_committed follows the target; serializable checks at merge time for stale reads."),
    ] = "snapshot"
    write: Annotated[_Globs, Meta(description="Globs that the session may change (default: all).")] = []
    read: Annotated[_Globs, Meta(description="Extra globs that the session may read (default: all).")] = []
    ttl_seconds: _Ttl = TTL_SECONDS_DEFAULT
    link_environments: Annotated[
        bool, Meta(description="Link node_modules and Python environments. An install then changes the originals.")
    ] = False
    clean: CleanField = False

    def check(self) -> None:
        if self.virtual + self.adopt + (self.folder is not None) > 1:
            raise Invalid("virtual, adopt and folder cannot be combined", "specify only one of them")
        if self.clean and self.adopt:
            raise Invalid("clean and adopt cannot be combined", "an adopted worktree keeps its files")


class ListSessions(WorkspaceJob[results.SessionList], frozen=True, kw_only=True):
    """List the sessions of a workspace, newest first."""

    state: Annotated[
        Literal["open", "all", "active", "merging", "merged", "abandoned", "expired"],
        Meta(description="Filter by state; open means neither merged nor abandoned."),
    ] = "open"
    limit: _Limit = 50
    offset: Annotated[int, Meta(ge=0, le=1 << 31, description="Number of sessions to skip.")] = 0


class SessionJob[R: Struct](WorkspaceJob[R], frozen=True, kw_only=True):
    """A job about one session."""

    session: SessionField | None = None


class ShowSession(SessionJob[results.SessionDetails], frozen=True, kw_only=True):
    """Show a session and the record of its merges."""


class ShowSessionStatus(SessionJob[results.SessionChanges], frozen=True, kw_only=True):
    """Show a session's changes and their collisions with other sessions and worktrees."""

    limit: _Limit = ITEMS_DEFAULT


class DiffSession(SessionJob[results.SessionChanges], frozen=True, kw_only=True):
    """Show the changes of a session as a patch, committed or not."""

    path: PathField | None = None
    limit: _Limit = ITEMS_DEFAULT


class ExtendSession(SessionJob[results.SessionDetails], frozen=True, kw_only=True):
    """Extend a session, by default by its initial lifetime. An expired one becomes active again."""

    writes: ClassVar[bool] = True

    ttl_seconds: Annotated[int, Meta(ge=1, le=TTL_SECONDS_MAX, description="Seconds to add.")] | None = None


class UpdateSession(SessionJob[results.SessionDetails], frozen=True, kw_only=True):
    """Bring the target's changes into a session, with git if they are committed. Conflicting files are skipped."""

    writes: ClassVar[bool] = True
    needs_environment: ClassVar[bool] = True


class MergeJob[R: Struct](SessionJob[R], frozen=True, kw_only=True):
    """A job that plans the merge of a session."""

    into: IntoField | None = None
    strategy: StrategyField = "auto"
    limit: _Limit = ITEMS_DEFAULT


class PreviewMerge(MergeJob[results.SessionMerge], frozen=True, kw_only=True):
    """Show what merging a session would change, with its conflicts and collisions."""

    path: PathField | None = None
    patch: Annotated[bool, Meta(description="Include the patch of each file.")] = False
    commit: _PreviewsCommits | None = None


class MergeSession(MergeJob[results.SessionMerge], frozen=True, kw_only=True):
    """Merge a session into its target's files, all or nothing. With `commit`, its commits arrive too."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("lessons", "message")
    needs_environment: ClassVar[bool] = True

    preview: Annotated[bool, Meta(description="Change nothing; a check is still run.")] = False
    check_with: CheckField | None = None
    expected_revision: Annotated[_Line, Meta(description="Fail unless the target is at this revision.")] | None = None
    expected_result: Annotated[_Line, Meta(description="Fail unless the result has this revision.")] | None = None
    keep_open: KeepOpenField = False
    lessons: LessonsField = []
    lock_tokens: Annotated[list[LockToken], Meta(max_length=100, description="Tokens of locks on the files.")] = []
    commit: CommitField | None = None
    branch: BranchField | None = None
    message: MessageField | None = None
    stop_at_warnings: Annotated[bool, Meta(description="Change nothing if there are warnings.")] = False

    def check(self) -> None:
        if self.branch is not None and (self.keep_open or self.commit is False):
            raise Invalid("branch ends the session with commits", "pass neither keep_open nor commit=false with it")


class ResolveConflict(MergeJob[results.SessionResolved], frozen=True, kw_only=True):
    """Resolve one conflict of a session. The decision applies until either side changes those lines."""

    writes: ClassVar[bool] = True

    conflict: ConflictField
    take: ChoiceField = "text"
    text: TextField | None = None
    commit: _PreviewsCommits | None = None

    def check(self) -> None:
        if (self.take == "text") != (self.text is not None):
            raise Invalid("a resolution needs either a choice or a text, but not both", "pass either take or text")


class AbandonSession(SessionJob[results.SessionDetails], frozen=True, kw_only=True):
    """End a session without merging it. Its files stay readable, and its commits stay on their branch."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("lessons",)

    session: Annotated[_Line, Meta(description="The session.")]
    lessons: LessonsField = []


class CleanSessions(WorkspaceJob[results.SessionCleanup], frozen=True, kw_only=True):
    """End sessions that were merged elsewhere. Remove ended sessions' folders and branches if nothing is lost."""

    writes: ClassVar[bool] = True

    expired: Annotated[bool, Meta(description="Abandon the expired sessions first.")] = False
    older_than_days: (
        Annotated[int, Meta(ge=0, le=36_500, description="Also delete sessions merged at least this many days ago.")]
        | None
    ) = None
    force: Annotated[bool, Meta(description="Delete old sessions even if some of their work was not merged.")] = False

    def check(self) -> None:
        if self.force and self.older_than_days is None:
            raise Invalid("force applies only to deleting old sessions", "pass older_than_days too")
