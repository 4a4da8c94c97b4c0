"""The commits of a repository's default branch, and the times at which they reached this clone."""

import os
import re
from itertools import accumulate
from pathlib import Path
from typing import NamedTuple

from cortex.base.system import files
from cortex.documents.watchlist import checkouts
from cortex.git.program import Git
from cortex.trust.repository.removals import stamp_path

COMMITS_MAX = 5_000
REFLOG_BYTES_MAX = 16 << 20

_TICK_SECONDS = 1e-5
_REFLOG_ENTRY = re.compile(r"(?m)^([0-9a-f]+) ([0-9a-f]+) [^\t\n]*> (\d+) ")


class Commit(NamedTuple):
    """A commit and the one before it on the branch. The oldest commit that is examined has no `parent`."""

    id: str
    parent: str
    time: int


def find_refs(git_dir: Path) -> tuple[list[str], dict[bytes, str]]:
    """Return the remote and local refs of the default branch, and the stamps of the files that they depend on."""
    names = ["config", "packed-refs", "shallow", "reftable/tables.list"]
    names += (f"refs/heads/{name}" for name in checkouts.USUAL_DEFAULTS)
    if remote := checkouts.find_remote(git_dir):
        names += (f"refs/remotes/{remote}/{name}" for name in ("HEAD", *checkouts.USUAL_DEFAULTS))
    local = checkouts.find_default_branch(git_dir, _find_first_branch(git_dir))
    refs = [ref for ref in (checkouts.find_remote_default(git_dir), local and f"refs/heads/{local}") if ref]
    paths = [os.fsencode(git_dir / name) for name in (*names, *(refs or ["refs/heads"]))]
    return refs, {path: stamp_path(path) for path in paths}


def find_tips(git: Git, refs: list[str]) -> list[str]:
    """Return the commit of the ref that contains the other, or both commits if the refs have diverged."""
    tips = list(dict.fromkeys(filter(None, map(git.find_commit, refs))))
    base = git.find_merge_base(*tips) if len(tips) > 1 else None
    if base is None:  # A shallow fetch leaves the two without a common commit.
        return tips[:1]
    return [tip for tip in tips if tip != base]


def list_commits(git: Git, *revisions: str) -> list[Commit]:
    """List the commits along the first parents, oldest first. A merged branch counts as one change."""
    listing = git.run("rev-list", "--first-parent", "--timestamp", "--parents", f"-{COMMITS_MAX}", *revisions, "--")
    rows = [line.split() for line in reversed(listing.splitlines())]
    return [Commit(row[1], "".join(row[2:3]), int(row[0])) for row in rows]


def add_earlier_tips(git: Git, refs: list[str], commits: list[Commit]) -> list[Commit]:
    """Put the earlier tips of a shallow clone before its commits, because each shallow fetch cuts the history off."""
    if not (git.folders.common / "shallow").exists():
        return commits
    known = {commit.id for commit in commits}
    logged = dict.fromkeys(one for ref in refs for entry in _read_reflog(git, ref) for one in entry[:2])
    wanted = "".join(f"{one}\n" for one in logged if one not in known and one.strip("0"))
    if not wanted:
        return commits
    listing = git.run(
        "rev-list", "--no-walk=unsorted", "--timestamp", "--ignore-missing", "--stdin", stdin=wanted.encode()
    )
    tips = [Commit(row[1], "", int(row[0])) for row in map(str.split, listing.splitlines())]
    chain = [*sorted((tip for tip in tips if tip.time <= commits[0].time), key=lambda tip: tip.time), *commits]
    parents = ["", *(commit.id for commit in chain[:-1])]
    return [commit._replace(parent=parent) for commit, parent in zip(chain, parents, strict=True)]


def list_arrivals(git: Git, refs: list[str], commits: list[Commit]) -> list[float]:
    """Return when each commit reached this clone. A teammate's deletion takes effect here only with the next pull."""
    positions = {commit.id: position for position, commit in enumerate(commits)}
    arrivals = [_read_exact_time(git, commit) for commit in commits]
    for ref in refs:
        reached = 0
        for old, new, seconds in _read_reflog(git, ref):
            if new not in positions:
                continue
            for position in range(max(reached, positions.get(old, len(commits))) + 1, positions[new] + 1):
                if int(seconds) > commits[position].time:
                    arrivals[position] = max(arrivals[position], int(seconds) + 1)
            reached = max(reached, positions[new])
    # Commits that arrived together keep their order, which tells whether a line was written before a removal.
    return list(accumulate(arrivals, lambda before, arrival: max(before + _TICK_SECONDS, arrival)))


def _read_exact_time(git: Git, commit: Commit) -> float:
    """Return the latest possible time of a commit. Git counts in seconds, but a new commit's file is more exact."""
    status = files.stat_or_none(git.folders.common / f"objects/{commit.id[:2]}/{commit.id[2:]}")
    if status is not None and commit.time < status.st_mtime < commit.time + 1:
        return status.st_mtime
    return commit.time + 1


def _find_first_branch(git_dir: Path) -> str:
    """Return the branch that was checked out first. It is the default branch if nothing else names one."""
    if switch := re.search(r"\tcheckout: moving from (\S+)", _read_text(git_dir / "logs/HEAD")):
        return switch[1]
    return _read_text(git_dir / "HEAD").strip().removeprefix("ref: refs/heads/")


def _read_reflog(git: Git, ref: str) -> list[tuple[str, str, str]]:
    return _REFLOG_ENTRY.findall(_read_text(git.folders.common / "logs" / ref))


def _read_text(path: Path) -> str:
    try:
        return files.read_start(path, REFLOG_BYTES_MAX).decode(errors="replace")
    except OSError:
        return ""
