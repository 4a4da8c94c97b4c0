"""Flush planning, which decides for each path whether to write it, skip it or report a conflict."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from cortex.code.context import JobContext
from cortex.code.flush.destinations import Destination, FlushOrder, open_destination
from cortex.code.flush.jobs import FlushJob
from cortex.code.flush.model import FileAction, FlushConflict, FlushedFile, FlushReport
from cortex.code.flush.sources import open_source
from cortex.code.journal import targets
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.references import find_rival_migrations
from cortex.code.sessions.merged_lines import add_updated_lines, locate_merged_lines
from cortex.code.trees.spelling import FoldedPaths
from cortex.code.workspaces.access import JobTarget, use_workspace
from cortex.errors import Unavailable
from cortex.git import paths
from cortex.git.model import FileEntry, PathChange, compare_files


class FlushPlan:
    """The changes and conflicts of a flush. `diverged` lists the conflicts that would overwrite the target's edits."""

    def __init__(self, target: Destination) -> None:
        self.target = target
        self.source = target.source
        self.workspace = target.workspace
        self.changes: list[PathChange] = []
        self.diverged: list[PathChange] = []
        self._agreed: list[str] = []
        self._marks = target.marks.read(self.workspace.work_db)
        self.merged_lines = target.marks.read_merged_lines(self.workspace.work_db)
        edited = {change.path for change in compare_files(self.source.base.files, self.source.content.files)}
        edited.update(self._marks)
        self._uncommitted = target.list_uncommitted() - self._marks.keys()
        edited.update(path for path in self._uncommitted if self.source.was_merged_before(self.workspace.work_db, path))
        self._left_out = sorted(self._uncommitted - edited)
        for path in sorted(edited | target.list_inherited()):
            targets.check_path(path)
            self._decide(PathChange(path, target.find_entry(path), self.source.content.files.get(path)), edited)
        self._doubts = {**self._hold_rival_migrations(), **self.source.doubts}
        self.conflicts = [*map(self._describe_conflict, self.diverged), *self._find_obstacles()]

    @property
    def digest(self) -> str:
        """A hash of the target's name and of the old and new version of each changed file."""
        return hashlib.blake2b(msgspec.json.encode([self.target.name, self.changes]), digest_size=8).hexdigest()

    def find_ancestor(self, path: str) -> FileEntry | None:
        """Return the last version of a path that both sides had."""
        return self._marks[path].in_tree if path in self._marks else self.source.base.files.get(path)

    def make_order(self, actor: str, job: FlushJob[Any]) -> FlushOrder:
        changed = {change.path: self.find_ancestor(change.path) for change in self.changes}
        authors = self.source.list_authors(self.workspace.work_db, changed) or [self.source.owner or actor]
        return FlushOrder(self.changes, [*changed, *self._agreed], actor, job.lock_tokens, authors)

    def make_report(self, order: FlushOrder) -> FlushReport:
        return FlushReport(
            tree=self.source.name,
            folder=None if self.target.branch else self.target.name,
            branch=self.target.branch,
            plan=self.digest,
            files=[FlushedFile(change.path, _name_change(change.old, change.new)) for change in self.changes],
            conflicts=self.conflicts,
            authors=list(order.authors),
            secrets=list(self.source.secrets),
            submodules=list(self.source.submodules),
            untracked=list(self.source.untracked),
            uncommitted=[change.path for change in self.changes if change.path in self._uncommitted],
            left_out=self._left_out,
            auto_resolved=self._list_auto_resolved(),
        )

    def _list_auto_resolved(self) -> list[AutoResolution]:
        resolved = list(self._locate_resolutions())
        if session := self.source.session:
            resolved = add_updated_lines(self.workspace, session, self.source.content, self.target.tree, resolved)
        changed = {change.path for change in self.changes}
        return [one for one in resolved if one.path in changed]

    def _locate_resolutions(self) -> Iterator[AutoResolution]:
        for change in self.changes:
            merged = self.merged_lines.get(change.path)
            if merged is None or change.new is None:
                continue
            lines = merged.lines
            if change.new.blob != merged.blob:
                lines = locate_merged_lines(self.source.tree, merged, self.source.content.read(change.path))
            yield AutoResolution(change.path, lines)

    def _decide(self, change: PathChange, edited: set[str]) -> None:
        mark = self._marks.get(change.path)
        if change.old == change.new or mark == (change.new, change.old):
            self._agreed.append(change.path)
        elif change.path in self.source.doubts and not mark:
            self.diverged.append(change)
        elif self.target.is_untouched(change.path, change.old) or (mark and mark.in_target == change.old):
            self.changes.append(change)
        elif change.path in edited and change.new != self.find_ancestor(change.path):
            self.diverged.append(change)

    def _hold_rival_migrations(self) -> dict[str, str]:
        """Add new migrations to `diverged` if the target already uses their version number. Return the reasons."""
        added = {change.path for change in self.changes if change.old is None and change.path not in self._marks}
        if not added:
            return {}
        deleted = {change.path for change in self.changes if change.new is None}
        trees = Three(self.source.base, self.target.tree, self.source.content)
        reasons = {
            own: f"the target's new {other} has the same {version}; renumber one of them"
            for other, own, version in find_rival_migrations(trees, added | (trees.ours.files.keys() - deleted))
        }
        self.diverged += [change for change in self.changes if change.path in reasons]
        self.changes = [change for change in self.changes if change.path not in reasons]
        return reasons

    def _describe_conflict(self, change: PathChange) -> FlushConflict:
        if reason := self._doubts.get(change.path):
            return FlushConflict(change.path, reason)
        ancestor = self.find_ancestor(change.path)
        ours = _name_change(ancestor, change.new)
        theirs = _name_change(ancestor, change.old)
        return FlushConflict(change.path, f"{ours} in the tree and {theirs} in the target")

    def _find_obstacles(self) -> Iterator[FlushConflict]:
        deletions = (change.path for change in (*self.changes, *self.diverged) if change.new is None)
        deleted = FoldedPaths(deletions, self.target.fold)
        for change in self.changes:
            if change.old is None and (obstacle := self.target.find_obstacle(change.path, deleted)):
                yield FlushConflict(change.path, f"{paths.printable(obstacle)} is in the way; move or delete one")


@contextmanager
def open_plan(ctx: JobContext, place: JobTarget, job: FlushJob[Any]) -> Iterator[FlushPlan]:

    def make_plan() -> FlushPlan:
        source = open_source(workspace, place)
        return FlushPlan(open_destination(ctx, workspace, source, job))

    with use_workspace(ctx, place.record) as workspace:
        try:
            yield workspace.retry(make_plan)
        except OSError as error:
            raise Unavailable(f"cannot read or write a file: {error}", "nothing was flushed") from None


def _name_change(old: FileEntry | None, new: FileEntry | None) -> FileAction:
    return "deleted" if new is None else "changed" if old else "added"
