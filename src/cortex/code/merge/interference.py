"""Warnings about changes that merge but may be incompatible. Calls are matched by name, within a single file."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate, islice, product

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import find_edits, split_lines
from cortex.code.merge.gates.references import find_calls
from cortex.code.merge.results import MergeWarning, Side
from cortex.code.merge.tokens import measure_indentation
from cortex.code.merge.tree.kinds import LANGUAGES_WITHOUT_BINDINGS
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.versions import Three

_WARNINGS_MAX = 20


@dataclass(frozen=True)
class _SideChanges:
    """The lines that a side wrote, and the existing functions that it changed. Each function has its new tokens."""

    side: Side
    units: UnitFinder
    rows: set[int]
    functions: dict[str, list[bytes]]


def find_interferences(roots: Three[MergeNode]) -> tuple[MergeWarning, ...]:
    if roots.base.language in LANGUAGES_WITHOUT_BINDINGS:
        return ()
    base = UnitFinder(roots.base)
    ours = _read_changes(base, roots.ours, "ours")
    theirs = _read_changes(base, roots.theirs, "theirs")
    warnings = [
        *islice(_warn_of_callees(ours, theirs), _WARNINGS_MAX),
        *islice(_warn_of_callees(theirs, ours), _WARNINGS_MAX),
    ]
    return tuple(warnings or islice(_warn_of_common_callers(base, ours, theirs), _WARNINGS_MAX))


def _warn_of_callees(changer: _SideChanges, user: _SideChanges) -> Iterator[MergeWarning]:
    for unit, tokens in changer.functions.items():
        if user.functions.get(unit) == tokens:
            continue
        calls = (call for call in find_calls(user.units.root, unit) if call.start_point[0] in user.rows)
        for caller in sorted({user.units.name_unit(call.start_byte) for call in calls} - {unit}):
            place = f"in `{caller}`" if caller else "at the top level"
            message = f"{changer.side} changed `{unit}`, which new or changed lines of {user.side} call {place}"
            yield MergeWarning(kind="changed_callee", message=message, side=changer.side, unit=unit, other_unit=caller)


def _warn_of_common_callers(base: UnitFinder, ours: _SideChanges, theirs: _SideChanges) -> Iterator[MergeWarning]:
    only_ours = ours.functions.keys() - theirs.functions
    only_theirs = theirs.functions.keys() - ours.functions
    if not (only_ours and only_theirs):
        return
    callers = {
        unit: {base.name_unit(call.start_byte) for call in find_calls(base.root, unit)} - {"", unit}
        for unit in only_ours | only_theirs
    }
    for unit, other in product(sorted(only_ours), sorted(only_theirs)):
        if common := callers[unit] & callers[other]:
            message = f"ours changed `{unit}` and theirs changed `{other}`, and `{min(common)}` calls both"
            yield MergeWarning(kind="common_caller", message=message, side="ours", unit=unit, other_unit=other)


def _read_changes(base: UnitFinder, root: MergeNode, side: Side) -> _SideChanges:
    units = UnitFinder(root)
    edits = list(find_edits(split_lines(base.root.source), split_lines(root.source)))
    before = _read_functions(base, [old for old, _ in edits])
    after = _read_functions(units, [new for _, new in edits])
    functions = {name: after.get(name, []) for name, tokens in before.items() if after.get(name) != tokens}
    return _SideChanges(side, units, {row for _, new in edits for row in range(new.start, new.stop)}, functions)


def _read_functions(units: UnitFinder, spans: list[slice]) -> dict[str, list[bytes]]:
    lines = split_lines(units.root.source)
    offsets = [0, *accumulate(len(line) + 1 for line in lines)]
    functions: dict[str, list[bytes]] = {}
    seen: set[MergeNode] = set()
    for span in spans:
        check_deadline()
        above = next((row for row in reversed(range(span.start)) if lines[row].strip()), 0)
        below = next((row for row in range(span.stop, len(lines)) if lines[row].strip()), len(lines) - 1)
        for row in range(above, below + 1):
            # Try both ends of the line, because `export const` may precede a function and a comment may follow it.
            for column in (measure_indentation(lines[row]), max(len(lines[row].rstrip(b" \r;,")) - 1, 0)):
                function = units.find_function(offsets[row] + column)
                if function and function not in seen:
                    seen.add(function)
                    functions.setdefault(units.name_unit(function.start), []).extend(_list_tokens(function))
    return functions


def _list_tokens(function: MergeNode) -> Iterator[bytes]:
    pending = [function]
    while pending:
        node = pending.pop()
        if not node.is_comment and not (node.kind == "expression_statement" and node.find_child("string")):
            pending += node.children
            yield node.kind.encode() if node.children else node.text
