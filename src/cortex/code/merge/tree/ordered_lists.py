"""Merging a list whose order matters, such as statements or arguments: diff3 over its elements."""

from cortex.code.merge.diff import ChunkKind, diff_three
from cortex.code.merge.tokens import count_tokens, measure_similarity
from cortex.code.merge.tree.context import MergeContext, refuse_node
from cortex.code.merge.tree.elements import ElementList, ListElement
from cortex.code.merge.tree.kinds import DATA_LANGUAGES, KEYED_ENTRIES
from cortex.code.merge.tree.layout import MergedElement, copy_element, join_elements, merge_gaps, merge_layout
from cortex.code.merge.tree.names import read_scalar
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_PAIR_SIMILARITY_MIN = 0.4


def merge_ordered(context: MergeContext, lists: Three[ElementList], separator: bytes, *, in_statement: bool) -> bytes:
    elements = lists.map(lambda each: each.elements)
    chunks = list(diff_three(elements.map(lambda version: [element.read_content() for element in version])))
    changes = sum(chunk.kind not in {"unchanged", "both"} for chunk in chunks)
    if in_statement and separator and changes > 1 and not context.is_proposal:
        raise refuse_node(lists.base.node)
    merged = [element for chunk in chunks for element in _merge_stretch(context, chunk.kind, chunk.cut(elements))]
    return join_elements(merged, lists, separator)


def _merge_stretch(context: MergeContext, kind: ChunkKind, stretch: Three[list[ListElement]]) -> list[MergedElement]:
    rows = [Three(*row) for row in zip(*stretch, strict=True)] if stretch.map(len).are_equal() else []
    changed = stretch.theirs if kind == "theirs" else stretch.ours
    if kind == "unchanged":
        texts = [merge_layout(row.map(lambda element: element.text)) for row in rows]
    elif kind == "conflict":
        if not stretch.base:
            raise Unmergeable("order", "both sides inserted code at the same place, and its order matters")
        texts = _merge_pairs(context, rows)
    elif kind != "both" and rows:
        texts = [element.text for element in changed]
    else:
        return [copy_element(element) for element in changed]
    gaps = (merge_gaps(row.map(lambda element: element.gap)) for row in rows)
    return [MergedElement(text, gap) for text, gap in zip(texts, gaps, strict=True)]


def _merge_pairs(context: MergeContext, rows: list[Three[ListElement]]) -> list[bytes]:
    """Merge a conflicting range element by element. If it has several elements, the result is only a proposal."""
    if not rows or (len(rows) > 1 and not context.is_proposal) or not all(map(_is_same_element, rows)):
        raise Unmergeable("both_changed", "both sides changed the same or adjacent lines")
    base, *sides = rows[0].map(lambda element: _read_scalar_entries(element.main))
    if not context.is_proposal and not all(base <= side for side in sides):
        raise Unmergeable("both_changed", "one side changed a value of an object that the other side edited")
    return [context.merge_elements(row, in_statement=True) for row in rows]


def _is_same_element(row: Three[ListElement]) -> bool:
    base, *sides = row.map(lambda element: element.text)
    is_data = row.base.main.language in DATA_LANGUAGES
    is_similar = base in sides or all(
        measure_similarity(base, side) >= _PAIR_SIMILARITY_MIN or (is_data and count_tokens(base) <= count_tokens(side))
        for side in sides
    )
    return is_similar and row.map(lambda element: element.kind).are_equal()


def _read_scalar_entries(argument: MergeNode) -> set[bytes]:
    """Return the entries that may identify an object that is matched by position."""
    return {child.text for child in argument.children if child.kind in KEYED_ENTRIES and read_scalar(child)}
