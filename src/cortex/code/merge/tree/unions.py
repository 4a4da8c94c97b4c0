"""Unions of two lists that both sides added, such as `throws` clauses or the names of a new import."""

import re
from collections.abc import Callable
from itertools import islice

from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree.elements import split_list
from cortex.code.merge.tree.import_order import sort_names
from cortex.code.merge.tree.kinds import KEYED_ENTRIES, SUPERTYPE_LISTS, parse_kinds
from cortex.code.merge.tree.layout import copy_element, join_elements
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.matching import key_elements
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three

# These nodes only wrap a single list, so merging them means merging that list.
_WRAPPERS = parse_kinds("""
    super_interfaces extends_interfaces class_heritage import_statement import_clause import_declaration
    use_declaration scoped_use_list namespace_use_declaration attribute_item attribute
""")
_MAPPINGS = parse_kinds("object block_mapping flow_mapping table inline_table")
_SECTION_WRAPPERS = parse_kinds("pair block_mapping_pair block_node flow_node")
_DEFINITION_GROUPS = re.compile(
    rb"(?i)(jobs|services|dependencies|schemas|definitions|properties|resources|servers)\W*$"
)
_JOB_KEY = re.compile(rb"\n +(script|trigger|steps):")

_Uniter = Callable[[MergeNode, MergeNode], bytes | None]


def unite_sets(ours: MergeNode, theirs: MergeNode) -> bytes | None:
    """Return ours plus the elements that only theirs has. Return None if they are not sets or an element differs."""
    if ours.kind != theirs.kind or ours.kind in SUPERTYPE_LISTS:
        return None
    if ours.kind in _WRAPPERS:
        return _unite_inner_sets(ours, theirs)
    rule = find_list_rule(ours)
    if rule and rule == find_list_rule(theirs) and rule.mode in {"set", "modifiers"}:
        return _unite_elements(ours, theirs, rule)
    return None


def unite_sections(ours: MergeNode, theirs: MergeNode) -> bytes | None:
    """Combine two versions of a new key of JSON, YAML or TOML whose values are mappings with different keys."""
    if ours.language not in {"json", "yaml", "toml"} or ours.kind != theirs.kind or _is_definition(ours):
        return None
    if ours.kind in _MAPPINGS:
        return _unite_elements(ours, theirs, find_list_rule(ours) or ListRule("set"), unite_sections)
    return _unite_inner_sets(ours, theirs, unite_sections) if ours.kind in _SECTION_WRAPPERS else None


def _is_definition(node: MergeNode) -> bool:
    """Check whether a key names one thing, such as a job or a dependency. Its two versions are then alternatives."""
    owners = (each for each in node.list_ancestors() if each.kind in KEYED_ENTRIES or each.kind == "table")
    name = b"".join(read_name(each) or b"" for each in islice(owners, 1))
    if node.kind == "table":
        name = (read_name(node) or b"").rpartition(b".")[0]
    is_named = node.kind in KEYED_ENTRIES | {"table"}
    return is_named and bool(_DEFINITION_GROUPS.search(name) or _JOB_KEY.search(node.text))


def unite_alternatives(nodes: Three[MergeNode]) -> bytes | None:
    """Return the combined union type if each side added alternatives to a single type, otherwise None."""
    for side in (nodes.ours, nodes.theirs):
        rule = find_list_rule(side) if side.kind == "union_type" else None
        if rule is None or nodes.base.text not in [each.text for each in split_list(side, rule).elements]:
            return None
    return unite_sets(nodes.ours, nodes.theirs)


def _unite_inner_sets(ours: MergeNode, theirs: MergeNode, unite: _Uniter = unite_sets) -> bytes | None:
    pairs = zip(ours.children, theirs.children, strict=False)
    differing = [(first, second) for first, second in pairs if strip_layout(first.text) != strip_layout(second.text)]
    if len(ours.children) != len(theirs.children) or len(differing) != 1:
        return None
    inner, other = differing[0]
    united = unite(inner, other)
    return united and ours.source[ours.start : inner.start] + united + ours.source[inner.end : ours.end]


def _unite_elements(ours: MergeNode, theirs: MergeNode, rule: ListRule, unite: _Uniter | None = None) -> bytes | None:
    """Return the union of two sets. `unite` combines the two versions of an element that differs."""
    ours_list = split_list(ours, rule)
    first, second = key_elements([ours_list, split_list(theirs, rule)], rule)
    united = (first | second | first).values()
    has_comments = any(each.remark or each.nodes[0].is_comment for each in united)
    differing = [key for key in first.keys() & second.keys() if first[key].read_content() != second[key].read_content()]
    texts = {key: unite(first[key].main, second[key].main) if unite else None for key in differing}
    disagree = None in texts.values()
    gap = ours.following_space if rule.mode == "modifiers" else None
    if has_comments or disagree or not first or gap not in {None, theirs.following_space}:
        return None
    elements = {key: copy_element(element)._replace(gap=gap) for key, element in second.items()}
    elements |= {key: copy_element(each)._replace(text=texts.get(key) or each.text) for key, each in first.items()}
    ordered = [elements[key] for key in sort_names(first, second)]
    return join_elements(ordered, Three(ours_list, ours_list, ours_list), rule.separator)
