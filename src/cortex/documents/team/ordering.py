"""Compares a clone's default branch with the commit that a shared memory last recorded."""

from typing import NamedTuple

from cortex.documents import git_origins
from cortex.documents.team import clone
from cortex.documents.team.model import TeamVersion
from cortex.documents.watchlist.sources import SourceState
from cortex.git.program import Git


class ImportHold(NamedTuple):
    """The reason why a clone must not change the shared facts. If it `is_behind`, they seem to be newer anyway.

    A hold that `is_expected` is no problem to report, because another clone publishes the files.
    """

    reason: str
    is_behind: bool = False
    is_expected: bool = False


NOT_A_PUBLISHER = "this API key or sign-in may not publish files: it is read-only, or the project is reviewed"
OFFLINE = ImportHold("this device must sync before it imports pushed files: run `cortex hub sync`")


def find_hold(git: Git, commit: str, version: TeamVersion, state: SourceState, override: str) -> ImportHold | None:
    """Return None if `commit` descends from the recorded one. Dates only choose the message."""
    advice = f"after a force-push, run `{override}`"
    short = version.commit[:8]
    if contains_commit(git, commit, version.commit):
        if _has_dropped_commit(git, commit, version, state):
            return ImportHold(f"the shared text was reset to commit {short}: run `git fetch`; {advice}", is_behind=True)
        state.version = version.number, version.commit
        return None
    is_behind = not git.find_commit(version.commit) and clone.read_seconds(git, commit) <= version.seconds
    fetch = "git fetch --unshallow" if git_origins.read_cut_off(git.folders.common) else "git fetch"
    reason = f"the shared text is kept, because this clone's default branch lacks its commit {short}"
    return ImportHold(f"{reason}: run `{fetch}`; {advice}", is_behind)


def contains_commit(git: Git, commit: str, ancestor: str) -> bool:
    if commit.startswith(ancestor) or clone.has_ancestor(git, commit, ancestor):
        return True
    # The first commit of a shallow clone still names its parents.
    return f"\nparent {ancestor}" in git.run("cat-file", "commit", commit).partition("\n\n")[0]


def _has_dropped_commit(git: Git, commit: str, version: TeamVersion, state: SourceState) -> bool:
    """Check whether a teammate has taken the memory back to before a commit that this clone's branch still has."""
    if state.version is None:
        return False
    number, seen = state.version
    if version.number <= number or version.commit == seen:
        return False
    return clone.has_ancestor(git, commit, seen) and clone.has_ancestor(git, seen, version.commit)
