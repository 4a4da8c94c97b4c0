"""What the rules for lists and children need of the merge that applies them."""

from collections.abc import Sequence
from typing import Protocol

from cortex.code.merge.tokens import quote_code
from cortex.code.merge.tree.elements import ListElement
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable, VersionName

Places = Three[Sequence[MergeNode | ListElement]]


class MergeContext(Protocol):
    """`in_statement` is set inside a statement or expression: there, edits in different places are only proposed."""

    is_proposal: bool

    def merge_nodes(self, nodes: Three[MergeNode], *, in_statement: bool = False) -> bytes: ...

    def merge_elements(self, elements: Three[ListElement], *, in_statement: bool = False) -> bytes: ...

    def settle(self, refusal: Unmergeable, places: Places) -> VersionName:
        """Record a conflict and name the version that wins it. Raises the refusal in a merge that must be clean."""


def refuse_node(node: MergeNode) -> Unmergeable:
    if node.is_comment:
        what = "the same comment"
    elif b"\n" in node.text or not node.text:
        what = "the same or adjacent lines"
    else:
        what = quote_code(node.text)
    return Unmergeable("both_changed", f"both sides changed {what}")
