"""The division of a worktree's commits into its own work, and commits that were pulled or are already merged."""

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from cortex.code.sessions.landing import LANDED_COMMITS_MAX, OWN_COMMITS_MAX, find_landed_commit
from cortex.code.trees.remotes import RemoteBranch, read_remotes
from cortex.errors import Unavailable
from cortex.git.program import Git, GitHead

_CACHED_ANSWERS = 512
_CACHED_OUTLINES = 64
_REFLOG_ENTRIES_MAX = 1_000
# No path starts with a slash. The other options undo what a user may have configured for `git log`.
_OUTLINE = (
    *("-c", "log.diffMerges=separate", "-c", "log.showRoot=true", "log", "--format=/%P", "--name-only", "-z", "-m"),
    *("--topo-order", "--no-renames", "--no-show-signature", "--no-notes", "--ignore-submodules=none"),
)
# The reflog messages of commands that write a new change, and of those that copy one during a rebase.
_AUTHORED = re.compile(r"commit(?! \(merge\))|cherry-pick|revert|am:")
_REWRITTEN = re.compile(r"[^:]*\((pick|reword|edit|squash|fixup|continue)\):")


class SessionHistory(NamedTuple):
    """The commits of a session that are not its remaining work.

    `settled` are the newest commits that it shares with the target, pulled from a remote, or had merged elsewhere.
    `shared` is the newest one whose changes the target has too. `was_landed` is true if the first settled commit was
    recognised by its content, after a squash or rebase.
    """

    settled: tuple[str, ...]
    shared: str | None
    was_landed: bool = False

    @property
    def is_target_behind(self) -> bool:
        return any(commit != self.shared for commit in self.settled)


class _Outline(NamedTuple):
    """The parents of each of some commits, newest first, and all the paths that those commits change."""

    parents: list[list[str]]
    paths: frozenset[str]


class LocalCommit(NamedTuple):
    """A commit that was created in a worktree. `is_authored` is false for a copy that a rebase made."""

    commit: str
    is_authored: bool


class Delivery(NamedTuple):
    """The last commit that a merge took from a worktree, and the target's commit after that merge."""

    original: str
    copy: str


class WorkLine(NamedTuple):
    """A worktree's branch, the reflogs that show the commits created there, and its merges, newest first."""

    branch: str | None
    reflogs: tuple[str, ...]
    deliveries: tuple[Delivery, ...] = ()

    def find_delivery(self, git: Git, commit: str | None, aimed: str | None) -> Delivery | None:
        """Return the merge that delivered the commits up to `commit`, if the history of `aimed` still has it."""
        matching = (one for one in self.deliveries if one.original == commit)
        return next((one for one in matching if is_ancestor(git, one.copy, aimed)), None)


def divide_history(git: Git, commit: str, line: WorkLine, target: GitHead) -> SessionHistory:
    """Divide the history of one of a session's commits. The target must have a commit."""
    aimed = str(target.commit)
    if commit == aimed:
        return SessionHistory((commit,), commit)
    remotes = read_remotes(git)
    others = tuple(one for one in remotes.branches if one.fetched and one.name != line.branch)
    return _divide(git, commit, line, aimed, remotes.find_upstream(target.branch), others)


def find_pulled_commits(git: Git, commit: str) -> tuple[str, ...]:
    """Return the newest ancestors of a commit, itself included, that were fetched from a remote."""
    return _find_frontier(git, commit, tuple(one.fetched for one in read_remotes(git).branches if one.fetched))


@lru_cache(_CACHED_ANSWERS)
def find_shared_commit(git: Git, one: str, *others: str) -> str | None:
    """Return the newest ancestor of `one` that any of `others` has, or None if there is none or git pruned a commit."""
    try:
        return one if one in others else git.run("merge-base", one, *others).strip() or None
    except Unavailable:
        if all(map(git.find_commit, (one, *others))):
            raise
        return None


@lru_cache(_CACHED_ANSWERS)
def list_local_commits(git: Git, line: WorkLine, _head: str) -> tuple[LocalCommit, ...] | None:
    """Return the commits that were created in a worktree, newest first, or None if git keeps no reflog for it."""
    entries = [entry for reflog in line.reflogs for entry in read_reflog(git, reflog)]
    created = (
        LocalCommit(commit, _AUTHORED.match(message) is not None)
        for commit, message in entries
        if _AUTHORED.match(message) or _REWRITTEN.match(message)
    )
    return tuple(created) if entries else None


def read_reflog(git: Git, reference: str) -> list[tuple[str, str]]:
    """Return the commit and the message of each entry, newest first."""
    options = ("--walk-reflogs", "--ignore-missing", f"--max-count={_REFLOG_ENTRIES_MAX}", "--format=%H %gs")
    lines = git.run("log", "--no-show-signature", *options, reference, "--").split("\n")[:-1]
    return [line.partition(" ")[::2] for line in lines]


def is_ancestor(git: Git | None, commit: str | None, other: str | None) -> bool:
    return bool(git and commit and other and find_shared_commit(git, commit, other) == commit)


def list_commits(git: Git, commit: str, excluded: Iterable[str], *options: str) -> list[str]:
    """Return the lines that `git rev-list` prints for the ancestors of `commit` that none of `excluded` has."""
    revisions = "".join([f"{commit}\n", *(f"^{other}\n" for other in excluded)])
    return git.run("rev-list", "--ignore-missing", *options, "--stdin", stdin=revisions.encode()).splitlines()


@lru_cache(_CACHED_ANSWERS)
def _divide(
    git: Git, commit: str, line: WorkLine, aimed: str, upstream: str | None, others: tuple[RemoteBranch, ...]
) -> SessionHistory:
    tips = tuple(dict.fromkeys(filter(None, (aimed, upstream))))
    if plain := _find_plain_start(git, commit, tips, others):
        return SessionHistory((plain,), plain)
    common = find_shared_commit(git, commit, aimed)
    if common is None or common == commit:
        return SessionHistory((common,) if common else (), common)
    frontier = _find_frontier(git, commit, tips) if len(tips) > 1 else (common,)
    if others := tuple(one for one in others if one.fetched not in tips):
        frontier = _add_pulled_branches(git, commit, line, frontier, others)
    start, *rest = sorted(frontier, key=lambda one: one == common)
    in_target = _find_landed(git, line, start, commit, aimed)
    landed = (upstream not in {None, aimed} and _find_landed(git, line, start, commit, str(upstream))) or in_target
    if is_ancestor(git, landed, in_target):
        landed = in_target
    settled = _drop_ancestors(git, (landed, *rest)) if landed else (start, *rest)
    return SessionHistory(settled, (start == common and in_target) or common, landed is not None)


def _find_landed(git: Git, line: WorkLine, start: str, commit: str, tip: str) -> str | None:
    """Find the newest landed commit. One that follows a delivery must have landed after it.

    Otherwise a revert could pass for the delivered commits before the reverted one.
    """
    landed = find_landed_commit(git, start, commit, tip)
    for original, copy in line.deliveries:
        if landed is None or landed == original:
            return landed
        if is_ancestor(git, start, original) and is_ancestor(git, original, landed) and is_ancestor(git, copy, tip):
            later = find_landed_commit(git, original, landed, tip, since=copy)
            return later or _find_landed(git, line, start, original, tip)
    return landed


def _find_plain_start(git: Git, commit: str, tips: tuple[str, ...], others: Sequence[RemoteBranch]) -> str | None:
    """Return the commit of the first tip at which a session branched off, if it has pulled and landed nothing since.

    This is the usual case, and it costs one git command for each session. Sessions share the results of the others.
    """
    own = _read_outline(git, commit, (*tips, *(str(one.fetched) for one in others)), OWN_COMMITS_MAX)
    if own is None or any(len(parents) != 1 for parents in own.parents):
        return None
    start = own.parents[-1][0] if own.parents else commit
    if find_shared_commit(git, start, tips[0]) != start:
        return None
    if start == commit:
        return start
    moves = (_read_outline(git, tip, (start,), LANDED_COMMITS_MAX, "--first-parent") for tip in tips if tip != start)
    return start if all(move and move.paths.isdisjoint(own.paths) for move in moves) else None


@lru_cache(_CACHED_OUTLINES)
def _read_outline(git: Git, commit: str, excluded: tuple[str, ...], limit: int, *options: str) -> _Outline | None:
    """Outline the ancestors of `commit` that none of `excluded` has. Return None if that is not possible in `limit`."""
    revisions = "".join([f"{commit}\n", *(f"^{other}\n" for other in excluded)]).encode()
    try:
        listing = git.run(*_OUTLINE, *options, f"--max-count={limit}", "--stdin", stdin=revisions)
    except Unavailable:  # git has pruned a commit, or a partial clone lacks a tree
        return None
    fields = [field.removeprefix("\n") for field in listing.split("\0")]
    parents = [field[1:].split() for field in fields if field.startswith("/")]
    paths = frozenset(field for field in fields if field and not field.startswith("/"))
    return _Outline(parents, paths) if len(parents) < limit else None


def _add_pulled_branches(
    git: Git, commit: str, line: WorkLine, frontier: tuple[str, ...], others: Sequence[RemoteBranch]
) -> tuple[str, ...]:
    """Extend a frontier over commits of other remote branches, but never over a commit that the worktree created."""

    def extend(branches: Iterable[RemoteBranch]) -> tuple[str, ...]:
        return _find_frontier(git, commit, (*frontier, *(str(one.fetched) for one in branches)))

    extended = extend(others)
    if set(extended) == set(frontier) or (local := list_local_commits(git, line, commit)) is None:
        return frontier
    gained = {one for tip in extended for one in list_commits(git, tip, frontier)}
    own = [f"--contains={one.commit}" for one in local if one.commit in gained]
    if not own:
        return extended
    stacked = git.run("for-each-ref", "--format=%(refname)", *own, "refs/remotes").split("\n")
    return extend(one for one in others if one.reference not in stacked)


@lru_cache(_CACHED_ANSWERS)
def _find_frontier(git: Git, commit: str, tips: tuple[str, ...]) -> tuple[str, ...]:
    """Return the newest ancestors of a commit, itself included, that one of `tips` has too."""
    if not tips:
        return ()
    lines = [] if commit in tips else list_commits(git, commit, tips, "--boundary")
    return _drop_ancestors(git, [line[1:] for line in lines if line.startswith("-")]) if lines else (commit,)


def _drop_ancestors(git: Git, commits: Sequence[str]) -> tuple[str, ...]:
    independent = git.run("merge-base", "--independent", *commits).split() if len(commits) > 1 else commits
    return tuple(commit for commit in commits if commit in independent)
