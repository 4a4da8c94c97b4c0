"""Peers: the other active trees of a workspace, each with its changes since it diverged from ours."""

from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from cortex.code.merge.worktree.moved_symbols import MovedSymbols
from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.sessions.bases import skip_pulled_commits
from cortex.code.sessions.history import find_shared_commit
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import PathChange, compare_files


class PeerTree(NamedTuple):
    """Another tree. Use `base` and `tree` only to read the blobs of `changes`. `open` returns the complete tree."""

    name: str
    session: CodeSession | None
    changes: list[PathChange]
    base: Tree
    tree: Tree
    open: Callable[[], Tree]
    moves: MovedSymbols


def list_peers(
    workspace: Workspace, tree: Tree, paths: Collection[str], limit: int, *, whole: bool
) -> Iterator[PeerTree]:
    """Yield our session's target, then the most active worktrees and virtual sessions, up to `limit` of each.

    Only changes to `paths` are listed, unless `whole` is set. Sessions that wrote nothing are skipped.
    """
    db = workspace.work_db
    wanted = None if whole else paths
    own = session_rows.find_by_tree(db, tree)
    target = None
    if own:
        trees = sides.open_sides(workspace, own)
        if target := trees.target:
            yield make_target_peer(workspace, trees, wanted)
    for sibling in islice(workspace.siblings(tree), limit):
        differs = whole or any(sibling.files.get(path) != tree.files.get(path) for path in paths)
        if differs and sibling is not target and (parted := _find_base(workspace, tree, sibling)):
            yield _make_peer(workspace, parted, sibling, wanted)
    writers = session_rows.list_virtual_writers(db, paths, limit) + (
        session_rows.list_virtual_writers(db, None, limit) if whole else []
    )
    for session in {session.id: session for session in writers}.values():
        if not (own and session.name in {own.name, own.target}):
            yield _make_virtual_peer(workspace, session, tree)


def make_target_peer(workspace: Workspace, trees: sides.SessionSides, paths: Collection[str] | None = None) -> PeerTree:
    """Return a session's target as a peer. The commits that either side pulled are not its changes."""
    assert trees.target is not None
    base = sides.open_target_base(workspace, session_rows.find_by_tree(workspace.work_db, trees.tree), trees)
    return _make_peer(workspace, skip_pulled_commits(workspace, base, trees.target), trees.target, paths)


def _make_peer(workspace: Workspace, base: Tree, tree: Tree, paths: Collection[str] | None) -> PeerTree:
    if paths is None:
        changes = sides.list_changes(workspace, base, tree)
    else:
        changes = compare_files(
            *({path: one.files[path] for path in paths if path in one.files} for one in (base, tree))
        )
    session = session_rows.find_by_tree(workspace.work_db, tree)
    moves = MovedSymbols(workspace, base, tree)
    return PeerTree(session.name if session else tree.name, session, changes, base, tree, lambda: tree, moves)


def _find_base(workspace: Workspace, tree: Tree, sibling: Tree) -> Tree | None:
    if session := session_rows.find_by_tree(workspace.work_db, sibling):
        return None if session.ended_at else sides.open_sides(workspace, session).base
    git = workspace.trees.git
    ours = tree.head.commit
    theirs = sibling.head.commit
    shared = find_shared_commit(git, ours, theirs) if git and ours and theirs else None
    return skip_pulled_commits(workspace, workspace.trees.open_commit(shared), sibling) if shared else None


def _make_virtual_peer(workspace: Workspace, session: CodeSession, reader: Tree) -> PeerTree:
    """Build a peer from a session's rows alone, so that tree size does not matter. `reader` only reads stored blobs."""
    store = workspace.store
    row = sides.get_stored_tree(workspace, session.name)
    changes = store.list_changes(replace(row, base=sides.get_base_row(workspace, session).base))
    moves = MovedSymbols(workspace, reader, reader, changes)
    return PeerTree(session.name, session, changes, reader, reader, partial(store.open_tree, row), moves)
