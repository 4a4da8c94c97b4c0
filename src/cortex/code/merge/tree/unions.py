"""Unions of two lists that both sides added, such as `throws` clauses or the names of a new import."""

from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree.elements import split_list
from cortex.code.merge.tree.kinds import SUPERTYPE_LISTS, parse_kinds
from cortex.code.merge.tree.layout import copy_element, join_elements
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.matching import key_elements
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three

# These nodes only wrap a single list, so merging them means merging that list.
_WRAPPERS = parse_kinds("""
    super_interfaces extends_interfaces class_heritage import_statement import_clause import_declaration
    use_declaration scoped_use_list namespace_use_declaration attribute_item attribute
""")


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


def unite_alternatives(nodes: Three[MergeNode]) -> bytes | None:
    """Return the combined union type if each side added alternatives to a single type, otherwise None."""
    for side in (nodes.ours, nodes.theirs):
        rule = find_list_rule(side) if side.kind == "union_type" else None
        if rule is None or nodes.base.text not in [each.text for each in split_list(side, rule).elements]:
            return None
    return unite_sets(nodes.ours, nodes.theirs)


def _unite_inner_sets(ours: MergeNode, theirs: MergeNode) -> bytes | None:
    pairs = zip(ours.children, theirs.children, strict=False)
    differing = [(first, second) for first, second in pairs if strip_layout(first.text) != strip_layout(second.text)]
    if len(ours.children) != len(theirs.children) or len(differing) != 1:
        return None
    inner, other = differing[0]
    united = unite_sets(inner, other)
    return united and ours.source[ours.start : inner.start] + united + ours.source[inner.end : ours.end]


def _unite_elements(ours: MergeNode, theirs: MergeNode, rule: ListRule) -> bytes | None:
    ours_list = split_list(ours, rule)
    first, second = key_elements([ours_list, split_list(theirs, rule)], rule)
    united = (first | second | first).values()
    has_comments = any(each.remark or each.nodes[0].is_comment for each in united)
    disagree = any(first[key].read_content() != second[key].read_content() for key in first.keys() & second.keys())
    gap = ours.following_space if rule.mode == "modifiers" else None
    if has_comments or disagree or not first or gap not in {None, theirs.following_space}:
        return None
    additions = [copy_element(element)._replace(gap=gap) for key, element in second.items() if key not in first]
    elements = [*map(copy_element, first.values()), *additions]
    return join_elements(elements, Three(ours_list, ours_list, ours_list), rule.separator)
