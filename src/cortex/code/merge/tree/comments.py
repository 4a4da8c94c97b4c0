"""Detection of comments that a grammar attaches to a different node than the one that they describe."""

from collections.abc import Iterator

from tree_sitter import Node

from cortex.code.merge.tree.kinds import COMMENTS


def starts_line(node: Node, source: bytes) -> bool:
    return not source[node.start_byte - node.start_point[1] : node.start_byte].strip()


def adopts_comments(node: Node) -> bool:
    """Check whether a node is a member list without brackets. The grammar puts its leading comments outside it."""
    if node.type == "block_node":
        return [child.type for child in node.children] == ["block_mapping"]
    owner = node.parent.type if node.type in {"block", "body_statement"} and node.parent else ""
    return owner in {"class_definition", "class", "module"}


def find_overrun_comments(node: Node, source: bytes) -> list[Node]:
    """Return the trailing comments of a YAML entry or TOML table that describe the next one."""
    overrun: list[Node] = []
    if node.type in {"block_mapping_pair", "block_sequence_item"}:
        for comment in reversed(list(_list_last_comments(node))):
            if overrun or (starts_line(comment, source) and comment.start_point[1] <= node.start_point[1]):
                overrun.append(comment)
    elif node.type in {"table", "table_array_element"} and (below := node.next_sibling):
        for comment in _list_last_comments(node):
            if not starts_line(comment, source) or comment.end_point[0] + 1 != below.start_point[0]:
                break
            overrun.insert(0, below := comment)
    return overrun


def _list_last_comments(node: Node) -> Iterator[Node]:
    for child in reversed(node.children):
        if child.type not in COMMENTS:
            yield from _list_last_comments(child)
            return
        yield child
