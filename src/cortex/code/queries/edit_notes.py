"""The notes that an agent sees after an edit: the code it affects, and other worktrees that change that code."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from weakref import WeakKeyDictionary

from cortex.code.answers.changes import UnitChange, find_dangling_uses, list_unit_changes
from cortex.code.answers.impact import list_direct_users
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.phrases import format_name, join_some
from cortex.code.answers.questions import DescribeEdit
from cortex.code.answers.results import EditNotes
from cortex.code.answers.steps import UnitStep
from cortex.code.answers.text import escape_closing_tags
from cortex.code.locks.leases import LockHolder, LockTarget, list_leases
from cortex.code.merge.worktree.moved_symbols import SymbolMove, pair_moves
from cortex.code.sessions.collisions import CHANGE_VERBS, CollisionSearch, list_peers, quote_name
from cortex.code.testing import is_test_code
from cortex.code.trees.tree import Tree
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.errors import Invalid
from cortex.git.model import FileEntry

CHANGED_UNITS_MAX = 40
# Only the most recently active worktrees and sessions are compared: some repositories have hundreds.
SIBLINGS_MAX = 12
_RECENT_FILES_MAX = 20
_CLAUSES_MAX = 3
_PLACES_MAX = 3

# The last reported version of each file, so that a shell command does not report earlier edits again.
_described: WeakKeyDictionary[Tree, dict[str, FileEntry | None]] = WeakKeyDictionary()
_LOCK_WARNINGS_MAX = 3


def describe_edit(inquiry: Inquiry, question: DescribeEdit) -> EditNotes:
    """Describe each file's latest change or, if that is unknown, its changes since the last commit."""
    old_blobs = _find_old_blobs(inquiry, question.paths)
    if not question.paths:
        old_blobs = {path: blob for path, blob in old_blobs.items() if not _was_described(inquiry.view.tree, path)}
    changes = [
        change
        for path in inquiry.iterate_until_deadline(old_blobs)
        for change in list_unit_changes(inquiry, inquiry.view.tree, path, old_blobs[path])
        # A syntax error in an unfinished edit can hide symbols that still exist.
        if change.id.ordinal != MODULE_UNIT and not (change.kind == "removed" and path in inquiry.view.syntax_errors)
    ]
    moves = pair_moves(changes)
    changes = inquiry.cut(sorted(changes, key=lambda change: list(CHANGE_VERBS).index(change.kind)), CHANGED_UNITS_MAX)
    users = find_dangling_uses(inquiry, changes, old_blobs)
    for change in changes:
        if change.kind in ("signature", "body"):
            users += list_direct_users(inquiry, change.id)
    inquiry.edges.update(step.certainty for step in users)
    lines = [_describe_users(inquiry, changes, users, moves), _describe_collisions(inquiry, changes, users, moves)]
    # Record the reported versions last, because the query is retried if a file changes while it runs.
    _described.setdefault(inquiry.view.tree, {}).update({path: inquiry.view.files.get(path) for path in old_blobs})
    return inquiry.answer(EditNotes, lines=[escape_closing_tags(line) for line in lines if line])


def _was_described(tree: Tree, path: str) -> bool:
    return (path, tree.files.get(path)) in _described.get(tree, {}).items()


def _find_old_blobs(inquiry: Inquiry, names: Sequence[str]) -> dict[str, str | None]:
    tree = inquiry.view.tree
    edited = set()
    for name in names:
        with suppress(Invalid):  # agents also edit files outside the tree
            edited.add(tree.locate(name, inquiry.folder))
    edited = set(filter(inquiry.has_edges, edited if names else list(tree.previous)[-_RECENT_FILES_MAX:]))
    blobs = {path: tree.previous[path] for path in edited if path in tree.previous}
    if edited and tree.knows_changes and (not names or len(blobs) < len(edited)):
        # Changes from a checkout or a pull are not edits.
        uncommitted = {file.path: file.old for file in inquiry.workspace.changes(tree) if file.path in edited}
        blobs = {path: blobs.get(path, old.blob if old else None) for path, old in uncommitted.items()}
    return dict(sorted(blobs.items()))


def _describe_users(
    inquiry: Inquiry, changes: Sequence[UnitChange], users: Sequence[UnitStep], moves: dict[str, SymbolMove]
) -> str:
    edited = {change.id for change in changes if change.kind != "removed"}
    clauses = []
    for change in changes:
        address = change.describe().address
        steps = [step for step in users if step.via == address and _is_worth_noting(change, step, edited)]
        steps.sort(key=lambda step: (step.doubt, step.relation == "import", is_test_code(step.site), step.unit))
        if steps:
            places = join_some([_format_location(inquiry, step) for step in steps], _PLACES_MAX)
            still = "still " * (change.kind == "removed")
            name = quote_name(change.unit.qualified_name)
            if move := moves.get(address):
                clauses.append(f"{move.verb} {name} to {move.destination}, but the old one is still used by {places}")
            else:
                clauses.append(f"{CHANGE_VERBS[change.kind]} {name}, {still}used by {places}")
    return f"You {_join_clauses(clauses)}" if clauses else ""


def _is_worth_noting(change: UnitChange, user: UnitStep, edited: set[UnitId]) -> bool:
    if change.kind == "body":
        return user.site != change.id.path and user.relation != "override" and user.unit not in edited
    return change.kind == "removed" or user.unit not in edited


def _describe_collisions(
    inquiry: Inquiry, changes: Sequence[UnitChange], users: Sequence[UnitStep], moves: dict[str, SymbolMove]
) -> str:
    if not changes:
        return ""
    search = CollisionSearch(inquiry, changes, users, moves)
    # Search the other trees' new code only for changes that can break callers.
    breaking = [change for change in changes if change.kind in ("removed", "signature")]
    peers = list_peers(inquiry.workspace, inquiry.view.tree, search.concerns, SIBLINGS_MAX, whole=bool(breaking))
    trees: dict[tuple[int, str, str], set[str]] = defaultdict(set)
    for peer in inquiry.iterate_until_deadline(peers):
        for collision in search.compare(peer, breaking):
            kind, name = collision.name_peer()
            trees[collision.urgency, collision.clause, kind].add(name)
    clauses = [
        f"{kind} {join_some(sorted(names), _PLACES_MAX)} {clause}" for (_, clause, kind), names in sorted(trees.items())
    ]
    return f"Meanwhile {_join_clauses(clauses)}" if clauses else ""


def _format_location(inquiry: Inquiry, step: UnitStep) -> str:
    name = format_name(inquiry.locate(step.unit))
    place = f"{quote_name(step.site)}:{step.lines[0]}"
    return "possibly " * (step.certainty == "possible") + (f"{name} ({place})" if step.unit.ordinal else place)


def _join_clauses(clauses: Sequence[str]) -> str:
    clauses = list(dict.fromkeys(clauses))  # overloads give the same clause
    more = len(clauses) - _CLAUSES_MAX
    return "; ".join(clauses[:_CLAUSES_MAX]) + (f"; and {more:,} more such changes." if more > 0 else ".")


def describe_locks(inquiry: Inquiry, agent: str, names: Sequence[str]) -> list[str]:
    """Describe the first few locks that others hold on the edited files (default: the latest changed files)."""
    tree = inquiry.view.tree
    edited = [] if names else [LockTarget(path) for path in list(tree.previous)[-_RECENT_FILES_MAX:]]
    for name in names:
        with suppress(Invalid):  # agents also edit files outside the tree
            edited.append(LockTarget(tree.locate(name, inquiry.folder)))
    others = (lease for lease in list_leases(inquiry.workspace.work_db) if lease.holder != LockHolder(agent, tree.id))
    overlapping = [lease for lease in others if any(map(lease.target.overlaps, edited))]
    lines = [f"Locked: {lease.to_held_lock().describe()}." for lease in overlapping[:_LOCK_WARNINGS_MAX]]
    more = len(overlapping) - len(lines)
    return [*lines, f"`cortex lock list` shows {more:,} more there."] if more else lines
