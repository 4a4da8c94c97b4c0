"""The check for new lines that rely on a key or a signature that the other side changed in another file."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from cortex.code.answers.inquiry import Inquiry
from cortex.code.merge.results import Side
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import UseCheckOrder
from cortex.code.merge.worktree.trees import OTHER_SIDE, MergedTree
from cortex.code.trees.tree import Tree

_DATA_SUFFIXES = (".json", ".yaml", ".yml", ".toml")
# In these languages the files of one folder use each other without an import.
_PACKAGE_SUFFIXES = (".go", ".java", ".kt", ".cs")
_CPP_SOURCES = (".cc", ".cpp", ".cxx")
_HEADERS = (".h", ".hh", ".hpp", ".hxx")
_READ = re.compile(r"""["'`]([^"'`\s]+)["'`]|[.:](\w+)""")


def check_contracts(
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
