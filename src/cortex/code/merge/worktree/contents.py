"""Merging the content of a file that both sides kept, possibly at different paths."""

import posixpath
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from cortex.code.merge.lock_files import advise_on_lock_file, is_regenerated
from cortex.code.merge.resolution import list_auto_resolved, resolve_by_choice, resolve_with_text
from cortex.code.merge.results import AutoResolution, FileMerge, MergeConflict, Side
from cortex.code.merge.tokens import quote_code
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.decisions import MergeDecisions, show_content, show_files
from cortex.code.merge.worktree.drafts import read_available, read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.merge.worktree.moved_symbols import MovedSymbols
from cortex.code.trees.tree import Tree
from cortex.code.units import MODULE_UNIT
from cortex.code.workspaces.workspace import Workspace
from cortex.git import paths
from cortex.git.blobs import hash_blob
from cortex.git.model import LINK, FileEntry

# In these languages the files of a folder see each other's names without imports.
_PACKAGE_SUFFIXES = (".go", ".java", ".kt", ".cs")


class MergedContent(NamedTuple):
    """An entry of the merged tree, and a function that reads its content."""

    entry: FileEntry
    read: Callable[[], bytes]


class ContentMerger:
    """Merges the files of three trees. `places` is a file's path in each tree. An open conflict keeps our version."""

    def __init__(self, workspace: Workspace, trees: Three[Tree], files: FileMerger, decisions: MergeDecisions) -> None:
        self.trees = trees
        self.decisions = decisions
        self.warnings: list[str] = []
        self.auto_resolved: list[AutoResolution] = []
        self.fold = workspace.trees.fold
        self._workspace = workspace
        self._files = files
        self._moves = {side: MovedSymbols(workspace, trees.base, trees.get(side)) for side in ("ours", "theirs")}

    def list_entries(self, places: Three[str | None]) -> Three[FileEntry | None]:
        return Three(*(tree.files[path] if path else None for tree, path in zip(self.trees, places, strict=True)))

    def take_side(self, places: Three[str | None], side: Side) -> MergedContent:
        tree = self.trees.get(side)
        path = places.get(side)
        assert path is not None
        return MergedContent(tree.files[path], partial(tree.read, path))

    def choose_side(self, places: Three[str | None], kind: str, reason: str) -> Side:
        """Record a conflict over the whole file, and return the side that wins it."""
        path = places.theirs or places.ours or ""
        subject = (places, self.list_entries(places))
        resolution = self.decisions.decide(path, kind, reason, subject, **show_files(self.trees, places))
        return "theirs" if resolution and resolution.choice == "theirs" else "ours"

    def merge(self, path: str, places: Three[str | None]) -> MergedContent:
        entries = self.list_entries(places)
        if entry := entries.merge_trivially():
            return self.take_side(places, "ours" if entry == entries.ours else "theirs")
        modes = entries.map(lambda entry: entry.mode if entry else 0)
        blobs = entries.map(lambda entry: entry.blob if entry else "")
        if LINK in modes:
            return self._take_winner(places, "link", "both sides changed a path that is or was a symbolic link")
        mode = modes.merge_trivially() or modes.get(
            self.choose_side(places, "mode", "both sides added the file, and only one made it executable")
        )
        if blob := blobs.merge_trivially():
            merged = self.take_side(places, "ours" if blob == blobs.ours else "theirs")
        else:
            merged = self._merge_bytes(path, places)
        return MergedContent(FileEntry(merged.entry.blob, mode), merged.read)

    def _take_winner(self, places: Three[str | None], kind: str, reason: str) -> MergedContent:
        return self.take_side(places, self.choose_side(places, kind, reason))

    def _merge_bytes(self, path: str, places: Three[str | None]) -> MergedContent:
        if self._files.is_declared_binary(path):
            return self._take_winner(places, "binary", "both sides changed a file that git's attributes mark as binary")
        base, ours, theirs = map(read_shareable, self.trees, places, strict=True)
        if ours is None or theirs is None or (places.base and base is None):
            if (content := self._merge_secrets_file(path, places)) is not None:
                return self._wrap(content)
            reason = "both sides changed the file, and a version of it is too large, secret or no longer stored"
            return self._take_winner(places, "unreadable", reason)
        merge = self._run_merger(MergeOrder(path, base or b"", ours, theirs))
        if merge is None:
            return self._take_winner(places, "limit", "the merge of the file ran out of time or memory")
        if merge.conflicts and merge.conflicts[0].kind == "binary":
            return self._take_winner(places, "binary", merge.conflicts[0].reason)
        if merge.conflicts and (advice := advise_on_lock_file(path, in_session=True)):
            if is_regenerated(Three(base or b"", ours, theirs)):
                return self._take_regenerated(path, places)
            reasons = [advice] * len(merge.conflicts)
        else:
            reasons = [self._explain(places.base, conflict) for conflict in merge.conflicts]
        self.warnings += [f"{path}: {one.message}" for one in merge.warnings]
        if self.decisions.strategy == "manual" and not merge.conflicts:
            return self._review(path, places, merge)
        for conflict, reason in zip(merge.conflicts, reasons, strict=True):
            merge = self._resolve_conflict(path, merge, replace(conflict, reason=reason))
        self.auto_resolved += list_auto_resolved(merge, path)
        return self._wrap(merge.content)

    def _take_regenerated(self, path: str, places: Three[str | None]) -> MergedContent:
        """Decide a lock file as a whole, since mixing its versions could repeat entries."""
        reason = "the session's lock file already has the target's changes; take theirs"
        resolution = self.decisions.decide(path, "both_changed", reason, self.list_entries(places))
        return self.take_side(places, "theirs" if resolution and resolution.choice == "theirs" else "ours")

    def _explain(self, path: str | None, conflict: MergeConflict) -> str:
        """Return a conflict's reason, with the new name or file of the symbol that it is about."""
        clauses = [
            f"{side} {move.verb} {name} to {move.destination}"
            for side, moves in self._moves.items()
            for move in moves.list_from(path)
            if (name := quote_code(move.old.unit.name.encode())) in conflict.reason
            or move.old.unit.qualified_name == conflict.unit
        ]
        return "; ".join([conflict.reason, *clauses])

    def _merge_secrets_file(self, path: str, places: Three[str | None]) -> bytes | None:
        """Merge a secrets file only if it merges cleanly, because conflicts and warnings would quote its content."""
        base, ours, theirs = map(read_available, self.trees, places, strict=True)
        if base is None or ours is None or theirs is None or self.decisions.strategy == "manual":
            return None
        merge = self._files.merge(MergeOrder(path, base, ours, theirs))
        if merge is None or merge.conflicts or merge.warnings:
            return None
        self.auto_resolved += list_auto_resolved(merge, path)
        return merge.content

    def _run_merger(self, order: MergeOrder) -> FileMerge | None:
        merge = self._files.merge(order)
        if merge and order.path.endswith(_PACKAGE_SUFFIXES) and any(one.kind == "reference" for one in merge.conflicts):
            return self._files.merge(replace(order, package_names=self._list_package_names(order.path)))
        return merge

    def _list_package_names(self, path: str) -> tuple[str, ...]:
        """Return the top-level names in the folder's changed files. A definition may have moved to one of them."""
        folder = paths.parent(path)
        suffix = posixpath.splitext(path)[1]
        return tuple(
            unit.name
            for tree in (self.trees.ours, self.trees.theirs)
            for other, entry in tree.files.items()
            if other != path and other.endswith(suffix) and paths.parent(other) == folder
            if entry != self.trees.base.files.get(other)
            for unit in self._workspace.units_of(tree, other, entry.blob)
            if unit.parent == MODULE_UNIT and unit.kind != "method"
        )

    def _resolve_conflict(self, path: str, merge: FileMerge, conflict: MergeConflict) -> FileMerge:
        texts = {name: getattr(conflict, name) for name in ("base", "ours", "theirs", "proposal")}
        resolution = self.decisions.decide(
            path,
            conflict.kind,
            conflict.reason,
            (conflict.base_lines.start, texts),
            unit=conflict.unit,
            line=conflict.theirs_lines.start,
            choices=(*(name for name, text in texts.items() if text is not None), "text"),
            **texts,
        )
        if resolution is None:
            return resolve_by_choice(merge, conflict.number, "ours")
        if resolution.choice == "text":
            return resolve_with_text(merge, conflict.number, resolution.text or "")
        assert resolution.choice != "accept"
        return resolve_by_choice(merge, conflict.number, resolution.choice)

    def _review(self, path: str, places: Three[str | None], merge: FileMerge) -> MergedContent:
        resolution = self.decisions.decide(
            path,
            "manual",
            "both sides changed the file; the proposal has both edits",
            self.list_entries(places),
            proposal=show_content(merge.content),
            choices=("ours", "theirs", "proposal", "text"),
            **show_files(self.trees, places),
        )
        if resolution and resolution.text is not None:
            return self._wrap(merge.text_format.encode(resolution.text.replace("\r\n", "\n")))
        if resolution and resolution.choice == "proposal":
            self.auto_resolved += list_auto_resolved(merge, path)
            return self._wrap(merge.content)
        return self.take_side(places, "theirs" if resolution and resolution.choice == "theirs" else "ours")

    def _wrap(self, content: bytes | None) -> MergedContent:
        assert content is not None, "every conflict of the file was resolved"
        return MergedContent(FileEntry(hash_blob(content, self._workspace.trees.algorithm)), lambda: content)
