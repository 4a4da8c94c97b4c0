"""Splitting of long texts into passages that fit an embedder's input. Each passage gets the text's heading."""

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sentences import CUT_POINT

# The size of an embedder's input.
PASSAGE_CHARS = 900
PASSAGES_MAX = 1_200
HEADING_CHARS_MAX = 200

Span = tuple[int, int]

_NON_SPACE = compile_lazily(r"\S")
_PARAGRAPH = compile_lazily(r"\n[^\S\n]*\n")
_SENTENCE = compile_lazily(rf"{CUT_POINT}|\n")
_SPACE = compile_lazily(r"\s")
# Do not end a passage at a paragraph or sentence boundary within its first third.
_LEAST_PART = 3

_MARKDOWN_HEADING = compile_lazily(r"\s*#{1,6}[ \t]([^\n]*)\n")
_HEADINGS_MAX = 6


def split_passages(content: str) -> list[Span]:
    """Return the character range [start, end) of each passage. Every non-space character is in exactly one.

    A text longer than PASSAGE_CHARS is split, preferably at paragraph ends. The fallbacks are sentence or line ends,
    then spaces, then any position. Passages are trimmed. They are made longer if there would be more than PASSAGES_MAX.
    """
    if len(content) <= PASSAGE_CHARS:
        return [(0, len(content))]
    size = PASSAGE_CHARS
    while (spans := _cut(content, size)) is None:
        size += size // 4
    return spans


def format_passage(content: str, span: Span) -> str:
    """Return the text to embed for a passage. Passages after the first are prefixed with the text's heading."""
    start, end = span
    title = extract_heading(content) if start > 0 else ""
    passage = content[start:end]
    return f"{title}: {passage}" if title and not passage.startswith(title) else passage


def extract_heading(content: str) -> str:
    """Return a text's leading headings as `Guide > Set-up`, or "" if there are none or they are too long.

    Imported sections start with `Guide > Set-up:` and a blank line, or are a single line `Guide > Set-up: text`. Other
    texts may start with Markdown headings.
    """
    # Allow for the spaces and markup around headings that are just within the limit.
    start = content[: 4 * HEADING_CHARS_MAX].lstrip()
    title = _parse_markdown_headings(start) if start.startswith("#") else _parse_heading_path(start)
    return title if len(title) <= HEADING_CHARS_MAX else ""


def _parse_markdown_headings(start: str) -> str:
    names: list[str] = []
    at = 0
    while len(names) < _HEADINGS_MAX and (match := _MARKDOWN_HEADING().match(start, at)):
        names.append(match[1].strip(" \t#"))
        at = match.end()
    return " > ".join(name for name in names if name)


def _parse_heading_path(start: str) -> str:
    line, _, rest = start.partition("\n")
    following, ended, _ = rest.partition("\n")
    if line.rstrip().endswith(":") and ended and not following.strip():
        return line.rstrip()[:-1]
    title, colon, _ = line.partition(": ")
    return title if colon and " > " in title else ""


def _cut(content: str, size: int) -> list[Span] | None:
    """Split into passages of at most `size` characters, or return None if that gives more than PASSAGES_MAX."""
    spans: list[Span] = []
    next_char = _NON_SPACE().search(content)
    while next_char is not None:
        if len(spans) == PASSAGES_MAX:
            return None
        start = next_char.start()
        end = _find_end(content, start, size)
        spans.append((start, start + len(content[start:end].rstrip())))
        next_char = _NON_SPACE().search(content, end)
    return spans


def _find_end(content: str, start: int, size: int) -> int:
    remaining = len(content) - start
    if remaining <= size:
        return len(content)
    length_min = size // _LEAST_PART
    # Leave enough text so that the last passage is not tiny.
    end_max = min(start + size, len(content) - length_min)
    for boundary, soonest in ((_PARAGRAPH(), start + length_min), (_SENTENCE(), start + length_min), (_SPACE(), start)):
        ends = [match.end() for match in boundary.finditer(content, soonest, end_max)]
        if ends:
            return ends[-1]
    return end_max
