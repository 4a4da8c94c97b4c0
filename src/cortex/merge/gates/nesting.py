"""The gate against a new YAML key that ends up below a parent which the other side inserted above it."""

from collections.abc import Iterator

from cortex.merge.tokens import quote_code
from cortex.merge.tree.names import read_name
from cortex.merge.tree.nodes import MergeNode
from cortex.merge.versions import Three, Unmergeable


def check_nesting(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a new key left its parent although that is still there."""
    if merged.language != "yaml":
        return
    base, ours, theirs, result = (set(_list_key_paths(root)) for root in (*roots, merged))
    displaced = {path[-1] for path in result - ours - theirs}
    for path in sorted((ours | theirs) - base - result):
        if path[-1] in displaced and path[:-1] in result:
            raise Unmergeable("broken", f"merging would give the key {quote_code(path[-1])} another parent", path[-1])


def _list_key_paths(node: MergeNode, path: tuple[bytes, ...] = ()) -> Iterator[tuple[bytes, ...]]:
    if node.kind == "block_mapping_pair":
        path = (*path, read_name(node) or b"")
        yield path
    for child in node.children:
        yield from _list_key_paths(child, path)
