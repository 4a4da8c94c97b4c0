"""Collisions: other trees' changes to the symbols that we changed, or to their callees or callers."""

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple, get_args

from msgspec.structs import replace

from cortex.base.quoting import format_label
from cortex.code.answers.changes import UnitChange
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.steps import UnitStep, list_calls_from
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.merge.worktree.moved_symbols import MovedSymbols, SymbolMove, list_changed_units
from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.sessions.bases import skip_pulled_commits
from cortex.code.sessions.history import find_shared_commit
from cortex.code.sessions.results import CollisionRelation, SessionCollision
from cortex.code.trees.tree import Tree
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, UnitId
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.access import OpenedTree
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import PathChange, compare_files

# The most urgent kind comes first.
CHANGE_VERBS = {"removed": "removed", "signature": "changed the signature of", "body": "changed", "added": "added"}

_NAME_CHARS_MAX = 100
# The maximum number of changed files to search for new callers. An old branch can have many more.
_SEARCHED_FILES_MAX = 200


class UnitCollision(NamedTuple):
    """A change in another tree that affects one of ours. `clause` describes it without naming that tree."""

    peer: str
    agent: str | None
    relation: CollisionRelation
    our_unit: str
    their_unit: str
    clause: str

    @property
    def urgency(self) -> int:
        return get_args(CollisionRelation).index(self.relation)

    def name_peer(self) -> tuple[str, str]:
        """Return the peer's kind (session or worktree), and its name with its agent."""
        name = quote_name(self.peer)
        return ("session", f"{name} ({quote_name(self.agent)})") if self.agent else ("worktree", name)

    def describe(self) -> SessionCollision:
        return SessionCollision(
            tree=self.peer,
            agent=self.agent,
            relation=self.relation,
            our_unit=self.our_unit,
            their_unit=self.their_unit,
            message=" ".join((*self.name_peer(), self.clause)),
        )


class CollisionSearch:
    """A comparison of this tree's `changes` with other trees. `users` is the code in this tree that uses them."""

    def __init__(
        self,
        inquiry: Inquiry,
        changes: Sequence[UnitChange],
        users: Sequence[UnitStep],
        moves: dict[str, SymbolMove],
    ) -> None:
        self._moves = moves
        self._inquiry = inquiry
        # The symbols whose change would affect us, by path and qualified name. Each maps a relation to our change.
        self.concerns: dict[str, dict[str, dict[CollisionRelation, UnitChange]]] = defaultdict(dict)
        by_address = {change.describe().address: change for change in changes}
        for change in changes:
            if change.unit.qualified_name:
                self.concerns[change.id.path][change.unit.qualified_name] = {"same_unit": change}
        for change in changes:
            for callee in _list_callees(inquiry, change):
                self._add_concern(callee, "calls", change)
        for step in users:
            if step.via in by_address and not step.is_guess and step.unit.ordinal:
                self._add_concern(step.unit, "called_by", by_address[step.via])

    def compare(self, peer: PeerTree, callees: Iterable[UnitChange] = ()) -> list[UnitCollision]:
        """Return the collisions with one peer. Passing `callees` adds a slower search of its new code for calls."""
        collisions = [
            self._make_collision(peer, relation, ours, change)
            for file in peer.changes
            if file.path in self.concerns
            for change in self._list_foreign_changes(peer, file)
            for relation, ours in self.concerns[file.path].get(change.unit.qualified_name, {}).items()
        ]
        return list(dict.fromkeys([*collisions, *self._find_new_callers(peer, callees)]))

    def _add_concern(self, unit: UnitId, relation: CollisionRelation, change: UnitChange) -> None:
        if unit != change.id or change.kind == "removed":
            name = self._inquiry.get_unit(unit).qualified_name
            self.concerns[unit.path].setdefault(name, {}).setdefault(relation, change)

    def _list_foreign_changes(self, peer: PeerTree, file: PathChange) -> Iterator[UnitChange]:
        """Yield the peer's changes in a file, except those that this tree has too."""
        view = self._inquiry.view
        if file.new == view.files.get(file.path):
            return
        ours = {(unit.qualified_name, unit.body_hash) for unit in view.units(file.path)}
        names = {name for name, _ in ours}
        for change in list_changed_units(self._inquiry.workspace, peer.base, peer.tree, file):
            name = change.unit.qualified_name
            is_shared = name not in names if change.kind == "removed" else (name, change.unit.body_hash) in ours
            if not is_shared:
                yield change

    def _find_new_callers(self, peer: PeerTree, callees: Iterable[UnitChange]) -> Iterator[UnitCollision]:
        """Find the peer's new calls of our changed symbols. Resolve calls only if the peer mentions the names."""
        ours = {one.describe().address: one for one in callees if one.unit.kind in CALLABLE_KINDS | TYPE_KINDS}
        words = {word for one in ours.values() for word in re.findall(rb"\w+", one.unit.qualified_name.encode())}
        inquiry = self._inquiry
        files = [file for file in peer.changes if file.new and inquiry.has_edges(file.path)] if ours else []
        if len(files) > _SEARCHED_FILES_MAX:
            inquiry.notes.append(
                f"Only {_SEARCHED_FILES_MAX} changed files of {peer.name} were searched for new calls."
            )
        files = [file for file in files[:_SEARCHED_FILES_MAX] if not words.isdisjoint(_read_words(peer, file))]
        if not files:
            return
        view = inquiry.workspace.view(peer.open(), deadline=inquiry.deadline)
        theirs = Inquiry(OpenedTree(inquiry.workspace, view, ""), inquiry.deadline, lambda: None)
        current = (file for file in inquiry.iterate_until_deadline(files) if view.files.get(file.path) == file.new)
        for change in (change for file in current for change in self._list_foreign_changes(peer, file)):
            for callee in _list_callees(theirs, change):
                own = ours.get(theirs.locate(callee).address)
                if own and (own.kind == "removed" or own.unit.body_hash != theirs.get_unit(callee).body_hash):
                    yield self._make_collision(peer, "called_by", own, change)

    def _make_collision(
        self, peer: PeerTree, relation: CollisionRelation, ours: UnitChange, theirs: UnitChange
    ) -> UnitCollision:
        own, other = (quote_name(change.unit.qualified_name or change.id.path) for change in (ours, theirs))
        wordings = {
            "same_unit": f"you {ours.kind if ours.kind in {'added', 'removed'} else 'changed'} here",
            "calls": f"your {own} calls",
            "called_by": f"uses your {own}",
        }
        if ours.kind == "removed" and (move := self._moves.get(ours.describe().address)):
            wordings["same_unit"] = f"you {move}"
            wordings["called_by"] += f" ({move})"
        subject = f"{other} ({quote_name(theirs.id.path)}), which {wordings[relation]}"
        clause = f"{CHANGE_VERBS[theirs.kind]} {subject}"
        if move := peer.moves.find(theirs):
            clause = f"{move.verb} {subject}, to {move.destination}"
        agent = peer.session.agent if peer.session else None
        return UnitCollision(peer.name, agent, relation, ours.describe().address, theirs.describe().address, clause)


def quote_name(name: str) -> str:
    return format_label(name, _NAME_CHARS_MAX)


def _list_callees(inquiry: Inquiry, change: UnitChange) -> list[UnitId]:
    exists = change.kind != "removed" and change.id.path in inquiry.view.sources
    calls = list_calls_from(inquiry, change.id) if exists else []
    return [edge.target for edge in calls if edge.target and edge.certainty != "possible"]


def _read_words(peer: PeerTree, file: PathChange) -> list[bytes]:
    assert file.new is not None
    is_listed = peer.tree.files.get(file.path) == file.new
    content = read_available(peer.tree, file.path) if is_listed else peer.tree.read_blob(file.new.blob)
    return re.findall(rb"\w+", content or b"")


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
