"""The state of one import of a followed source."""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.documents.formats.discovery import Discovered
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import Conflict
from cortex.settings import document_naming
from cortex.settings.document_naming import NamingContext

# A failure may have a passing cause, such as a full disk, so unchanged files are tried again after this time.
RETRY_SECONDS = 300


@dataclass
class SourceRun:
    """One import. It updates `state`, and adds everything that it reads to `stamps`."""

    access: MemoryAccess
    source: FollowedSource
    state: SourceState
    stamps: Stamps
    deadline: float
    is_complete: bool = True
    # True if the user ran the import. Every file is then read and reported, whatever the branch.
    is_requested: bool = False
    # True if a hook waits for the import. It then reads only edited files, and the next run adds git's dates.
    postpones_blame: bool = False
    # True if the memory is shared, so that only the remote's default branch counts.
    is_published: bool = False
    # False on a device that could not sync first, and so cannot know whether its clone is behind.
    is_synced: bool = True
    # True if the user asked to replace the shared text, whichever commit it came from.
    replaces: bool = False
    # True for a dry run of the published files.
    is_preview: bool = False
    # Tells whether the project has stopped following a shared document of the source.
    is_stopped: Callable[[str], bool] = lambda _name: False
    # True if the project has stopped following the whole source, which then leaves the list.
    has_ended: bool = False
    # The rule files that were found, by the path in their reports. In a preview, also the start of their facts.
    discovered: dict[str, Discovered] = field(default_factory=dict)
    previews: dict[str, list[str]] = field(default_factory=dict)
    # The ids of the outdated facts of each document that was imported except for single entries.
    outdated_facts: dict[str, list[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._head = self._stamp_head()

    def may_continue(self) -> bool:
        """Check the time and the checkout, which must have stayed on its branch. If not, the run is incomplete."""
        if not self.is_requested and (
            time.monotonic() > self.deadline or check.explain_pause(self.source) or self._stamp_head() != self._head
        ):
            self.is_complete = False
        return self.is_complete

    def save_state(self) -> None:
        if not self.is_preview:
            sources.write_state(self.access.settings, self.source, self.state)

    def _stamp_head(self) -> object:
        return checkouts.stamp_head(Path(self.source.repository)) if self.source.repository else None


def build_naming(source: FollowedSource, *, shared: bool) -> NamingContext:
    naming = document_naming.build_naming_context(Path(source.base or source.path), source.first_project, shared=shared)
    return structs.replace(naming, project=naming.own) if source.base else naming


class BranchTip(NamedTuple):
    """The commit to read. If the default branch `is_checked_out` but behind it, uncommitted edits count too."""

    commit: str
    is_checked_out: bool


def choose_tip(run: SourceRun, root: Path) -> BranchTip | None:
    """Return the commit whose files count, or None if the working tree does. Stamp what the choice depends on."""
    own, common = checkouts.locate_git_folders(root)
    for path in (own / "HEAD", own / "reftable/tables.list", common / "reftable/tables.list"):
        run.stamps.add_file(path)
    remote_ref = _find_remote_ref(run, common)
    branch = checkouts.read_branch(root)
    default = checkouts.find_default_branch(common, run.source.branch, run.state.retired) or branch
    local_ref = f"refs/heads/{default}"
    if branch is None or branch != default:
        return BranchTip(_find_newest(run, root, [local_ref, *filter(None, [remote_ref])]), is_checked_out=False)
    if remote_ref is None:
        return None
    # Nobody may ever pull this checkout if the work happens in other worktrees, or if its upstream was renamed.
    run.stamps.add_folder(common / "worktrees")
    is_neglected = any(common.glob("worktrees/*")) or not remote_ref.endswith(f"/{default}")
    # Coming back to the default branch before a pull must not bring back its older text.
    if is_neglected or (run.state.commit and not _contains(root, local_ref, run.state.commit)):
        newest = _find_newest(run, root, [local_ref, remote_ref])
        if _contains(root, newest, local_ref) and not _contains(root, local_ref, newest):
            return BranchTip(newest, is_checked_out=True)
    return None


def read_git(root: Path, *arguments: str) -> str:
    """Return the output of a git command that only reads. Raises Conflict if it fails."""
    output = checkouts.run_git(root, "-c", "core.fsmonitor=false", "--literal-pathspecs", *arguments)
    if output is None:
        raise Conflict(f"cannot read the repository: `git {arguments[0]}` failed", "check that `git status` works")
    return os.fsdecode(output)


def _find_remote_ref(run: SourceRun, common: Path) -> str | None:
    if (remote := checkouts.find_remote(common)) is None:
        return None
    folder = common / "refs/remotes" / remote
    run.stamps.add_folder(folder)  # a new branch may be the default branch under a new name
    run.stamps.add_file(folder / "HEAD")
    run.state.retired = checkouts.list_retired(common, remote, run.state.retired)
    ref = checkouts.find_remote_default(common, run.state.retired)
    if ref is None and (run.state.retired or checkouts.read_remote_head(common, remote)):
        raise Conflict(
            f"the default branch of {remote!r} was renamed or deleted",
            f"run `git fetch`, then `git remote set-head {remote} --auto`",
        )
    return ref


def _find_newest(run: SourceRun, root: Path, refs: list[str]) -> str:
    """Return the commit of the ref that contains the other. If they have diverged, return the later one."""
    common = checkouts.locate_git_folders(root)[1]
    for name in ("packed-refs", *refs):
        run.stamps.add_file(common / name)
    listing = read_git(root, "for-each-ref", "--sort=committerdate", "--format=%(objectname) %(refname)", *refs)
    rows = (line.partition(" ") for line in listing.split("\n"))
    commits = [commit for commit, _, name in rows if name in refs]
    if not commits:
        raise Conflict("HEAD is detached, and the default branch is unknown", "fetch it, or check it out")
    return commits[0] if _contains(root, commits[0], commits[-1]) else commits[-1]


def _contains(root: Path, commit: str, ancestor: str) -> bool:
    return commit == ancestor or checkouts.run_git(root, "merge-base", "--is-ancestor", ancestor, commit) is not None
