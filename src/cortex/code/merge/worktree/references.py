"""Checks for code that worked on one side, but is broken by the other side's changes to other files."""

import posixpath
import re
import time
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Mapping
from contextlib import closing
from typing import NamedTuple

from msgspec.structs import replace

from cortex.code.answers.changes import find_dangling_uses, list_unit_changes
from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.context import JobContext
from cortex.code.index.view import IndexedTree
from cortex.code.merge.results import Side
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.decisions import MergeDecisions, show_content
from cortex.code.merge.worktree.drafts import DraftTree, read_available, read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import UseCheckOrder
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

_DATA_SUFFIXES = (".json", ".yaml", ".yml", ".toml")
# In these languages the files of one folder use each other without an import.
_PACKAGE_SUFFIXES = (".go", ".java", ".kt", ".cs")
_CPP_SOURCES = (".cc", ".cpp", ".cxx")
_HEADERS = (".h", ".hh", ".hpp", ".hxx")
_READ = re.compile(r"""["'`]([^"'`\s]+)["'`]|[.:](\w+)""")

_NUMBERED = re.compile(r"(.*/|)[Vv]?0*(\d+(?:[-._]\d+)*)[-_.][^/]+(?:/(?:migration|up|down)\.\w+)?")
_MIGRATIONS = re.compile(
    r"(?i)migrat|alembic|flyway|liquibase|changelog|evolutions|schema|upgrade|\.sql$|/\d{4}_\w+\.py$"
)
_PARENT = re.compile(rb"^down_revision\b[^=\n]*= *[\"']([^\"'\n]+)", re.MULTILINE)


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
    _check_migrations(trees, merged.tree, decisions)
    result = _open_inquiry(ctx, workspace, merged.tree)
    sides = {side: _open_inquiry(ctx, workspace, trees.get(side)) for side in OTHER_SIDE}
    _check_syntax(result, sides, merged.files, decisions)
    first_uses: dict[tuple[str, str], _BrokenUse] = {}
    for user, inquiry in sides.items():
        new_lines = {
            file.path: lines for file in merged.files if file.path and (lines := _list_new_lines(trees, file, user))
        }
        with closing(FileMerger(workspace, ctx.check_cancelled)) as merger:
            _check_contracts(merger, inquiry, trees.get(user), merged, user, new_lines, decisions)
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


def _check_contracts(
    merger: FileMerger,
    side: Inquiry,
    tree: Tree,
    merged: MergedTree,
    user: Side,
    new_lines: Mapping[str, set[str]],
    decisions: MergeDecisions,
) -> None:
    """Add a conflict for each line that the side `user` added and the merge breaks. `side` queries its index."""
    changed = {
        place: file.path
        for file in merged.files
        if (place := file.places.get(user)) and file.path and tree.files[place] != merged.tree.files.get(file.path)
    }
    for file in merged.files if changed else ():
        place = file.places.get(user)
        if not (place and file.path) or file.path not in new_lines or place not in side.view.sources:
            continue
        merged_user = read_shareable(merged.tree, file.path) or b""
        merged_lines = merged_user.decode(errors="replace").split("\n")
        wanted = new_lines[file.path].intersection(map(str.strip, merged_lines))
        lines = {
            number: text for number, text in enumerate(map(str.strip, side.read_lines(place)), 1) if text in wanted
        }
        for order in _plan_checks(side, tree, merged.tree, place, lines, changed):
            broken = merger.check_uses(replace(order, merged_user=merged_user))
            if broken is None:
                reason = f"could not check this file's uses of {order.path}"
                decisions.decide(file.path, "limit", reason, (order.path, merged.tree.revision), choices=("accept",))
            by_line = dict(sorted(broken or [], reverse=True))
            for change, line in {change: line for line, change in by_line.items()}.items():  # the first use per change
                reason = (
                    f"{OTHER_SIDE[user]} {change} in {order.path}, and {user} has a new use that needs the old form"
                )
                details = {"line": line, user: f"{lines[line]}\n"}
                decisions.decide(file.path, "reference", reason, (reason, lines[line]), choices=("accept",), **details)


def _plan_checks(
    side: Inquiry, tree: Tree, merged: Tree, path: str, lines: Mapping[int, str], changed: Mapping[str, str]
) -> Iterator[UseCheckOrder]:
    """Yield a check request for each changed file whose functions or keys these lines may use."""
    content = read_shareable(tree, path)
    if content is None or not lines:
        return
    calls = defaultdict[str, set[tuple[int, str]]](set)
    for edge in side.ask(side.resolver.calls_in, path):
        if edge.target and edge.target.path in changed and edge.certainty == "certain":
            callee = side.locate(edge.target)
            if not _has_defaults_in_header(merged, changed, edge.target.path, callee.name):
                calls[edge.target.path].add((edge.line, callee.qualified_name))
    imported = {edge.target.path for edge in side.ask(side.resolver.imports, path) if edge.target}
    words = {(quoted or dotted).encode() for text in lines.values() for quoted, dotted in _READ.findall(text)}
    for other, merged_path in changed.items():
        if other == path or not (other in calls or other in imported or _uses_without_import(path, content, other)):
            continue
        before = read_shareable(tree, other)
        after = read_shareable(merged, merged_path)
        if before and after and (other in calls or any(_count(word, before) > _count(word, after) for word in words)):
            yield UseCheckOrder(other, before, after, path, content, tuple(lines), tuple(sorted(calls.get(other, ()))))


def _has_defaults_in_header(merged: Tree, changed: Mapping[str, str], path: str, name: str) -> bool:
    """Check whether a changed C++ header gives a function default arguments, which its definition does not repeat."""
    headers = [other for other in changed.values() if other.endswith(_HEADERS)] if path.endswith(_CPP_SOURCES) else []
    pattern = rb"\b%b\s*\([^;{]*=[^;{]*\)" % re.escape(name.encode())
    return any(re.search(pattern, read_shareable(merged, header) or b"") for header in headers)


def _count(word: bytes, content: bytes) -> int:
    return len(re.findall(rb"(?<!\w)%b(?!\w)" % re.escape(word), content)) if word in content else 0


def _uses_without_import(path: str, content: bytes, other: str) -> bool:
    if other.endswith(_DATA_SUFFIXES):
        return posixpath.basename(other).encode(errors="replace") in content
    is_package = path.endswith(_PACKAGE_SUFFIXES) and other.endswith(_PACKAGE_SUFFIXES)
    return is_package and posixpath.dirname(path) == posixpath.dirname(other)


# The check for two new migrations with the same version. They are separate files, so a file merge cannot detect it.


def _check_migrations(trees: Three[Tree], merged: Tree, decisions: MergeDecisions) -> None:
    """Add a conflict if both sides added a migration with the same version or parent revision."""
    for first, second, version in find_rival_migrations(trees, merged.files):
        reason = f"ours added {first} and theirs {second}, and both have the {version}; renumber one of them"
        decisions.decide(second, "duplicate", reason, (first, second), choices=("accept",))


def find_rival_migrations(trees: Three[Tree], merged_paths: Container[str]) -> Iterator[tuple[str, str, str]]:
    """Yield each pair of our and their new migrations in `merged_paths`, with their shared version or parent."""
    theirs = _group_new_migrations(trees.theirs, trees.base, trees.ours, merged_paths)
    ours = _group_new_migrations(trees.ours, trees.base, trees.theirs, merged_paths) if theirs else {}
    for folder, version in sorted(ours.keys() & theirs.keys()):
        yield min(ours[folder, version]), min(theirs[folder, version]), version


def _group_new_migrations(
    side: Tree, base: Tree, other: Tree, merged_paths: Container[str]
) -> dict[tuple[str, str], list[str]]:
    groups = defaultdict(list)
    for path in side.files.keys() - base.files.keys() - other.files.keys():
        if path not in merged_paths or not _MIGRATIONS.search(f"/{path}"):
            continue
        if path.endswith(".py") and (parent := _PARENT.search(read_available(side, path) or b"")):
            groups[path.rpartition("/")[0], f"parent revision {parent[1].decode(errors='replace')}"].append(path)
        elif numbered := _NUMBERED.fullmatch(path):
            groups[numbered[1], f"version {numbered[2]}"].append(path)
    return groups
