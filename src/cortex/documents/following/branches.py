"""The choice between a checkout's working tree and the newest commit of its default branch."""

import os
from pathlib import Path
from typing import NamedTuple

from cortex.documents.following.source_run import SourceRun
from cortex.documents.watchlist import checkouts
from cortex.errors import Conflict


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
