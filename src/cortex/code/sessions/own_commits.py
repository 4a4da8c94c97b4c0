"""Finding the commits that are a session's own, and the pulled commits that its target can fast-forward to."""

import re
from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.sessions.history import (
    Delivery,
    WorkLine,
    find_shared_commit,
    is_ancestor,
    list_commits,
    list_local_commits,
    read_reflog,
)
from cortex.code.sessions.landing import read_commit_changes
from cortex.code.trees.remotes import read_remotes
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import TooLarge
from cortex.git.git_layout import find_git_folders, read_text
from cortex.git.model import PathChange
from cortex.git.program import Git, GitHead

COMMITS_MAX = 1_000

# The target's newest commits that are searched for cherry-picks.
_COMPARED_COMMITS_MAX = 2_000
# This many commit ids fit in a command line on Windows.
_EARLIER_TIPS_MAX = 400
_LOG = ("log", "-z", "--no-show-signature", "--no-notes", "--encoding=UTF-8", "--date=raw", "--no-merges")
_CACHED_LOGS = 4
_FORMAT = "--format=%m%H%n%P%n%an%n%ae%n%ad%n%B"
# Git does not translate this message. It lists the newest commit first.
_SQUASH_MESSAGE = re.compile(r"^Squashed commit of the following:\s+commit ([0-9a-f]{40,64})", re.MULTILINE)


class OwnCommit(NamedTuple):
    """A commit of a session. `author` is a name, an email address and a date."""

    id: str
    parent: str | None
    author: tuple[str, str, str]
    message: str
    changes: list[PathChange]
    # True if the target has a commit with the same patch. `git rebase` skips such a commit.
    is_copied: bool = False

    @property
    def second(self) -> int:
        return int(self.author[2].partition(" ")[0])


class PendingCommits(NamedTuple):
    """The commits that the target lacks, oldest first and without merges.

    `plain` has all that were neither pulled from a remote nor delivered by an earlier merge. `own` also omits those
    that were squashed or merged elsewhere, and those that the session started from.
    """

    own: list[OwnCommit]
    plain: list[OwnCommit]
    has_merges: bool = False

    def require_complete(self) -> None:
        if len(self.own) > COMMITS_MAX:
            raise TooLarge(f"the session has more than {COMMITS_MAX:,} commits", "merge its branch with git")


def read_session_log(workspace: Workspace, session: CodeSession, tree: Tree, target: Tree) -> PendingCommits:
    git = workspace.trees.git
    tip = tree.head.commit
    if not (git and session.folder and tip) or tip == target.head.commit:
        return PendingCommits([], [])
    divided = sides.read_history(workspace, tree, target)
    settled = divided.settled if divided else ()
    started = sides.get_base_row(workspace, session).commit
    pulled = settled if divided and divided.is_target_behind else ()
    line = sides.make_work_line(workspace, Path(session.folder), session.branch)
    delivery = line.find_delivery(git, started, target.head.commit)
    return _read_session_log(git, tip, target.head.commit, (*settled, started), pulled, delivery)


def list_missing(git: Git, tip: str, aimed: str | None, excluded: Sequence[str] = ()) -> list[OwnCommit]:
    """Return the ancestors of `tip` that `aimed` lacks, in the order in which `git rebase` replays them."""
    span = ("--cherry-mark", "--right-only", f"{aimed}...{tip}") if aimed else (tip,)
    listed = _read_log(git, "--topo-order", f"--max-count={COMMITS_MAX + 1}", *span, *(f"^{one}" for one in excluded))
    return _add_changes(git, listed[::-1])


def find_twins(git: Git, commits: Sequence[OwnCommit], tip: str, aimed: str) -> dict[str, OwnCommit]:
    """Map commits to those of the target with the same author, date and subject. Their patches may differ."""
    others = _read_log(git, f"--max-count={_COMPARED_COMMITS_MAX}", aimed, f"^{tip}") if commits else []
    wanted = set(map(_identify, commits))
    twins = {_identify(one): one for one in _add_changes(git, [one for one in others if _identify(one) in wanted])}
    return {commit.id: twins[_identify(commit)] for commit in commits if _identify(commit) in twins}


def find_amended(
    git: Git, line: WorkLine, commits: Sequence[OwnCommit], started: str | None
) -> dict[str, list[OwnCommit]]:
    """Map each commit after `started` to the earlier versions that it replaced, oldest first."""
    ids = [commit.id for commit in commits]
    commits = commits[ids.index(started) + 1 :] if started in ids else commits
    if not commits:
        return {}
    replaced = _read_amends(git, line)
    amended = {}
    for commit in commits:
        chain = [commit.id]
        while chain[0] in replaced and replaced[chain[0]] not in chain:
            chain.insert(0, replaced[chain[0]])
        if len(chain) > 1:
            amended[commit.id] = _add_changes(git, _read_log(git, "--no-walk=unsorted", *chain[:-1]))
    first = commits[0]
    if started and first.parent != started and first.id not in amended:
        # A fixup, or a commit after `git reset --soft`, is no amend in the reflog.
        for old in _add_changes(git, _read_log(git, "--no-walk", "--ignore-missing", started)):
            if old.parent == first.parent and _is_rewrite(git, old, first):
                amended[first.id] = [old]
        amended = _find_rebased_in_place(git, commits, started) | amended
    return amended


def list_dropped(git: Git, line: WorkLine, tip: str, started: str | None, since_second: int) -> list[OwnCommit]:
    """Return the commits that `tip` no longer has: `started`, and those that its worktree has written since then."""
    local = {one.commit for one in list_local_commits(git, line, tip) or () if one.is_authored}
    wanted = {*local, started or tip} - {tip}
    if not wanted:
        return []
    revisions = "".join(f"{name}\n" for name in (*wanted, f"^{tip}")).encode()
    listed = _read_log(git, "--ignore-missing", f"--max-count={COMMITS_MAX}", "--stdin", stdin=revisions)
    recent = (one for one in listed if one.id == started or (one.id in local and one.second >= since_second))
    return _add_changes(git, list(recent))


def find_dropped_pull(git: Git, line: WorkLine, tip: str, started: str | None, aimed: str) -> str | None:
    """Return the target's newest commit that the session's branch gained after `started`, if `tip` no longer has it."""
    if not line.reflogs or aimed in {tip, started}:
        return None
    # Prefer the branch's reflog. HEAD's also has aborted rebases and visits to other branches.
    tips = [commit for commit, _ in reversed(read_reflog(git, line.reflogs[-1]))]
    # A worktree that is adopted after a reset starts at the commit to which it was reset, so its earlier tips count.
    if started in tips and not is_ancestor(git, started, aimed):
        tips = tips[tips.index(started) :]
    earlier = [commit for commit in dict.fromkeys(tips) if commit not in {tip, started}]
    pulled = find_shared_commit(git, aimed, *earlier[-_EARLIER_TIPS_MAX:]) if earlier else None
    if is_ancestor(git, pulled, started) or is_ancestor(git, pulled, tip):
        return None
    return pulled


def is_pull_taken_back(git: Git, line: WorkLine, tip: str, pulled: str) -> bool:
    """Check whether a branch has the same commits of `pulled` as just before it pulled that commit."""
    tips = [commit for commit, _ in read_reflog(git, line.reflogs[-1])][:_EARLIER_TIPS_MAX]
    forks = (find_shared_commit(git, pulled, commit) for commit in tips)
    before = next((older for newer, older in pairwise(forks) if newer == pulled != older), None)
    return before == find_shared_commit(git, pulled, tip)


def find_squashed_pull(git: Git, tree: Tree, commits: Sequence[OwnCommit], aimed: str) -> str | None:
    """Return the target's newest commit that `git merge --squash` brought in. Only its message shows that."""
    messages = [commit.message for commit in commits]
    if tree.root and (folders := find_git_folders(tree.root)):
        messages.append(read_text(folders.private / "SQUASH_MSG"))
    for squashed in reversed(_SQUASH_MESSAGE.findall("\n".join(messages))):
        pulled = find_shared_commit(git, aimed, squashed)
        if pulled and not is_ancestor(git, pulled, tree.head.commit):
            return pulled
    return None


def find_pulled_commit(git: Git, target: GitHead, tip: str | None) -> str | None:
    """Return the newest commit that the session pulled from the target's upstream, if it descends from the target."""
    if not (target.branch and target.commit and tip) or tip == target.commit:
        return None
    remote = read_remotes(git).find_upstream(target.branch)
    pulled = find_shared_commit(git, tip, remote) if remote else None
    is_ahead = pulled and pulled != target.commit and find_shared_commit(git, pulled, target.commit) == target.commit
    return pulled if is_ahead else None


def _list_undelivered(git: Git, tip: str, aimed: str, pulled: Sequence[str], delivery: Delivery) -> list[OwnCommit]:
    """Return the commits that `git rebase` would replay if the delivery had rebased the session's branch.

    A new commit can repeat the patch of a delivered one, as the revert of a revert does. That does not make it a copy.
    """
    excluded = [*pulled, delivery.original]
    commits = list_missing(git, tip, aimed, excluded)
    repeated = [one for one in commits if one.is_copied]
    if not repeated:
        return commits
    copied = {one.id for one in list_missing(git, tip, aimed, [*excluded, delivery.copy]) if one.is_copied}
    if not is_ancestor(git, delivery.original, tip):  # the session has rewritten delivered commits
        copied.update(find_twins(git, repeated, tip, aimed))
    return [one._replace(is_copied=one.id in copied) for one in commits]


@lru_cache(_CACHED_LOGS)
def _read_session_log(
    git: Git,
    tip: str,
    aimed: str | None,
    settled: tuple[str | None, ...],
    pulled: tuple[str, ...],
    delivery: Delivery | None,
) -> PendingCommits:
    if aimed and delivery:
        plain = _list_undelivered(git, tip, aimed, pulled, delivery)
    else:
        plain = list_missing(git, tip, aimed, pulled)
    lines = list_commits(git, tip, filter(None, (aimed, *settled)), "--parents")
    parents = {commit: rest for commit, *rest in map(str.split, lines)}
    own = [commit for commit in plain if commit.id in parents]
    return PendingCommits(own, plain, any(len(each) > 1 for each in parents.values()))


def _find_rebased_in_place(git: Git, commits: Sequence[OwnCommit], started: str) -> dict[str, list[OwnCommit]]:
    """Map commits to the ancestors of `started` that an interactive rebase replaced with them."""
    twins = find_twins(git, commits, commits[-1].id, started)
    replaced: dict[str, list[OwnCommit]] = {}
    parent = commits[0].parent
    for commit in commits:
        twin = twins.get(commit.id)
        if twin and twin.parent == parent:
            replaced[commit.id] = [twin]
            parent = twin.id
    return replaced


def _read_amends(git: Git, line: WorkLine) -> dict[str, str]:
    steps = pairwise(read_reflog(git, line.reflogs[0]) if line.reflogs else ())
    return {new: old for (new, message), (old, _) in steps if message.startswith("commit (amend)") and new != old}


def _is_rewrite(git: Git, old: OwnCommit, new: OwnCommit) -> bool:
    """Check whether a commit repeats at least half of another's lines, or its message and one of its files."""
    if {one.path for one in old.changes}.isdisjoint(one.path for one in new.changes):
        return False
    before, after = (_list_changed_lines(git, one) for one in (old, new))
    return old.message == new.message or 2 * len(before & after) >= len(before) > 0


def _list_changed_lines(git: Git, commit: OwnCommit) -> set[str]:
    patch = git.run("diff-tree", "--root", "--no-commit-id", "-r", "--unified=0", "--no-renames", commit.id)
    lines = (line for line in patch.split("\n") if line.startswith(("+", "-")) and not line.startswith(("+++", "---")))
    return {line for line in lines if any(map(str.isalnum, line))}


def _identify(commit: OwnCommit) -> tuple[str, ...]:
    return *commit.author, commit.message.partition("\n")[0]


def _add_changes(git: Git, commits: Sequence[OwnCommit]) -> list[OwnCommit]:
    changes = read_commit_changes(git, [(one.id, one.parent) for one in commits])
    return [
        one._replace(changes=changes[one.id]) if changes.get(one.id) else one._replace(is_copied=False)
        for one in commits
    ]


def _read_log(git: Git, *arguments: str, stdin: bytes = b"") -> list[OwnCommit]:
    listing = git.run(*_LOG, _FORMAT, *arguments, "--", stdin=stdin)
    records = (record.split("\n", 5) for record in listing.split("\0")[:-1])
    return [
        OwnCommit(commit[1:], parent or None, (name, email, date), message, [], commit[0] == "=")
        for commit, parent, name, email, date, message in records
    ]
