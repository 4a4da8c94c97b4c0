"""The tags `<private>` and `</private>`, with which people keep a passage out of Cortex."""

import re
from itertools import accumulate

from cortex.base import fences
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match

# Stands for a `<` that opens no tag. Unicode reserves this character for such internal use.
MASK = "\ufdd0"

# Matches the tag with or without attributes, even if its closing `>` is missing. It does not match other elements or
# placeholders that begin with the word, such as <private-key>, <private@example.org> or <private/config.h>.
_TAG = compile_lazily(r"<\s*(/?)\s*private\b(?![-.:@/]\w)(?:([^<>\n]{0,200})>)?", re.IGNORECASE)
# Text that is not an opening tag unless a closing tag follows: a placeholder such as <private IP>, a comparison such as
# `a < private`, and the tag's name in code quotes.
_LOOKALIKE = compile_lazily(
    r"<private(?: [a-z0-9-]{1,20}){0,2} (?:key|ip|address|host|hostname|url|uri|endpoint|token|id|name|path|file|dir"
    r"|folder|repo|repository|registry|subnet|network|port|email|bucket|domain|channel|here)s?>"
    r"|<\s+private\b(?!\s*>)|(?<=`)<private>`",
    re.IGNORECASE,
)
_TAG_START = compile_lazily(r"<(?=\s*/?\s*private\b)", re.IGNORECASE)
_CODE_SPAN = compile_lazily(r"`[^`\n]+`")
_CODE = compile_lazily(rf"{fences.BLOCK}|`[^`\n]+`")
# A type such as `Key<Private>`, a placeholder such as `<private key>`, or a comparison.
_LOOKALIKE_IN_DOCUMENT = compile_lazily(
    r"(?<=\w)<(?=Private\b)|<(?=(?i:private(?: [\w-]+){1,4}>|\s+private\b(?!\s*>)))"
)


def may_have_tag(text: str) -> bool:
    return "<" in text and _TAG_START().search(text) is not None


def list_tags(text: str) -> list[re.Match[str]]:
    tags = list(_TAG().finditer(text))
    last_closing = max((tag.start() for tag in tags if tag[1]), default=-1)
    return [tag for tag in tags if tag.start() <= last_closing or not _LOOKALIKE().match(text, tag.start())]


def has_unmatched_tag(text: str) -> bool:
    """Check whether the start or the end of a private part has to be guessed."""
    depths = [0, *accumulate(-1 if tag[1] else 1 for tag in list_tags(text))]
    return depths[-1] != 0 or min(depths) < 0


def find(text: str) -> tuple[Match, ...]:
    """Return the private parts of a document, with their tags. A tag without its partner covers that whole side."""
    if not may_have_tag(text):
        return ()
    spans: list[tuple[int, int]] = []
    depth = 0
    for tag in list_tags(mask_mentions(text)):
        if not tag[1]:
            if depth == 0:
                spans.append((tag.start(), len(text)))
            depth += 1
        elif depth == 0:
            spans = [(0, tag.end())]
        else:
            depth -= 1
            if depth == 0:
                spans[-1] = (spans[-1][0], tag.end())
    return tuple(Match("private text", *span) for span in spans)


def mask_mentions(text: str) -> str:
    """Disguise what only looks like a tag. In code, a tag counts only if its partner is in the same span or block."""

    def mask_code(code: re.Match[str]) -> str:
        inner = _mask_lookalikes(code[0])
        has_pairs = "/private" in inner.lower() and not has_unmatched_tag(inner)
        return inner if has_pairs else _TAG_START().sub(MASK, inner)

    # After a malformed block, prose can look like code, and its tags must still count.
    end = fences.find_malformed_block(text)
    return _mask_lookalikes(_CODE().sub(mask_code, text[:end]) + _CODE_SPAN().sub(mask_code, text[end:]))


def _mask_lookalikes(text: str) -> str:
    return _LOOKALIKE_IN_DOCUMENT().sub(MASK, text) if has_unmatched_tag(text) else text
