"""The user's uncommitted work that a session dropped before a merge, and has had again since.

That merge took the work out of the base, so after `git stash pop` or a revert it would count as the session's. The user
may change the work meanwhile. The merge therefore stores two snapshots of those files, with and without the work.
"""

import re
from collections.abc import Collection, Iterator
from typing import NamedTuple

from cortex.code.merge.diff import find_edits
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, make_tree, read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import CodeSession
from cortex.code.sessions import own_commits, sides
from cortex.code.sessions.line_merges import try_merge_lines
from cortex.code.sessions.undone_work import SharedEdits, apply_edit, has_edit
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows as tree_rows
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict
from cortex.git.model import PathChange, compare_files

_WORD = re.compile(rb"[\w\x80-\xff]+")


class _Version(NamedTuple):
    """One version of a file."""

    tree: Tree
    path: str

    def read(self) -> bytes:
        return read_available(self.tree, self.path) or b""


class _DroppedWork(NamedTuple):
    """Some files without and with the user's work."""

    before: Tree
    after: Tree


def record_dropped_work(
    workspace: Workspace, session: CodeSession, base: Tree, offered: Tree, paths: Collection[str]
) -> None:
    """Store the base's uncommitted work in those of `paths` where `offered`, the next base, lacks it."""
    if not paths:
        return
    committed = sides.open_committed_base(workspace, session, base)
    work = _DroppedWork(committed, base)
    copied = compare_files(committed.files, base.files)
    dropped = [change.path for change in copied if change.path in paths and not has_edit(offered, change, work)]
    if dropped:
        _append_work(workspace, session, _select_files(work, dropped))


def inherit_copied_work(workspace: Workspace, session: CodeSession, earlier: CodeSession, base: Tree) -> None:
    """Pass on which lines of a worktree are the user's, when it is adopted again with a new base."""
    sides.save_snapshot(workspace, session, "delivered", sides.open_committed_base(workspace, earlier, base))
    for work in _read_stored(workspace, earlier):
        _append_work(workspace, session, work)
    merges = reversed(session_rows.list_merges(workspace.work_db, earlier))
    started = sides.get_base_row(workspace, earlier).commit
    last = next((merge.merged_commit for merge in merges if merge.merged_commit), started)
    git = workspace.trees.git
    if git and last and last != base.head.commit and git.find_commit(last):
        own = workspace.trees.open_commit(last)
        delivered = sides.open_committed_base(workspace, earlier, own)
        if copied := [change.path for change in compare_files(delivered.files, own.files)]:
            _append_work(workspace, session, _select_files(_DroppedWork(delivered, own), copied))


def add_returned_work(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, shared: SharedEdits, *, with_commits: bool
) -> Tree:
    """Return the base with the dropped work that the session has again. Raises Conflict if commits may include it."""
    base, tree, target = trees
    if not (session.folder and target):
        return base
    dropped = _read_stored(workspace, session)
    unstored = _list_unstored_paths(workspace, session)
    if not (dropped or unstored):
        return base
    own = own_commits.read_session_log(workspace, session, tree, target).own
    edits = [change for commit in own for change in commit.changes]
    edits += [change for change, _ in shared.edits]
    versions = [_Version(make_tree(base, change), change.path) for change in edits]
    versions += [_Version(tree, change.path) for change in compare_files(base.files, tree.files)]
    doubtful = unstored.intersection(version.path for version in versions)
    completed = DraftTree(base)
    committed = workspace.trees.open_commit(target.head.commit)
    # For each path that a file of the work has had in the session, its path in the base.
    origins: dict[str, str] = {}
    work_lines: set[tuple[bytes, ...]] = set()
    for work in dropped:
        in_base = _find_moves(work.before, base)
        in_session = _find_moves(work.after, tree)
        in_commits = [_find_moves(work.after, make_tree(base, *commit.changes)) for commit in own]
        for change in compare_files(work.before.files, work.after.files):
            places = {change.path, in_session.get(change.path, change.path)}
            holders = [version for version in versions if version.path in places]
            moved = PathChange(in_base.get(change.path, change.path), change.old, change.new)
            places.update(moves[change.path] for moves in in_commits if change.path in moves)
            origins |= dict.fromkeys(places, moved.path)
            known = [_Version(side, moved.path) for side in (base, committed)]
            work_lines |= _list_new_lines(
                _Version(work.after, change.path), [_Version(work.before, change.path), *known]
            )
            if any(has_edit(one, PathChange(path, change.old, change.new), work) for one, path in holders):
                if not apply_edit(workspace, completed, moved, work):
                    doubtful.add(moved.path)
                continue
            holders = [version for version in versions if version.path in places]
            if not places & tree.files.keys():
                # A file that was renamed and mostly rewritten looks like a new one.
                holders += [version for version in versions if version.path not in base.files]
            doubtful.update(_find_remains(work, change.path, holders, places, known))
    doubtful.update(_find_moved_lines(work_lines, versions, origins, [completed, committed]))
    if doubtful:
        fault = f"the session may have restored your earlier uncommitted work in {name_some(sorted(doubtful))}"
        if with_commits:
            hint = "merge with --no-commit, check those files and commit them yourself; nothing was changed"
            raise Conflict(f"cannot commit: {fault}", hint)
        shared.warnings.append(f"Check before you commit: {fault}.")
    if returned := [change.path for change in compare_files(base.files, completed.files)]:
        shared.warnings.append(f"Left out the session's copy of your earlier work: {name_some(returned)}.")
    return completed


def _find_remains(
    work: _DroppedWork, path: str, versions: list[_Version], places: set[str], known: list[_Version]
) -> Iterator[str]:
    """Yield the paths of the versions that may contain a part of the user's work on one file.

    One of the work's lines is enough. In the same place, so is one of its words, or an edit that adds no word. `places`
    are the file's paths in the session. Text that a `known` version has proves nothing.
    """
    before = _Version(work.before, path).read()
    after = _Version(work.after, path).read()
    known_text = b"\n".join([before, *(version.read() for version in known)])
    lines = _split_lines(after) - _split_lines(known_text)
    words = set(_WORD.findall(after)) - set(_WORD.findall(known_text))
    edits = _list_line_edits(before, after)
    for version in known:
        edits -= _list_line_edits(before, version.read())
    for version in versions:
        text = version.read()
        if version.path in places and edits & _list_line_edits(before, text):
            yield version.path
            continue
        shares_word = version.path in places and not words.isdisjoint(_WORD.findall(text))
        if lines & _split_lines(text) or (shares_word and try_merge_lines(Three(before, after, text)) is None):
            yield version.path


def _find_moved_lines(
    lines: set[tuple[bytes, ...]], versions: list[_Version], origins: dict[str, str], known: list[Tree]
) -> Iterator[str]:
    """Yield the paths of all versions that gained one of the work's lines. A line of one word may be a coincidence."""
    telling = {line for line in lines if len(line) > 1}
    for version in versions if telling else ():
        origin = origins.get(version.path, version.path)
        if telling & _list_new_lines(version, [_Version(tree, origin) for tree in known]):
            yield version.path


def _list_line_edits(before: bytes, after: bytes) -> set[tuple[int, bytes]]:
    """Return the row in `before` and the new text of each edited line. A deleted line has no text."""
    if not (before and after):
        return set()
    old_lines = [line.rstrip() for line in before.splitlines()]
    new_lines = [line.rstrip() for line in after.splitlines()]
    edits: set[tuple[int, bytes]] = set()
    for old, new in find_edits(old_lines, new_lines):
        if added := list(filter(_WORD.search, new_lines[new])):
            # An adjacent edit moves one end of the range.
            edits.update((row, line) for row in (old.start, old.stop) for line in added)
        else:
            edits.update((row, b"") for row in range(old.start, old.stop) if old_lines[row])
    return edits


def _list_new_lines(version: _Version, known: list[_Version]) -> set[tuple[bytes, ...]]:
    return _split_lines(version.read()).difference(*(_split_lines(other.read()) for other in known))


def _split_lines(text: bytes) -> set[tuple[bytes, ...]]:
    """Return the words of each line, so that formatting makes no difference."""
    return {tuple(_WORD.findall(line)) for line in text.splitlines()} - {()}


def _find_moves(files: Tree, tree: Tree) -> dict[str, str]:
    return find_renames(files, tree, compare_files(files.files, tree.files))


def _list_unstored_paths(workspace: Workspace, session: CodeSession) -> set[str]:
    """Return the files from which work may have been dropped under an earlier version, which did not store it."""
    if session.kind == "adopted":
        merges = session_rows.list_worktree_merges(workspace.work_db, session.folder, None)
    else:
        merges = session_rows.list_merges(workspace.work_db, session)
    decisions = (decision for merge in merges if not merge.tracks_dropped_work for decision in merge.decisions)
    return {decision.path for decision in decisions if decision.choice == "ours"}


def _select_files(work: _DroppedWork, paths: Collection[str]) -> _DroppedWork:
    selected = [DraftTree(make_tree(side)) for side in work]
    for draft, side in zip(selected, work, strict=True):
        draft.take_files(side, paths)
    return _DroppedWork(*selected)


def _read_stored(workspace: Workspace, session: CodeSession) -> list[_DroppedWork]:
    stored: list[_DroppedWork] = []
    while True:
        before, after = (tree_rows.find_tree(workspace.work_db, one) for one in _name_pair(session, len(stored)))
        if not (before and after):
            return stored
        stored.append(_DroppedWork(workspace.store.open_base(before), workspace.store.open_base(after)))


def _append_work(workspace: Workspace, session: CodeSession, work: _DroppedWork) -> None:
    names = _name_pair(session, len(_read_stored(workspace, session)))
    for name, side in zip(names, work, strict=True):
        sides.store_snapshot(workspace, session, name, side)


def _name_pair(session: CodeSession, number: int) -> list[str]:
    return [f"{sides.name_snapshot(session, 'dropped')}/{number}/{side}" for side in ("before", "after")]
