"""Which versions a restore means when it is given neither a number nor a time."""

from collections.abc import Mapping
from contextlib import suppress

from cortex import times
from cortex.code.trees.model import FileEntry
from cortex.code.versions import rows
from cortex.code.versions.model import FileVersion
from cortex.code.vfs.opening import VersionedTree, is_at_or_below
from cortex.errors import Unavailable

# Losses this close to a folder's last one count as one act, such as `git reset --hard; git clean -fd`.
SAME_ACT_SECONDS = 10


def find_previous(history: list[FileVersion]) -> FileVersion | None:
    """The last other content. An empty one comes last: a program that rewrites a file empties it first."""
    others = [each for each in history if each.blob and each.entry != history[0].entry]
    return min(others, key=lambda each: each.size == 0 and each.cause == "seen", default=None)


def select_last_losses(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """What the files at or below a path held that were last deleted, or reset to their committed content."""
    committed, losses = _list_committed(source), []
    for latest in _list_latest(source, path):
        if latest.entry in {None, committed.get(latest.path)}:
            history = source.list_history(latest.path)
            previous = find_previous(history)
            # Committing an edit also makes a file equal to its commit, but does not take it back to an older content.
            older = {each.entry for each in history if previous and each.version < previous.version}
            if previous and (not latest.blob or latest.entry in older):
                losses.append((latest.at, previous))
    if not losses:
        return {}
    since = times.later(max(at for at, _ in losses), seconds=-SAME_ACT_SECONDS)
    return {previous.path: previous for at, previous in losses if at >= since}


def select_wiped(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """The work that a removed worktree lost if its last change was a wipe: hosts clean one so that git removes it."""
    latest, committed, base = _list_latest(source, ""), _list_committed(source), _list_base(source)
    if not latest or any(each.entry not in {None, committed.get(each.path)} for each in latest):
        return {}
    if max(latest, key=lambda each: each.at).path not in (lost := select_last_losses(source, "")):
        return {}
    names = lost.keys() & {each.path for each in _list_latest(source, path)}
    return {name: lost[name] for name in names if lost[name].entry != base.get(name)}


def select_taken_by_removal(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """The files at or below a path that went first when a worktree was removed."""
    taken = source.store.select_taken_by_removal(source.row) if source.row else {}
    return {name: version for name, version in taken.items() if is_at_or_below(name, path)}


def select_own_work(
    source: VersionedTree, target: VersionedTree, files: dict[str, FileVersion]
) -> dict[str, FileVersion]:
    """Without the files that a worktree began with, or got by a merge or rebase: the target may have newer ones."""
    trees, ours, theirs = source.workspace.trees, source.tree.head.commit, target.tree.head.commit
    base = shared = _list_base(source)
    if trees.git and ours and theirs:
        with suppress(Unavailable):  # git has collected the worktree's branch
            shared = trees.open_commit(trees.git.find_merge_base(ours, theirs)).files
    return {name: each for name, each in files.items() if each.entry not in {base.get(name), shared.get(name)}}


def _list_latest(source: VersionedTree, path: str) -> list[FileVersion]:
    return rows.list_latest(source.store.db, source.row.id, path) if source.row else []


def _list_base(source: VersionedTree) -> Mapping[str, FileEntry]:
    return source.store.read_listing(source.row.base) if source.row else {}


def _list_committed(source: VersionedTree) -> Mapping[str, FileEntry]:
    try:
        return source.workspace.trees.open_commit(source.tree.head.commit).files
    except Unavailable:  # git has collected the commit
        return _list_base(source)
