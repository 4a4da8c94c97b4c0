"""The series of commits that a merge will create, and the guards that apply to every one of them."""

from collections.abc import Callable, Collection, Sequence
from functools import cached_property
from typing import NamedTuple

from cortex.base.quoting import quote
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.merge.auto_resolved import describe_edits
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import read_available, read_entry
from cortex.code.sessions import own_commits, sides
from cortex.code.sessions.commits.drafting import DraftCommit, draft_commits, has_copied_work
from cortex.code.sessions.commits.final_files import (
    CommitTrees,
    StoredSides,
    compute_final_files,
    make_entangled_error,
    store_sides,
)
from cortex.code.sessions.commits.picking import CherryPicker, open_picker
from cortex.code.sessions.commits.scratch_repository import Entries
from cortex.code.sessions.commits.versions import VersionMerger
from cortex.code.sessions.history import is_ancestor
from cortex.code.sessions.own_commits import OwnCommit
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.submodules import has_submodule
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FOLLOW_CAUSE
from cortex.errors import Conflict
from cortex.git import paths
from cortex.git.model import SUBMODULE, FileEntry, PathChange, compare_files

_SUBJECT_CHARS_MAX = 60


class Series(NamedTuple):
    """The commits to create on `start`. `planned` has the files that the plan expects them to end with."""

    start: str | None
    drafts: list[DraftCommit]
    planned: Entries
    notes: list[str]
    auto_resolved: list[AutoResolution]
    # True if a commit is left out because an earlier merge or flush wrote its changes without committing them.
    is_incomplete: bool
    # The files of the base that have the user's uncommitted work, each with its path in the session.
    copied: dict[str, str]

    @property
    def final(self) -> Entries:
        return _list_final(self.drafts)


class SeriesDrafter:
    """Drafts the commits of one plan. `undecided` files have an open conflict with the target's uncommitted work."""

    def __init__(
        self,
        workspace: Workspace,
        merger: VersionMerger,
        plan: MergePlan,
        checkout: DiskTree,
        undecided: Collection[str],
    ) -> None:
        self._workspace = workspace
        self._merger = merger
        self._plan = plan
        self._checkout = checkout
        base, tree, _ = plan.trees
        heads = (plan.target, base, tree if plan.session.folder else base)
        self._commits = CommitTrees(*(workspace.trees.open_commit(one.head.commit) for one in heads))
        self._log = own_commits.read_session_log(workspace, plan.session, tree, plan.target)
        self._log.require_complete()
        self._own = [one for one in self._log.own if not one.is_copied]
        changes = [change for commit in self._log.plain for change in commit.changes]
        history = [change for commit in self._log.own for change in commit.changes]
        self._touched = {change.path for change in history}
        # Only git can deliver these paths, since a plan has no content for them.
        self._opaque = plan.passed.opaque | {one.path for one in changes if has_submodule(one.old, one.new)}
        self._refuse_unreadable()
        self._committed = sides.open_committed_base(workspace, plan.session, base)
        self._stored = store_sides(merger, plan, checkout, self._commits, self._committed, history, self._opaque)
        self._planned = compute_final_files(merger, plan, self._stored, self._commits.start, undecided)
        # Separating a file from the target's uncommitted work can take a resolution that the plan did not need.
        self._separated = {one.path: one for one in merger.auto_resolved}
        self._redirected: set[str] = set()

    def draft(self, check_cancelled: Callable[[], None]) -> Series:
        replay, plain = self._replay(check_cancelled)
        self._redirected = replay.redirected
        by_git = replay.final
        guarded = set(filter(self._is_guarded, {*by_git, *plain.final, *self._planned})) - self._plan.passed.untracked
        if stuck := sorted(self._list_stuck(replay) - guarded):
            raise Conflict(
                f"cannot commit: git cannot replay the session's changes to {name_some(stuck)}",
                "nothing was changed; resolve that with `git rebase` in the session",
            )
        doubtful = self._list_doubtful(by_git) | self._list_transient()
        replaced = _add_renamed(guarded | doubtful | replay.conflicted, replay, self._stored)
        replaced -= (self._opaque | self._plan.passed.driven) - guarded
        planned = {path: entry for path, entry in self._planned.items() if path in replaced}
        drafts = draft_commits(self._merger, self._own, self._commits, self._stored, planned, self._is_withheld)
        for draft, step in zip(drafts, replay.steps, strict=True):
            draft.files.update((one.path, one.new) for one in step if one.path not in replaced)
        notes = self._drop_replaced_secrets(drafts)
        self._guard_opaque_files(drafts)
        _refuse_displacement(self._commits.start.files, drafts)
        if self._log.plain and self._plan.decisions.strategy not in {"theirs", "force"}:
            excused = _add_renamed(guarded | plain.redirected | self._list_held_back(), plain, self._stored)
            _require_agreement(plain, self._commits.start.files, _list_final(drafts), excused)
        return self._describe(drafts, replay.unmerged - guarded, notes)

    def _replay(self, check_cancelled: Callable[[], None]) -> tuple[Replay, Replay]:
        """Replay the session's own commits, and those that a plain `git rebase` would choose."""
        if not self._log.plain:
            empty = Replay([[]], set(), set(), set())
            return empty, empty
        start, _, tip = self._commits
        uncommitted = {path: entry for path, entry in self._stored.session.items() if entry != tip.files.get(path)}
        edited = {change.path for change in self._workspace.changes(self._plan.trees.tree)}
        uncommitted = {path: one for path, one in uncommitted.items() if path in edited and not self._is_guarded(path)}
        repository = self._merger.repository
        transient = self._list_transient()

        def is_guarded(path: str) -> bool:
            return path in transient or self._is_guarded(path)

        with open_picker(repository.git, repository.algorithm) as picker:
            rebase = Rebase(picker, start.head.commit, tip.head.commit, uncommitted, is_guarded, check_cancelled)
            replay = rebase.replay(self._own)
            chosen = [one for one in self._log.plain if not one.is_copied]
            return replay, replay if chosen == self._own else rebase.replay(chosen)

    def _drop_replaced_secrets(self, drafts: list[DraftCommit]) -> list[str]:
        """Leave out the versions of secrets files that a later commit replaces, and return a note on them.

        A review of the result cannot show them. A draft's version may be merged, so its own content is checked.
        """
        final = _list_final(drafts)
        renames = self._stored.target_renames
        originals = {path: path for path in self._redirected} | {renames.get(one, one): one for one in self._secrets}
        dropped = set()
        for draft in drafts:
            for path in draft.files.keys() & originals.keys():
                entry = draft.files[path]
                if entry is None or entry == final[path]:
                    continue
                if is_secret_file(originals[path], self._merger.repository.read_version(path, entry) or b""):
                    del draft.files[path]
                    dropped.add(path)
        if not dropped:
            return []
        return [f"Left out the versions of secrets files that later commits replace: {name_some(sorted(dropped))}."]

    def _guard_opaque_files(self, drafts: list[DraftCommit]) -> None:
        """Keep secrets and the user's work out of the files that the plan has no content for."""
        passed = self._plan.passed
        base = self._plan.trees.base
        names = (passed.large | passed.untracked) & _list_final(drafts).keys()
        stored = self._merger.store(base, names & base.files.keys(), self._commits)
        copied = {path for path, entry in stored.items() if entry != self._committed.files.get(path)}
        if entangled := sorted(path for path in copied & passed.large if read_available(base, path) is not None):
            raise make_entangled_error(entangled, "uncommitted")
        for path in passed.untracked:
            if path in copied or self._is_withheld(path):
                for draft in drafts:
                    if draft.files.get(path):  # only the removal is committed
                        del draft.files[path]

    def _list_stuck(self, replay: Replay) -> set[str]:
        """Return the paths for which neither git nor the plan has a result."""
        passed = self._plan.passed
        stuck = replay.unmerged & (self._opaque | passed.driven)
        _, base, tip = self._commits
        changed = {path for path in passed.opaque | passed.driven if base.files.get(path) != tip.files.get(path)}
        last = {change.path: change.new for commit in self._log.own for change in commit.changes}
        # A replay skips merge commits, and with them any change that only they make.
        stuck.update((changed | passed.submodules) - last.keys())
        stuck.update(path for path in changed & passed.large if last.get(path) != tip.files.get(path))
        return stuck if self._log.has_merges else stuck & replay.unmerged

    def _list_doubtful(self, by_git: Entries) -> set[str]:
        """Return the files that differ from the plan because the replayed commits lack some of the session's work."""
        start = self._commits.start.files
        differing = {path for path, entry in self._planned.items() if entry != by_git.get(path, start.get(path))}
        if differing and self._is_history_complete():
            return differing - by_git.keys()
        return differing

    def _is_history_complete(self) -> bool:
        """Check whether the replayed commits lead from the plan's base to the session's last commit."""
        if self._log.has_merges or self._own != self._log.own:
            return False
        if self._plan.base.revision != self._plan.trees.base.revision:
            return False
        _, base, tip = self._commits
        return is_ancestor(self._workspace.trees.git, base.head.commit, tip.head.commit)

    def _is_guarded(self, path: str) -> bool:
        """Check whether the session's versions of a file may contain something that must not be committed."""
        if path in self._decided or path in self._plan.passed.withheld or self._is_forbidden(path):
            return True
        if path not in self._planned:
            return False
        return path in self._stored.temporary_paths or self._stored.base[path] != self._stored.committed[path]

    def _list_transient(self) -> set[str]:
        """Return the files that end up unchanged, but may have the user's work in the commits in between."""
        unchanged = {path for path, entry in self._planned.items() if entry == self._commits.start.files.get(path)}
        return unchanged & self._foreign

    def _list_held_back(self) -> set[str]:
        """Return the files that an earlier merge may have left out on purpose, and that a plain rebase brings back."""
        own = {commit.id for commit in self._log.own}
        earlier = {change.path for one in self._log.plain if one.id not in own for change in one.changes}
        merges = session_rows.list_merges(self._workspace.work_db, self._plan.session)
        decided = {decision.path for merge in merges for decision in merge.decisions}
        return {path for path in earlier if path in decided or path in self._foreign or is_secret_file(path)}

    def _is_withheld(self, path: str) -> bool:
        """Check whether a file that ends up unchanged must also stay out of the commits in between."""
        return path in self._foreign or path in self._decided or self._is_forbidden(path)

    def _is_forbidden(self, path: str) -> bool:
        if path in self._secrets or path in self._redirected:
            return True
        return not session_guards.may_write(self._plan.session, path)

    @cached_property
    def _secrets(self) -> set[str]:
        """The paths that hold a secrets file in one of the session's commits."""
        versions = {(change.path, change.new) for commit in self._own for change in commit.changes if change.new}
        return {path for path, entry in versions if is_secret_file(path, read_entry(self._commits.tip, entry) or b"")}

    @cached_property
    def _decided(self) -> set[str]:
        decided = {decision.path for decision in self._plan.decisions.applied if decision.choice != "accept"}
        return decided.union(self._plan.overwritten)

    @cached_property
    def _foreign(self) -> set[str]:
        """The files whose versions in the session's commits may be the user's."""
        workspace = self._workspace
        row = workspace.store.find_row(self._plan.trees.tree)
        query = "SELECT DISTINCT path FROM version WHERE tree = ? AND cause = ?"
        followed = {path for (path,) in workspace.work_db.execute(query, (row.id, FOLLOW_CAUSE))} if row else set()
        return followed | {change.path for change in workspace.changes(self._checkout)}

    def _refuse_unreadable(self) -> None:
        """Raise Conflict for a change that the plan could not see, or that belongs in another repository."""
        base, tree, _ = self._plan.trees
        start, started, tip = (commit.files for commit in self._commits)
        unseen = [
            paths.printable(path)
            for path in self._touched - self._opaque
            if paths.printable(path) != path
            or (
                (isinstance(tree, DiskTree) and path not in tree.files and tree.is_hidden(path))
                and tip.get(path) not in {started.get(path), start.get(path)}
            )
        ]
        if unseen:
            raise Conflict(
                f"cannot commit: Cortex cannot read {name_some(sorted(unseen))}, which the session's commits change",
                "add it to the session's sparse checkout, or merge the branch with git",
            )
        submodules = self._checkout.walker.repositories[""].tracked.submodules
        changed = (change.path for change in compare_files(base.files, self._plan.offered.files))
        if inside := [path for path in changed if paths.is_below(path, submodules)]:
            raise Conflict(f"cannot commit {name_some(inside)}: it belongs to a submodule", "merge without commits")

    def _describe(self, drafts: list[DraftCommit], conflicted: set[str], notes: list[str]) -> Series:
        start = self._commits.start.head.commit
        kept = [one for one in drafts if one.files or (one.source and not one.source.changes)]
        dropped = [one.source for one in drafts if one.source and one.source.changes and not one.files]
        notes += [f"Left out, since none of its changes remain to commit: {name_commit(one)}." for one in dropped]
        touched = {change.path for one in self._own for change in one.changes} - self._stored.target_renames.keys()
        final = _list_final(drafts)
        if left_out := sorted(touched - final.keys()):
            reasons = "your own uncommitted work, a secret, declined, or already committed"
            notes.append(f"Left out of the commits ({reasons}): {name_some(left_out)}.")
        notes += self._plan.passed.describe(final)
        if start != self._checkout.head.commit:
            notes.append(f"Includes the commits that the session pulled, up to {str(start)[:8]}.")
        unreported = (final.keys() & {*conflicted, *self._separated}) - {one.path for one in self._plan.auto_resolved}
        resolved = {path: one for path in sorted(unreported) if (one := self._describe_resolution(path, final[path]))}
        if rest := sorted(unreported - resolved.keys()):
            notes.append(f"Git could not replay every commit, so Cortex merged the last versions of {name_some(rest)}.")
        earlier = session_rows.list_merges(self._workspace.work_db, self._plan.session)
        is_incomplete = bool(dropped) and any(not one.commit for one in earlier)
        return Series(start, kept, self._planned, notes, list(resolved.values()), is_incomplete, self._list_copied())

    def _list_copied(self) -> dict[str, str]:
        stored = self._stored
        copied = (path for path in stored.base if has_copied_work(self._merger, self._commits, stored, path))
        return {path: stored.session_renames.get(path, path) for path in copied}

    def _describe_resolution(self, path: str, last: FileEntry | None) -> AutoResolution | None:
        """Name the lines that Cortex merged in the last version of a file. Return None if it has no changed text."""
        if path in self._separated:
            return self._separated[path]
        first = self._commits.start.files.get(path)
        if last is None or last == first:
            return None
        repository = self._merger.repository
        ours = repository.read_version(path, first) if first else b""
        merged = repository.read_version(path, last)
        if ours is None or merged is None or b"\0" in merged:
            return None
        return describe_edits(path, ours, merged)


def name_commit(commit: OwnCommit) -> str:
    subject = paths.printable(commit.message.partition("\n")[0])
    return f"{commit.id[:8]} {quote(subject, _SUBJECT_CHARS_MAX)}"


def _refuse_displacement(start: Entries, drafts: list[DraftCommit]) -> None:
    """Raise Conflict if a commit has a file and a folder at one path. Git's index would silently drop one of them."""
    files = set(start)
    for draft in drafts:
        added = {path for path, entry in draft.files.items() if entry and entry.mode != SUBMODULE} - files
        files -= {path for path, entry in draft.files.items() if entry is None}
        files |= added
        if added and (clashes := sorted(files & paths.list_folders(files))):
            raise Conflict(
                f"cannot commit: {name_some(clashes)} would be both a file and a folder in one of the commits",
                "nothing was changed; squash the session's commits, or run `git rebase` there",
            )


def _list_final(drafts: list[DraftCommit]) -> Entries:
    return {path: entry for draft in drafts for path, entry in draft.files.items()}


# Drafting the commits of a merge from git's replay of the session's commits. Git's version of each file goes into each
# commit. The planned version is used instead for a file in which git stops at a conflict, and for one that is guarded:
# it has the user's work, a secret or a decision, or is outside the write globs.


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


def _add_renamed(paths: Collection[str], replay: Replay, sides: StoredSides) -> set[str]:
    """Return the paths together with all others that their content may have moved to or from."""
    groups = [set(pair) for renames in (sides.session_renames, sides.target_renames) for pair in renames.items()]
    deleting = (step for step in replay.steps if any(one.new is None for one in step))
    groups += [{one.path for one in step if None in (one.old, one.new)} for step in deleting]
    related = set(paths)
    while joined := [group for group in groups if not (related.isdisjoint(group) or group <= related)]:
        related.update(*joined)
    return related


def _require_agreement(plain: Replay, start: Entries, delivered: Entries, guarded: Collection[str]) -> None:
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
