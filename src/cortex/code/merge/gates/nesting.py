"""The check for a new key or member that ends up under a heading that the other side inserted above it."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.code.merge.diff import split_lines
from cortex.code.merge.tokens import quote_code
from cortex.code.merge.tree.names import read_name, read_overload
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_KEYS = ("block_mapping_pair", "table", "table_array_element", "pair")
_SECTIONS = (b"public", b"protected", b"private", b"module_function")
_DOCUMENT_START = re.compile(rb"^---.*$", re.MULTILINE)

_Path = tuple[bytes, ...]


def check_nesting(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if the merge changed the parent, visibility or YAML document of a new key or member."""
    if merged.language in {"yaml", "toml"}:
        _check_parents(roots, merged)
    if merged.language == "yaml":
        _check_documents(roots, merged)
    if merged.language in {"cpp", "ruby"}:
        _check_sections(roots, merged)


def _check_parents(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a new key got a different parent. If the old parent is gone, assume it was renamed."""
    base, ours, theirs, result = (Counter([(), *_list_key_paths(root)]) for root in (*roots, merged))
    displaced = {path[-1] for path in result if path not in ours and path not in theirs}
    for side in (ours, theirs):
        for path in sorted(side.keys() - base.keys() - result.keys()):
            if path[-1] in displaced and result[path[:-1]] >= side[path[:-1]]:
                reason = f"merging would move the key {quote_code(path[-1])} to a different parent"
                raise Unmergeable("broken", reason, path[-1])


def _list_key_paths(node: MergeNode, path: _Path = ()) -> Iterator[_Path]:
    if node.kind in _KEYS:
        path = (*path, node.children[1].text if node.kind.startswith("table") else read_name(node) or b"")
        yield path
    for child in node.children:
        yield from _list_key_paths(child, path)


def _check_documents(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a new line moved to another YAML document. Documents are matched by shared base lines."""
    results = _split_documents(merged)
    old_lines = set(split_lines(roots.base.source))
    for document in _split_documents(roots.ours) + _split_documents(roots.theirs) if len(results) > 1 else ():
        shared = [len(result & document & old_lines) for result in results]
        shared_max = max(shared)
        matched_lines = {
            line for result, count in zip(results, shared, strict=True) if count == shared_max for line in result
        }
        for line in sorted(document - old_lines - matched_lines):
            if any(line in result for result in results):
                raise Unmergeable("broken", f"merging would put {quote_code(line)} into another document", line.strip())


def _split_documents(root: MergeNode) -> list[set[bytes]]:
    return [set(filter(bytes.strip, split_lines(text))) for text in _DOCUMENT_START.split(root.source)]


def _check_sections(roots: Three[MergeNode], merged: MergeNode) -> None:
    base, ours, theirs, result = (dict(_list_sections(root)) for root in (*roots, merged))
    for path, section in result.items():
        intended = {side[path] for side in (ours, theirs) if path in side}
        if path not in base and intended and section not in intended:
            name = path[-1].partition(b"(")[0]
            raise Unmergeable(
                "order", f"merging would change the visibility of the new member {quote_code(name)}", name
            )


def _list_sections(node: MergeNode, path: _Path = ()) -> Iterator[tuple[_Path, bytes]]:
    """Yield each named member with the last visibility keyword (such as `private`) above it."""
    section = b""
    for child in node.children:
        if child.text in _SECTIONS:
            section = child.text
        elif child.children and child.kind != "compound_statement":
            name = read_name(child)
            inner = (*path, name + read_overload(child)) if name else path
            if name:
                yield inner, section
            yield from _list_sections(child, inner)
