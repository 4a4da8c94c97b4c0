"""Text formatting of anchors. People and models get the same output."""

from collections.abc import Iterator, Sequence

from cortex.base.anchors import Anchor, AnchorState
from cortex.base.quoting import flatten

_WORST_FIRST: tuple[AnchorState, ...] = ("gone", "stale", "unchecked", "moved", "fresh")


def summarize_anchors(anchors: Sequence[Anchor], *, terse: bool = False) -> str:
    if not anchors:
        return ""
    worst = min(anchors, key=lambda anchor: _WORST_FIRST.index(anchor.state))
    return worst.state if terse else worst.describe() + (f" +{len(anchors) - 1}" if len(anchors) > 1 else "")


def format_anchors(anchors: Sequence[Anchor]) -> Iterator[str]:
    for anchor in anchors:
        details = [anchor.line and f"line {anchor.line}", anchor.tree and f"tree {anchor.tree}", anchor.reason]
        summary = flatten("; ".join(str(detail) for detail in details if detail))
        yield f"  anchor: {anchor.describe()}" + (f" ({summary})" if summary else "")
        for line in (anchor.diff or "").expandtabs(4).splitlines():
            yield "    | " + "".join(char if char.isprintable() else " " for char in line)
