"""Shapes of the symbols in Vue, Svelte and Astro files."""

import re

from cortex.code.anchors.syntax_shapes import Shape, read_shape
from cortex.code.languages.components.parsing import ComponentSource

_COMMENT = re.compile(r"<!--.*?(?:-->|\Z)", re.DOTALL)
_PREFORMATTED = re.compile(r"<(?:pre|textarea)\b", re.IGNORECASE)
_SPACED_BRACKET = re.compile(r" ?(/?>|[<{};]) ?")


def read_component_shape(component: ComponentSource, span: tuple[int, int], name_start: int) -> Shape:
    """Return the shape of a byte range. Scripts are compared by syntax, and markup without comments and layout."""
    source = component.source
    position, end = span
    parts: list[Shape] = []
    for script in component.scripts:
        if script.root is None or script.code.end <= position or end <= script.code.start:
            continue
        inside = max(position, script.code.start), min(end, script.code.end)
        if inside == span:
            return read_shape(source, script.grammar, script.root, span, name_start)
        parts.append(_normalize_markup(source[position : inside[0]]))
        parts.append(read_shape(source, script.grammar, script.root, (0, len(source))))
        position = inside[1]
    return [*parts, _normalize_markup(source[position:end])]


def _normalize_markup(markup: bytes) -> str:
    text = _COMMENT.sub("", markup.decode(errors="replace"))
    return text if _PREFORMATTED.search(text) else _SPACED_BRACKET.sub(r"\1", " ".join(text.split()))
