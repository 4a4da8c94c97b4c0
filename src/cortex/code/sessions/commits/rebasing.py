"""Drafting the commits of a merge from git's replay of the session's commits.

Git's version of each file goes into each commit. The planned version is used instead for a file in which git stops at
a conflict, and for one that is guarded: it has the user's work, a secret or a decision, or is outside the write globs.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from cortex.code.merge.versions import Three
from cortex.code.sessions.commits.final_files import StoredSides
from cortex.code.sessions.commits.picking import CherryPicker
from cortex.code.sessions.commits.scratch_repository import Entries
from cortex.code.sessions.own_commits import OwnCommit
from cortex.code.trees.model import name_some
from cortex.errors import Conflict
from cortex.git.model import FileEntry, PathChange


class Replay(NamedTuple):
    """The changes that git made for each commit and then for the uncommitted work.

    `unmerged` are the paths at which git stopped. `conflicted` also has the others that such a conflict may affect.
    `redirected` are the paths to which git carried a guarded file's changes, by following the target's renames.
    """

    steps: list[list[PathChange]]
    unmerged: set[str]
    conflicted: set[str]
    redirected: set[str]

    @property
    def final(self) -> dict[str, FileEntry | None]:
        return {change.path: change.new for step in self.steps for change in step}

    @property
    def original(self) -> dict[str, FileEntry | None]:
        return {change.path: change.old for step in reversed(self.steps) for change in step}


class Rebase(NamedTuple):
    """A rebase onto the commit `start`, of a session that has `uncommitted` files on top of its commit `tip`."""

    picker: CherryPicker
    start: str | None
    tip: str | None
    uncommitted: Entries
    is_guarded: Callable[[str], bool]
    check_cancelled: Callable[[], None]

    def replay(self, commits: Sequence[OwnCommit]) -> Replay:
        picker = self.picker
        trees = picker.find_trees([self.start, self.tip, *(name for one in commits for name in (one.parent, one.id))])
        pairs = [(trees[one.parent], trees[one.id]) for one in commits]
        pairs.append((trees[self.tip], picker.edit_tree(trees[self.tip], self.uncommitted)))
        replay = Replay([], set(), set(), set())
        current = trees[self.start]
        originals = [*(one.changes for one in commits), picker.list_changes(*pairs[-1])]
        for (old, new), original in zip(pairs, originals, strict=True):
            self.check_cancelled()
            pick = picker.pick(Three(old, current, new))
            changes = picker.list_changes(current, pick.tree)
            replay.steps.append(changes)
            replay.unmerged.update(pick.conflicts)
            replay.conflicted.update(pick.conflicts)
            if any(None in (one.ours, one.theirs) for one in pick.conflicts.values()):
                # A conflict between names also concerns paths that git does not mark.
                related = (*changes, *original)
                replay.conflicted.update(one.path for one in related if None in (one.old, one.new))
            if moved := {one.path for one in changes} - {one.path for one in original}:
                replay.redirected.update(moved & self._trace_guarded(Three(old, current, new), original, pick.tree))
            current = pick.tree
        return replay

    def _trace_guarded(self, trees: Three[str], original: list[PathChange], result: str) -> set[str]:
        """Return the paths at which the result of a pick depends on the commit's guarded files."""
        restored = {one.path: one.old for one in original if self.is_guarded(one.path)}
        if not restored:
            return set()
        without = self.picker.pick(Three(trees.base, trees.ours, self.picker.edit_tree(trees.theirs, restored)))
        return {change.path for change in self.picker.list_changes(without.tree, result)}


def add_renamed(paths: Collection[str], replay: Replay, sides: StoredSides) -> set[str]:
    """Return the paths together with all others that their content may have moved to or from."""
    groups = [set(pair) for renames in (sides.session_renames, sides.target_renames) for pair in renames.items()]
    deleting = (step for step in replay.steps if any(one.new is None for one in step))
    groups += [{one.path for one in step if None in (one.old, one.new)} for step in deleting]
    related = set(paths)
    while joined := [group for group in groups if not (related.isdisjoint(group) or group <= related)]:
        related.update(*joined)
    return related


def require_agreement(plain: Replay, start: Entries, delivered: Entries, guarded: Collection[str]) -> None:
    """Raise Conflict if a plain `git rebase` succeeds with other files than the ones about to be delivered."""
    if plain.conflicted:
        return
    original = {**start, **plain.original}
    by_git = original | plain.final
    differing = [
        path
        for path in sorted({*plain.final, *delivered})
        if path not in guarded and by_git.get(path) != delivered.get(path, original.get(path))
    ]
    if differing:
        raise Conflict(
            f"cannot commit: `git rebase` would give another version of {name_some(differing)} than the session's "
            "changes do, since a commit was amended, dropped, copied or edited during a merge",
            "nothing was changed; see `cortex session preview --patch`, and pass `--strategy theirs` to commit that, "
            "or run `git rebase` in the session to get git's version",
        )
