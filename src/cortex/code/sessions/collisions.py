"""Collisions: other trees' changes to the symbols that we changed, or to their callees or callers."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, get_args

from cortex.base.quoting import format_label
from cortex.code.answers.changes import UnitChange
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.steps import UnitStep, list_calls_from
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.merge.worktree.moved_symbols import SymbolMove, list_changed_units
from cortex.code.sessions.peers import PeerTree
from cortex.code.sessions.results import CollisionRelation, SessionCollision
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, UnitId
from cortex.code.workspaces.access import OpenedTree
from cortex.git.model import PathChange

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
