"""The conflicts of one merge, and their resolution by stored decisions or a strategy."""

import hashlib
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from cortex.code.merge.worktree.drafts import read_shareable
from cortex.code.merge.worktree.model import TreeConflict
from cortex.code.model import ConflictResolution, MergeStrategy
from cortex.code.syntax.decoding import decode_source, is_binary
from cortex.code.trees.tree import Tree


class MergeDecisions:
    """The conflicts of a merge. Stored resolutions apply first. The strategy decides the rest, as `author`."""

    def __init__(
        self, strategy: MergeStrategy = "auto", author: str = "", resolutions: Iterable[ConflictResolution] = ()
    ) -> None:
        self.strategy = strategy
        self.open: list[TreeConflict] = []
        self.resolved: list[TreeConflict] = []
        self.applied: list[ConflictResolution] = []
        self._author = author
        self._resolutions = {resolution.conflict: resolution for resolution in resolutions}

    def decide(self, path: str, kind: str, reason: str, subject: object, **details: Any) -> ConflictResolution | None:
        """Record a conflict, and return its resolution if it has one.

        `subject` must contain everything that a decision depends on. `details` are further fields of `TreeConflict`.
        """
        digest = hashlib.blake2b(ascii((path, kind, subject)).encode(), digest_size=6).hexdigest()
        conflict = TreeConflict(id=digest, path=path, kind=kind, reason=reason, **details)
        resolution = self._resolutions.get(digest)
        if resolution is None or resolution.choice not in conflict.choices:
            resolution = self._apply_strategy(conflict)
        if resolution:
            self.applied.append(resolution)
            self.resolved.append(replace(conflict, resolution=resolution.choice, resolved_by=resolution.author))
        else:
            self.open.append(conflict)
        return resolution

    def list_stale(self) -> list[ConflictResolution]:
        """Return the stored resolutions whose conflict did not occur."""
        used = {conflict.id for conflict in self.resolved}
        return [resolution for digest, resolution in self._resolutions.items() if digest not in used]

    def _apply_strategy(self, conflict: TreeConflict) -> ConflictResolution | None:
        if conflict.kind == "markers":  # leftover markers are never a real change, so even `force` rejects them
            return None
        wanted = ("theirs", "accept") if self.strategy == "force" else (self.strategy,)
        choice = next((choice for choice in conflict.choices if choice in wanted), None)
        return ConflictResolution(conflict.id, conflict.path, choice, self._author) if choice else None


def show_content(content: bytes | None) -> str | None:
    return None if content is None or is_binary(content) else decode_source(content)


def show_files(trees: Iterable[Tree], paths: Iterable[str | None]) -> dict[str, str | None]:
    texts = map(show_content, map(read_shareable, trees, paths, strict=False))
    return dict(zip(("base", "ours", "theirs"), texts, strict=True))
