"""The interface between the tree merger and its rules for lists and children."""

from collections.abc import Sequence
from typing import Protocol

from cortex.code.merge.tokens import quote_code
from cortex.code.merge.tree.elements import ListElement
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable, VersionName

Places = Three[Sequence[MergeNode | ListElement]]


class MergeContext(Protocol):
    """The merger's interface for merge rules.

    `in_statement` is true inside a statement or expression, where separate edits are only proposed, not merged.
    """

    path: str
    is_proposal: bool

    def merge_nodes(self, nodes: Three[MergeNode], *, in_statement: bool = False) -> bytes: ...

    def merge_elements(self, elements: Three[ListElement], *, in_statement: bool = False) -> bytes: ...

    def choose_winner(self, refusal: Unmergeable, places: Places) -> VersionName:
        """Record a conflict and return the winning version. If the merge must be clean, raise `refusal` instead."""


def refuse_node(node: MergeNode) -> Unmergeable:
    if node.is_comment:
        what = "the same comment"
    elif b"\n" in node.text or not node.text:
        what = "the same or adjacent lines"
    else:
        what = quote_code(node.text)
    return Unmergeable("both_changed", f"both sides changed {what}")
