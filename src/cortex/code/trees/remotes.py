"""The remote-tracking branches of a repository, as of its last fetch. No remote is contacted."""

import os
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from cortex.git.blobs import stamp_file
from cortex.git.program import Git

_PREFIX = "refs/remotes/"
_DEFAULT_BRANCHES = ("HEAD", "main", "master")
_CACHED_STATES = 8
_REFLOG_TAIL_BYTES = 1 << 16


class RemoteBranch(NamedTuple):
    """A remote-tracking branch. `fetched` is its commit before the latest pushes from this repository, if any."""

    reference: str
    commit: str
    fetched: str | None

    @property
    def name(self) -> str:
        """The branch's name on its remote."""
        return self.reference.removeprefix(_PREFIX).partition("/")[2]


class Remotes(NamedTuple):
    """All remote-tracking branches, and the reference that each local branch is configured to track."""

    branches: tuple[RemoteBranch, ...] = ()
    tracked: tuple[tuple[str, str], ...] = ()

    def find_upstream(self, branch: str | None) -> str | None:
        """Return the commit of a local branch's upstream, or of the remote's default branch if `branch` is None."""
        configured = [upstream for local, upstream in self.tracked if local == f"refs/heads/{branch}"]
        wanted = [*configured, *(f"{_PREFIX}origin/{name}" for name in ([branch] if branch else _DEFAULT_BRANCHES))]
        commits = {one.reference: one.commit for one in self.branches}
        return next((commits[reference] for reference in wanted if reference in commits), None)


def read_remotes(git: Git) -> Remotes:
    """Return the remote-tracking branches. Git is run only if its files have changed."""
    common = git.folders.common
    # Git replaces a reference by renaming a file, which changes its folder.
    folders = [Path(folder) for folder, _, _ in os.walk(common / _PREFIX)]
    files = [common / name for name in ("config", "packed-refs", "reftable/tables.list")]
    stamps = tuple(map(stamp_file, files + folders))
    return _list_remotes(git, stamps) if folders or any(stamps[1:]) else Remotes()


@lru_cache(_CACHED_STATES)
def _list_remotes(git: Git, _stamps: object) -> Remotes:
    listing = git.run("for-each-ref", "--format=%(refname) %(objectname) %(upstream) %(symref)", "refs/heads", _PREFIX)
    rows = [line.split(" ") for line in listing.split("\n")[:-1]]
    branches = (
        RemoteBranch(reference, commit, _undo_pushes(git, alias or reference, commit))
        for reference, commit, _, alias in rows
        if reference.startswith(_PREFIX)
    )
    return Remotes(tuple(branches), tuple((reference, upstream) for reference, _, upstream, _ in rows if upstream))


def _undo_pushes(git: Git, reference: str, commit: str) -> str | None:
    """Return the commit that a reference had before its latest pushes, or None if a push created it."""
    try:
        with (git.folders.common / "logs" / reference).open("rb") as reflog:
            reflog.seek(max(0, reflog.seek(0, os.SEEK_END) - _REFLOG_TAIL_BYTES))
            entries = reflog.read().decode(errors="replace").splitlines()
    except OSError:  # a clone writes no reflog for its branches
        return commit
    for entry in reversed(entries):
        if not entry.endswith("\tupdate by push") or entry.split(" ")[1:2] != [commit]:
            break
        commit = entry.partition(" ")[0]
    return commit if commit.strip("0") else None
