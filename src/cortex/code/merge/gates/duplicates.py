"""Checks for qualified or imported names that appear twice in the merge but on neither side."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.gates.imports import map_imported_names
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree.elements import split_list
from cortex.code.merge.tree.kinds import DATA_LANGUAGES, MATCHED_EXACTLY, TAGS
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.names import read_name, read_overload
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_LOCAL_DECLARATIONS = ("lexical_declaration", "local_variable_declaration", "function_declaration", "keyword_argument")
_IMPORT_NAMES = (b"from ", b"import ")
_UNNAMED_SCOPES = (
    "inline_table",
    "table_array_element",
    "object_type",
    "document",
    "struct_pattern",
    "hash",
    "array_creation_expression",
    *TAGS,
)

# The names of a definition's enclosing scopes, then its own name. A number identifies an unnamed scope.
_Path = tuple[bytes | int, ...]


def check_duplicates(roots: Three[MergeNode], merged: MergeNode) -> None:
    _check_names(roots, merged)
    _check_imported_names(roots, merged)


def _check_names(roots: Three[MergeNode], merged: MergeNode) -> None:
    surplus = _count_repeats(merged, [roots.ours.source, roots.theirs.source])
    if surplus:
        known = _count_repeats(roots.ours, [merged.source]) | _count_repeats(roots.theirs, [merged.source])
        # A file that imports from one module in several statements may get more of them.
        surplus -= known + Counter({path: surplus[path] for path in known if path[-1].startswith(_IMPORT_NAMES)})
    for path in surplus:
        name = path[-1].partition(b"(")[0]
        last_word = (re.findall(rb"\w+", name) or [name])[-1]
        raise Unmergeable("duplicate", f"the merged file would have {quote_code(name)} twice", last_word)


def _count_repeats(root: MergeNode, others: list[bytes]) -> Counter[tuple[bytes, ...]]:
    """Count the redefinitions of each qualified name. Skip code bodies that also appear in one of `others`."""
    definitions = Counter[_Path]()
    pending: list[tuple[MergeNode, _Path]] = [(root, ())]
    while pending:
        node, path = pending.pop()
        rule = find_list_rule(node)
        if rule is None:
            pending += [(child, _enter_unnamed(child, path)) for child in node.children if child.raw.child_count]
        elif rule.mode in {"set", "declarations"}:
            for member, name in _name_members(node, rule):
                definitions.update([(*path, name)] if name else [])
                pending.append((member, (*path, name) if name else _enter_unnamed(member, path)))
        elif node.language in DATA_LANGUAGES or not any(node.text in other for other in others):
            names = (read_name(child) for child in node.children if child.kind in _LOCAL_DECLARATIONS)
            definitions.update((*path, node.start, name) for name in names if name)
            pending += [(child, (*path, node.start, _identify_item(child))) for child in node.children]
        else:
            check_deadline()
    repeats = Counter[tuple[bytes, ...]]()
    for path, count in definitions.items():
        repeats[tuple(name for name in path if isinstance(name, bytes))] += count - 1
    return +repeats


def _name_members(node: MergeNode, rule: ListRule) -> Iterator[tuple[MergeNode, bytes | None]]:
    for element in split_list(node, rule).elements:
        name = read_name(element.main)
        if name is None and element.kind in MATCHED_EXACTLY:
            name = strip_layout(element.main.text)
        yield element.main, name and name + read_overload(element.main)


def _enter_unnamed(member: MergeNode, path: _Path) -> _Path:
    """Extend `path` if the member has its own keys. A group such as Go's `var (...)` stays in the enclosing scope."""
    return (*path, member.start) if member.kind in _UNNAMED_SCOPES else path


def _identify_item(item: MergeNode) -> int:
    """Return a scope id for a list item. Equal data objects share an id, so adding one on both sides is a duplicate."""
    return hash(item.text) if item.language in {"json", "yaml", "toml"} else item.start


def _check_imported_names(roots: Three[MergeNode], merged: MergeNode) -> None:
    sides = [map_imported_names(root) for root in (roots.ours, roots.theirs)]
    for name, targets in map_imported_names(merged).items():
        if len(targets) > max(1, *(len(side.get(name, ())) for side in sides)):
            raise Unmergeable("duplicate", f"two imports would bind the name {quote_code(name)}", name)
