"""Dividing the files that git cannot replay among the session's commits, so that each keeps its own changes.

Each file is replayed forwards from the target's commit. From the first conflict on, its versions are derived backwards
from the final file instead. A resolution thus lands in the commit that conflicted, and the end is always as planned.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import NamedTuple

from cortex.code.sessions.commits.final_files import CommitTrees, StoredSides
from cortex.code.sessions.commits.scratch_repository import Entries
from cortex.code.sessions.commits.versions import VersionMerger
from cortex.code.sessions.own_commits import OwnCommit
from cortex.git.model import FileEntry


class DraftCommit(NamedTuple):
    """A commit to create. `source` is None for the session's uncommitted work."""

    source: OwnCommit | None
    files: dict[str, FileEntry | None]


class _Edit(NamedTuple):
    """One commit's change to a file. Unless `is_own`, it cannot be separated from the user's copied work."""

    position: int
    old: FileEntry | None
    new: FileEntry | None
    is_own: bool = True


def draft_commits(
    merger: VersionMerger,
    own: Sequence[OwnCommit],
    commits: CommitTrees,
    sides: StoredSides,
    final: Entries,
    is_withheld: Callable[[str], bool],
) -> list[DraftCommit]:
    """Return a draft for each commit, and one for uncommitted work. A withheld file appears only if it is changed."""
    drafts = [DraftCommit(source, {}) for source in (*own, None)]
    edits = _list_edits(merger, own, commits, sides, final)
    for path, last in final.items():
        current = commits.start.files.get(path)
        if current == last and is_withheld(path):
            continue
        steps = edits[path] or [_Edit(len(own), current, last)]
        for edit, version in zip(steps, _replay(merger, path, steps, current, last), strict=True):
            if version != current:
                drafts[edit.position].files[path] = current = version
    return drafts


def has_copied_work(merger: VersionMerger, commits: CommitTrees, sides: StoredSides, path: str) -> bool:
    """Check whether the base has uncommitted work in a file, and the target has not committed it since."""
    start = commits.start.files.get(sides.target_renames.get(path, path))
    return merger.merge(path, sides.committed[path], start, sides.base[path]) != (start, True)


def _list_edits(
    merger: VersionMerger, own: Sequence[OwnCommit], commits: CommitTrees, sides: StoredSides, final: Entries
) -> dict[str, list[_Edit]]:
    raw: dict[str, list[_Edit]] = defaultdict(list)
    for position, commit in enumerate(own):
        for change in (change for change in commit.changes if change.path in sides.session):
            raw[change.path].append(_Edit(position, change.old, change.new))
    for path, entry in sides.session.items():
        if entry != commits.tip.files.get(path):
            raw[path].append(_Edit(len(own), commits.tip.files.get(path), entry))
    origins = {new: old for old, new in sides.session_renames.items() if old in sides.base} | sides.temporary_paths
    edits: dict[str, list[_Edit]] = defaultdict(list)
    for path, steps in raw.items():
        origin = origins.get(path, path)
        place = sides.target_renames.get(path, path)
        if place in final:
            edits[place] += _remove_copied_work(merger, path, steps, commits, sides, origin)
    return defaultdict(list, {path: sorted(steps, key=lambda edit: edit.position) for path, steps in edits.items()})


def _remove_copied_work(
    merger: VersionMerger, path: str, edits: list[_Edit], commits: CommitTrees, sides: StoredSides, origin: str
) -> list[_Edit]:
    """Undo in each version the uncommitted work that the session started with, unless the target has committed it."""
    if not has_copied_work(merger, commits, sides, origin):
        return edits
    copied = sides.base[origin]
    committed = sides.committed[origin]
    cleaned = []
    for edit in edits:
        old, new = (
            merger.merge(path, copied, committed, version) if version or not copied else None
            for version in (edit.old, edit.new)
        )
        is_own = all(one is None or one.is_clean for one in (old, new))
        cleaned.append(_Edit(edit.position, old.entry if old else None, new.entry if new else None, is_own))
    return [edit for edit in cleaned if edit.old != edit.new or not edit.is_own]


def _replay(
    merger: VersionMerger, path: str, edits: list[_Edit], first: FileEntry | None, last: FileEntry | None
) -> list[FileEntry | None]:
    """Return the file's version after each edit. The final one is `last`."""
    versions = [first]
    for edit in edits:
        merged = merger.merge(path, edit.old, versions[-1], edit.new) if edit.is_own else None
        if merged is None or not merged.is_clean:
            break
        versions.append(merged.entry)
    else:
        if versions[-1] == last:
            return versions[1:]
        versions = [first]  # the merge changed more than these edits, as when it followed a rename
    later = [last]
    for edit in reversed(edits[len(versions) :]):
        is_reached = later[-1] == versions[-1]  # the target already has the earlier edits
        later.append(later[-1] if is_reached or not edit.is_own else _undo(merger, path, edit, later[-1]))
    return versions[1:] + later[::-1]


def _undo(merger: VersionMerger, path: str, edit: _Edit, version: FileEntry | None) -> FileEntry | None:
    return merger.merge(path, edit.new, version, edit.old).entry
