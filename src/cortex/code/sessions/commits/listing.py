"""Finding the commits that are a session's own, and the pulled commits that its target can fast-forward to."""

import re
from collections.abc import Collection
from typing import NamedTuple

from cortex.code.sessions.commits.scratch_repository import ScratchRepository
from cortex.code.sessions.history import find_shared_commit
from cortex.code.trees.git import Git, GitHead
from cortex.code.trees.model import PathChange
from cortex.code.trees.remotes import read_remotes
from cortex.errors import TooLarge

COMMITS_MAX = 1_000

# The target's newest commits that are searched for a copy with a different patch.
_COMPARED_COMMITS_MAX = 2_000
_LOG = ("log", "-z", "--no-show-signature", "--no-notes", "--encoding=UTF-8", "--date=raw", "--no-merges")
_WORD = re.compile(r"\w+")
_FORMAT = "--format=%H%n%P%n%an%n%ae%n%ad%n%B"


class OwnCommit(NamedTuple):
    """A commit of a session. `author` is a name, an email address and a date."""

    id: str
    parent: str | None
    author: tuple[str, str, str]
    message: str
    changes: list[PathChange]


def list_own_commits(
    repository: ScratchRepository, tip: str, start: str | None, settled: Collection[str]
) -> list[OwnCommit]:
    """Return the commits up to `tip`, oldest first, without merges, ancestors of `settled` and copies in `start`."""
    git = repository.origin
    known = [f"^{commit}" for commit in {*settled, start} if commit and git.find_commit(commit)]
    listed = _read_log(git, "--topo-order", f"--max-count={COMMITS_MAX + 1}", tip, *known)
    if len(listed) > COMMITS_MAX:
        raise TooLarge(f"the session has more than {COMMITS_MAX:,} commits", "merge its branch with git")
    own = [one._replace(changes=repository.list_changes(one.parent, one.id)) for one in reversed(listed)]
    return _remove_copies(repository, own, tip, start) if own and start else own


def find_pulled_commit(git: Git, target: GitHead, tip: str | None) -> str | None:
    """Return the newest commit that the session pulled from the target's upstream, if it descends from the target."""
    if not (target.branch and target.commit and tip) or tip == target.commit:
        return None
    remote = read_remotes(git).find_upstream(target.branch)
    pulled = find_shared_commit(git, tip, remote) if remote else None
    is_ahead = pulled and pulled != target.commit and find_shared_commit(git, pulled, target.commit) == target.commit
    return pulled if is_ahead else None


def _remove_copies(repository: ScratchRepository, own: list[OwnCommit], tip: str, start: str) -> list[OwnCommit]:
    """Drop the commits that were cherry-picked or rebased into the target, even if that changed their patch."""
    git, others = repository.origin, {}
    for other in _read_log(git, f"--max-count={_COMPARED_COMMITS_MAX}", start, f"^{tip}"):
        others[other.author, other.message.strip()] = other
    if not others:
        return own
    marked = git.run("rev-list", "--cherry-mark", "--right-only", "--no-merges", f"{start}...{tip}").split()

    def is_copied(commit: OwnCommit) -> bool:
        other = others.get((commit.author, commit.message.strip()))
        if other is None:
            return bool(commit.changes) and f"={commit.id}" in marked
        paths = {change.path for change in repository.list_changes(other.parent, other.id)}
        if paths != {change.path for change in commit.changes}:
            return False
        # Two agents can commit in the same second, with the same message and files.
        ours, theirs = _list_changed_lines(git, commit), _list_changed_lines(git, other)
        return ours == theirs or not ours.isdisjoint(theirs)

    return [commit for commit in own if not is_copied(commit)]


def _list_changed_lines(git: Git, commit: OwnCommit) -> set[tuple[str, ...]]:
    """Return the words of the lines that a commit adds or removes, since a hook may have changed their spacing."""
    patch = git.run("diff-tree", "--root", "--no-commit-id", "-r", "--unified=0", "--no-renames", commit.id)
    lines = (line for line in patch.split("\n") if line.startswith(("+", "-")) and not line.startswith(("+++", "---")))
    return {(line[0], *words) for line in lines if (words := _WORD.findall(line))}


def _read_log(git: Git, *arguments: str) -> list[OwnCommit]:
    records = (record.split("\n", 5) for record in git.run(*_LOG, _FORMAT, *arguments, "--").split("\0")[:-1])
    return [
        OwnCommit(commit, parent or None, (name, email, date), message, [])
        for commit, parent, name, email, date, message in records
    ]
