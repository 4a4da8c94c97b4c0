"""Distinguishing files that git checked out from uncommitted work, using the commits in a folder's reflog."""

import hashlib
import re
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from itertools import pairwise
from typing import NamedTuple

from cortex.base import times
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions.model import FileVersion
from cortex.code.vfs.opening import VersionedTree
from cortex.errors import Unavailable
from cortex.git.blobs import LFS_HEADER, hash_blob
from cortex.git.model import FileEntry
from cortex.git.program import Git

COMMITS_MAX = 200
BRANCHES_MAX = 50

# The reflog messages of commits that were made from the folder's own files.
_OWN_COMMIT = re.compile(r"commit|[^:]*\(continue\)")
_REFLOG_LINE = re.compile(r"^(\w+) \S*@\{(\d+)\} (.*)$", re.MULTILINE)
_RAW_CHANGE = re.compile(r":\d+ \d+ (\w+) (\w+) \w+")


class _HeadMove(NamedTuple):
    commit: str
    seconds: int
    is_own: bool


class CheckoutHistory:
    """The committed contents of a tree's paths. A stash does not count as a commit, since it can be dropped."""

    def __init__(self, source: VersionedTree, *listings: Mapping[str, FileEntry]) -> None:
        self._source = source
        self._listings = listings
        self._blobs: dict[str, set[str]] = defaultdict(set)
        self._committed_at: dict[tuple[str, str | None], str] = {}
        tree = source.tree
        git = tree.git if isinstance(tree, DiskTree) else source.workspace.trees.git
        if git and tree.head.commit:
            with suppress(Unavailable):  # git has garbage-collected the commits of a removed worktree
                self._read_commits(git, tree.head.commit, has_reflog=isinstance(tree, DiskTree))

    def is_committed(self, version: FileVersion) -> bool:
        """Check whether a commit has this content at this path, allowing for line-ending conversion and LFS."""
        known = self._blobs[version.path] | {each[version.path].blob for each in self._listings if version.path in each}
        return version.blob in known or bool(known and known & self._list_conversions(version))

    def was_committed_after(self, version: FileVersion, at: str) -> bool:
        """Check whether this version, which may be a deletion, was committed from this folder after the time `at`."""
        blobs = [version.blob, *self._list_conversions(version)]
        return any(self._committed_at.get((version.path, blob), "") > at for blob in blobs)

    def _list_conversions(self, version: FileVersion) -> set[str]:
        content = self._source.tree.read_blob(version.blob) if version.blob and not version.omitted else None
        if content is None:
            return set()
        pointer = LFS_HEADER + f"oid sha256:{hashlib.sha256(content).hexdigest()}\nsize {len(content)}\n".encode()
        algorithm = self._source.workspace.trees.algorithm
        return {hash_blob(form, algorithm) for form in (content.replace(b"\r\n", b"\n"), pointer)}

    def _read_commits(self, git: Git, head: str, *, has_reflog: bool) -> None:
        stamped = (line.split() for line in git.run("rev-list", "--timestamp", f"-{COMMITS_MAX}", head).splitlines())
        ancestors = [_HeadMove(commit, int(seconds), is_own=True) for seconds, commit in stamped]
        moves = (_read_reflog(git) if has_reflog else []) or ancestors
        newest = ("--sort=-committerdate", f"--count={BRANCHES_MAX}", "--format=%(objectname)")
        tips = git.run("for-each-ref", *newest, "refs/heads", "refs/remotes").split()
        commits = dict.fromkeys([head, *(move.commit for move in (*ancestors, *moves)), *tips])
        for _, path, old, new in _list_changes(git, [f"{one} {other}" for one, other in pairwise(commits)]):
            self._blobs[path] |= {old, new}
        made_at = {move.commit: _date_commit(git, move) for move in moves if move.is_own}
        for commit, path, _, new in _list_changes(git, list(made_at)):
            key = path, new if new.strip("0") else None
            self._committed_at[key] = max(made_at[commit], self._committed_at.get(key, ""))


def _read_reflog(git: Git) -> list[_HeadMove]:
    options = ("--no-show-signature", f"-{COMMITS_MAX}", "--date=unix", "--format=%H %gd %gs")
    lines = _REFLOG_LINE.findall(git.run("log", "--walk-reflogs", *options, "HEAD", "--"))
    return [_HeadMove(commit, int(seconds), bool(_OWN_COMMIT.match(message))) for commit, seconds, message in lines]


def _date_commit(git: Git, move: _HeadMove) -> str:
    """Return a commit's time. Prefer the time of its object file, since git records only whole seconds."""
    seconds: float = move.seconds
    with suppress(OSError):  # the object has been packed
        seconds = (git.folders.common / "objects" / move.commit[:2] / move.commit[2:]).stat().st_mtime
    return times.to_stored(datetime.fromtimestamp(seconds, UTC))


def _list_changes(git: Git, lines: list[str]) -> list[tuple[str, str, str, str]]:
    """Return (commit, path, old blob, new blob) tuples. Each input line names a commit, or two to compare."""
    stdin = "".join(f"{line}\n" for line in lines).encode()
    fields = iter(git.run("diff-tree", "--stdin", "-r", "-m", "-z", "--root", "--no-renames", stdin=stdin).split("\0"))
    changes = []
    commit = ""
    for field in fields:
        if change := _RAW_CHANGE.fullmatch(field):
            changes.append((commit, next(fields), change[1], change[2]))
        else:
            commit = field
    return changes
