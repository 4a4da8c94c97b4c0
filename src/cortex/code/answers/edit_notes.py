"""The line or two that an agent reads after an edit: what it touches elsewhere, and who else changes that code."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple
from weakref import WeakKeyDictionary

from cortex.code.answers.changes import UnitChange, find_dangling_uses, list_unit_changes
from cortex.code.answers.impact import list_direct_users
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.questions import DescribeEdit
from cortex.code.answers.results import EditNotes
from cortex.code.answers.steps import UnitStep, list_calls_from
from cortex.code.answers.testing import is_test_code
from cortex.code.answers.text import escape_closing_tags, format_name, join_some
from cortex.code.trees.model import FileEntry
from cortex.code.trees.tree import Tree
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.errors import Invalid
from cortex.quoting import label

CHANGED_UNITS_MAX = 40
# Only the most recently active worktrees are compared: some repositories have hundreds.
SIBLINGS_MAX = 12
_RECENT_FILES_MAX = 20
_CLAUSES_MAX = 3
_PLACES_MAX = 3
_NAME_CHARS_MAX = 100
# In the order of their urgency.
_VERBS = {"removed": "removed", "signature": "changed the signature of", "body": "changed", "added": "added"}

# The last described version of each file, so that a shell command does not bring up earlier edits again.
_described: WeakKeyDictionary[Tree, dict[str, FileEntry | None]] = WeakKeyDictionary()


class _Concern(NamedTuple):
    """Why another tree's change of a unit matters to this edit."""

    urgency: int
    wording: str


def describe_edit(inquiry: Inquiry, question: DescribeEdit) -> EditNotes:
    """The notes on the latest change of each file. Where that is not known, on its changes since the last commit."""
    old_blobs = _find_old_blobs(inquiry, question.paths)
    if not question.paths:
        old_blobs = {path: blob for path, blob in old_blobs.items() if not _was_described(inquiry.view.tree, path)}
    _described.setdefault(inquiry.view.tree, {}).update({path: inquiry.view.files.get(path) for path in old_blobs})
    changes = [
        change
        for path in inquiry.until_deadline(old_blobs)
        for change in list_unit_changes(inquiry, inquiry.view.tree, path, old_blobs[path])
        # A syntax error in the middle of an edit can hide units that are still there.
        if change.id.ordinal != MODULE_UNIT and not (change.kind == "removed" and path in inquiry.view.syntax_errors)
    ]
    changes = inquiry.cut(sorted(changes, key=lambda change: list(_VERBS).index(change.kind)), CHANGED_UNITS_MAX)
    users = find_dangling_uses(inquiry, changes, old_blobs)
    for change in changes:
        if change.kind in ("signature", "body"):
            users += list_direct_users(inquiry, change.id)
    inquiry.edges.update(step.certainty for step in users)
    lines = [_describe_users(inquiry, changes, users), _describe_collisions(inquiry, changes, users)]
    return inquiry.answer(EditNotes, lines=[escape_closing_tags(line) for line in lines if line])


def _was_described(tree: Tree, path: str) -> bool:
    return (path, tree.files.get(path)) in _described.get(tree, {}).items()


def _find_old_blobs(inquiry: Inquiry, names: Sequence[str]) -> dict[str, str | None]:
    tree, edited = inquiry.view.tree, set()
    for name in names:
        with suppress(Invalid):  # agents also edit files outside the tree
            edited.add(tree.locate(name, inquiry.folder))
    edited = set(filter(inquiry.has_edges, edited if names else list(tree.previous)[-_RECENT_FILES_MAX:]))
    blobs = {path: tree.previous[path] for path in edited if path in tree.previous}
    if edited and tree.kind != "folder" and (not names or len(blobs) < len(edited)):
        # What a checkout or a pull brought is nobody's edit.
        uncommitted = {file.path: file.old for file in inquiry.workspace.changes(tree) if file.path in edited}
        blobs = {path: blobs.get(path, old.blob if old else None) for path, old in uncommitted.items()}
    return dict(sorted(blobs.items()))


def _describe_users(inquiry: Inquiry, changes: Sequence[UnitChange], users: Sequence[UnitStep]) -> str:
    edited = {change.id for change in changes if change.kind != "removed"}
    clauses = []
    for change in changes:
        address = change.describe().address
        steps = [step for step in users if step.via == address and _is_worth_noting(change, step, edited)]
        steps.sort(key=lambda step: (step.doubt, step.relation == "import", is_test_code(step.site), step.unit))
        if steps:
            places = join_some([_name_place(inquiry, step) for step in steps], _PLACES_MAX)
            still = "still " * (change.kind == "removed")
            clauses.append(f"{_VERBS[change.kind]} {_quote(change.unit.qualified_name)}, {still}used by {places}")
    return f"You {_join_clauses(clauses)}" if clauses else ""


def _is_worth_noting(change: UnitChange, user: UnitStep, edited: set[UnitId]) -> bool:
    if change.kind == "body":
        return user.site != change.id.path and user.relation != "override" and user.unit not in edited
    return change.kind == "removed" or user.unit not in edited


def _describe_collisions(inquiry: Inquiry, changes: Sequence[UnitChange], users: Sequence[UnitStep]) -> str:
    if not changes:
        return ""
    concerns = _list_concerns(inquiry, changes, users)
    trees: dict[tuple[int, str], list[str]] = defaultdict(list)
    for sibling in inquiry.until_deadline(islice(inquiry.workspace.siblings(inquiry.view.tree), SIBLINGS_MAX)):
        for change in _list_foreign_changes(inquiry, sibling, concerns):
            path, name = change.id.path, change.unit.qualified_name
            concern = concerns[path][name]
            clause = f"{_VERBS[change.kind]} {_quote(name)} ({_quote(path)}), {concern.wording}"
            trees[concern.urgency, clause].append(_quote(sibling.name))
    clauses = [f"worktree {join_some(sorted(set(trees[key])), _PLACES_MAX)} {key[1]}" for key in sorted(trees)]
    return f"Meanwhile {_join_clauses(clauses)}" if clauses else ""


def _list_concerns(
    inquiry: Inquiry, changes: Sequence[UnitChange], users: Sequence[UnitStep]
) -> dict[str, dict[str, _Concern]]:
    """By path and qualified name: the edited units, what they call, and what calls them."""
    concerns: dict[str, dict[str, _Concern]] = defaultdict(dict)
    for change in changes:
        verb = change.kind if change.kind in ("added", "removed") else "changed"
        concerns[change.id.path][change.unit.qualified_name] = _Concern(0, f"which you {verb} here")
    for change in changes:
        name, address = _quote(change.unit.qualified_name), change.describe().address
        calls = list_calls_from(inquiry, change.id) if change.kind != "removed" else []
        callees = [edge.target for edge in calls if edge.target and edge.certainty != "possible"]
        callers = [step.unit for step in users if step.via == address and not step.is_guess and step.unit.ordinal]
        for units, concern in (
            (callees, _Concern(1, f"which your {name} calls")),
            (callers, _Concern(2, f"which uses your {name}")),
        ):
            for unit in units:
                concerns[unit.path].setdefault(inquiry.get_unit(unit).qualified_name, concern)
    return concerns


def _list_foreign_changes(
    inquiry: Inquiry, sibling: Tree, concerns: Mapping[str, Mapping[str, _Concern]]
) -> Iterator[UnitChange]:
    """The sibling's changes of those units since the trees parted, unless this tree has the same."""
    tree = inquiry.view.tree
    differing = [path for path in sorted(concerns) if sibling.files.get(path) != tree.files.get(path)]
    base = inquiry.workspace.merge_base(tree, sibling) if differing else None
    if base is None:
        return
    for path in differing:
        if base.files.get(path) == sibling.files.get(path):
            continue
        ours = {(unit.qualified_name, unit.body_hash) for unit in inquiry.view.units(path)}
        for change in list_unit_changes(inquiry, sibling, path, base.files[path].blob if path in base.files else None):
            name = change.unit.qualified_name
            is_same = name not in dict(ours) if change.kind == "removed" else (name, change.unit.body_hash) in ours
            if name in concerns[path] and not is_same:
                yield change


def _name_place(inquiry: Inquiry, step: UnitStep) -> str:
    name, place = format_name(inquiry.locate(step.unit)), f"{_quote(step.site)}:{step.lines[0]}"
    return "possibly " * (step.certainty == "possible") + (f"{name} ({place})" if step.unit.ordinal else place)


def _join_clauses(clauses: Sequence[str]) -> str:
    more = len(clauses) - _CLAUSES_MAX
    return "; ".join(clauses[:_CLAUSES_MAX]) + (f"; and {more:,} more such changes." if more > 0 else ".")


def _quote(name: str) -> str:
    return label(name, _NAME_CHARS_MAX)
