"""Checks for code that worked on one side, but is broken by the other side's changes to other files."""

import posixpath
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

from cortex.code.answers.changes import find_dangling_uses, list_unit_changes
from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.context import JobContext
from cortex.code.index.view import IndexedTree
from cortex.code.merge.results import Side
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contracts import check_contracts
from cortex.code.merge.worktree.decisions import MergeDecisions, show_content
from cortex.code.merge.worktree.drafts import DraftTree, read_available
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.migrations import check_migrations
from cortex.code.merge.worktree.moved_symbols import MovedSymbols
from cortex.code.merge.worktree.trees import OTHER_SIDE, MergedTree, TrackedFile
from cortex.code.resolve.edges import CodeEdge
from cortex.code.trees.tree import Tree
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.code.workspaces.access import OpenedTree
from cortex.code.workspaces.workspace import Workspace

CHECK_SECONDS_MAX = 120

# The session does not have the target's new use yet, and an update refuses to bring it.
_ADVICE = {
    "theirs": "change that use in the session",
    "ours": "commit both sides, `git rebase` the session onto the target, and change that use; "
    "or accept, and change it after the merge",
}


class _BrokenUse(NamedTuple):
    """A line of the merged tree, written by side `user`, and the address of the symbol that is now missing."""

    source: UnitId
    line: int
    user: Side
    address: str


def check_merged_tree(
    ctx: JobContext, workspace: Workspace, trees: Three[Tree], merged: MergedTree, decisions: MergeDecisions
) -> None:
    """Add a conflict for each new use of a symbol that the other side removed, and for each new syntax error."""
    if merged.tree.revision in {trees.ours.revision, trees.theirs.revision}:
        return
    check_migrations(trees, merged.tree, decisions)
    result = _open_inquiry(ctx, workspace, merged.tree)
    sides = {side: _open_inquiry(ctx, workspace, trees.get(side)) for side in OTHER_SIDE}
    _check_syntax(result, sides, merged.files, decisions)
    first_uses: dict[tuple[str, str], _BrokenUse] = {}
    for user, inquiry in sides.items():
        new_lines = {
            file.path: lines for file in merged.files if file.path and (lines := _list_new_lines(trees, file, user))
        }
        with closing(FileMerger(workspace, ctx.check_cancelled)) as merger:
            check_contracts(merger, inquiry, trees.get(user), merged, user, new_lines, decisions)
        uses = [*_find_lost_edges(result, inquiry, merged.files, user, new_lines)]
        uses += _find_removed_names(result, trees, merged.files, user, new_lines)
        for use in uses:
            first_uses.setdefault((use.source.path, use.address), use)
    moves = {side: MovedSymbols(workspace, trees.base, trees.get(side)) for side in OTHER_SIDE}
    for (path, address), use in sorted(first_uses.items()):
        text = _read_line(result, path, use.line)
        unit = result.locate(use.source).qualified_name
        remover = OTHER_SIDE[use.user]
        fate = moves[remover].by_address.get(address) or "removed or moved"
        reason = f"{use.user} has a new use of {address}, which {remover} {fate}; {_ADVICE[use.user]}"
        details = {"unit": unit, "line": use.line, use.user: f"{text}\n"}
        decisions.decide(path, "reference", reason, (address, text), choices=("accept",), **details)
    if any(inquiry.partial or inquiry.view.tree.unindexed for inquiry in (result, *sides.values())):
        reason = "not all references of the merged tree could be checked"
        decisions.decide(".", "limit", reason, merged.tree.revision, choices=("accept",))


def _open_inquiry(ctx: JobContext, workspace: Workspace, tree: Tree) -> Inquiry:
    """Index a tree in a private view, so that it does not evict the caches of the trees that agents query."""
    view = IndexedTree(workspace.record.name, DraftTree(tree), workspace.indexer)
    view.catch_up(ctx.progress, None)
    return Inquiry(OpenedTree(workspace, view, ""), time.monotonic() + CHECK_SECONDS_MAX, ctx.check_cancelled)


def _check_syntax(
    result: Inquiry, sides: dict[Side, Inquiry], files: list[TrackedFile], decisions: MergeDecisions
) -> None:
    """Add conflicts for syntax errors that resolutions introduced. The file merge does not check for those."""
    for file in files:
        was_broken = any(file.places.get(side) in inquiry.view.syntax_errors for side, inquiry in sides.items())
        if file.path in result.view.syntax_errors and not was_broken:
            line = result.view.syntax_errors[file.path]
            entry = result.view.files[file.path]
            reason = "the resolved file has a syntax error that neither side has"
            decisions.decide(file.path, "broken", reason, entry, line=line, choices=("accept",))


def _list_new_lines(trees: Three[Tree], file: TrackedFile, side: Side) -> set[str]:
    before = file.places.base
    after = file.places.get(side)
    if after is None or (before and trees.base.files[before] == trees.get(side).files[after]):
        return set()
    old, new = (
        Counter(map(str.strip, (show_content(read_available(tree, path)) or "").split("\n")))
        for tree, path in ((trees.base, before), (trees.get(side), after))
    )
    return set(new - old)


def _find_lost_edges(
    result: Inquiry, side: Inquiry, files: list[TrackedFile], user: Side, new_lines: dict[str, set[str]]
) -> Iterator[_BrokenUse]:
    """Yield new imports and calls that resolve on their own side but not after the merge, as when a module moved."""
    for file in files:
        place = file.places.get(user)
        if place is None or file.path not in new_lines or file.path not in result.view.sources:
            continue
        before = _group_edges(side, place)
        after = _group_edges(result, file.path)
        for number, line in enumerate(map(str.strip, result.read_lines(file.path)), 1):
            for edge in before[line] if line in new_lines[file.path] else ():
                if edge.target and edge.certainty == "certain" and _is_lost(side, edge, before[line], after[line]):
                    source = after[line][0].source if after[line] else make_file_unit_id(file.path)
                    if not _is_replaced(result, side, edge.target, after[line]) and not result.partial:
                        yield _BrokenUse(source, number, user, side.locate(edge.target).address)


def _group_edges(inquiry: Inquiry, path: str) -> defaultdict[str, list[CodeEdge]]:
    """Group a file's imports and calls by the text of their line, since a merge shifts line numbers."""
    groups = defaultdict(list)
    for edge in (*inquiry.ask(inquiry.resolver.imports, path), *inquiry.ask(inquiry.resolver.calls_in, path)):
        groups[_read_line(inquiry, path, edge.line)].append(edge)
    return groups


def _is_lost(side: Inquiry, edge: CodeEdge, before: list[CodeEdge], after: list[CodeEdge]) -> bool:
    """Check whether an edge no longer resolves. Skip methods, since any change may hide the type of a receiver."""
    assert edge.target is not None
    if edge.kind in {"import", "type_import"}:
        return {one.target.path for one in after if one.target} <= {_name_package_file(edge.target.path)}
    unresolved = [{one.name for one in edges if one.certainty != "certain"} for edges in (before, after)]
    parent = side.get_unit(UnitId(edge.target.path, side.get_unit(edge.target).parent or MODULE_UNIT))
    return parent.kind in ("module", "component") and bool(unresolved[1] - unresolved[0])


def _is_replaced(result: Inquiry, side: Inquiry, target: UnitId, after: list[CodeEdge]) -> bool:
    """Check whether the line still resolves to a symbol with the target's name, in the tree or in a library."""
    name = side.locate(target).name
    reached = (edge.target for edge in after if edge.target and (edge.certainty != "possible" or edge.kind != "call"))
    outside = (edge.name.rpartition(".")[2] for edge in after if edge.certainty == "outside")
    return name in {*(result.locate(unit).name for unit in reached), *outside}


def _name_package_file(path: str) -> str:
    return posixpath.join(posixpath.dirname(path.removesuffix("/__init__.py")), "__init__.py")


def _find_removed_names(
    result: Inquiry, trees: Three[Tree], files: list[TrackedFile], user: Side, new_lines: dict[str, set[str]]
) -> Iterator[_BrokenUse]:
    """Yield new uses of symbols that the merged tree no longer has, including constants, types and methods."""
    places = filter(None, (file.places.get(user) for file in files))
    own = trees.get(user).files
    blobs = {path: own[path].blob for path in places if own[path] != result.view.files.get(path)}
    written = "\n".join(line for lines in new_lines.values() for line in lines)
    changes = [
        change
        for path in filter(result.has_edges, blobs)
        for change in list_unit_changes(result, result.view.tree, path, blobs[path])
        if change.unit.name and change.unit.name in written and change.unit.kind != "constructor"
    ]
    for step in find_dangling_uses(result, changes, blobs):
        for line in step.lines if step.certainty != "possible" else ():
            if _read_line(result, step.site, line) in new_lines.get(step.site, ()):
                yield _BrokenUse(step.unit, line, user, step.via)


def _read_line(inquiry: Inquiry, path: str, number: int) -> str:
    return "".join(inquiry.read_lines(path)[number - 1 : number]).strip()
