"""The pieces of a block that is too long to quote: sentences, cells or lines of code, each with those that it needs."""

import re
from collections.abc import Iterator
from itertools import pairwise

from cortex.base.blocks import TextBlock
from cortex.base.sentences import find_sentence_spans

type Span = tuple[int, int]

# A longer sentence or line of code is divided into lines, clauses or phrases.
SENTENCE_CHARS_MAX = 500
PHRASE_CHARS = 28
# Text is wrapped at fewer columns than this.
_WRAPPED_CHARS_MAX = 200
# Of a very long block, only the beginning and this much before the wanted place are divided.
_LOOKBEHIND_CHARS = 16_000
_COMMENT_MARKS = ("#", "//", "/*", "* ", "-- ", ";", "<!--")
_CLAUSE_ENDS = (", ", "; ", "\uff0c", "\u3001", "\uff1b")


class BlockPieces:
    """A block's pieces, as far as they matter for the text at `wanted_at`."""

    def __init__(self, text: str, block: TextBlock, wanted_at: int = 0) -> None:
        self.spans: list[Span] = []
        self._text = text
        self._block = block
        self._parents: list[int | None] = []
        self._continuations: set[int] = set()
        # The open lines: their indentation, their place, and whether they are a comment or name a speaker.
        self._lines: list[tuple[int, int, bool]] = []
        skipped = wanted_at - _LOOKBEHIND_CHARS
        ranges = [(block.start, block.end)]
        if skipped > block.start + SENTENCE_CHARS_MAX:
            ranges = [(block.start, block.start + SENTENCE_CHARS_MAX), (skipped, block.end)]
        split = {"code": _list_commands, "row": _list_cells}.get(block.kind, _list_statements)
        for start, end in ranges:
            for unit in split(text, start, end):
                self._add_unit(*unit)

    def list_required(self) -> Iterator[Span]:
        """Yield the pieces that every excerpt of the block has."""
        yield self.spans[0]
        # This is a closing fence, or the sentence that gives an option its verdict.
        if self._block.kind != "paragraph":
            yield self.spans[-1]
        if self._block.kind == "row":
            yield from (span for span in self.spans if self._text[span[0]] == "|")

    def list_governing(self, place: int) -> Iterator[Span]:
        """Yield a piece, and the ones without which it could be misread."""
        if place in self._continuations:
            yield self.spans[place - 1]
        current: int | None = place
        while current is not None:
            yield self.spans[current]
            current = self._parents[current]

    def _add_unit(self, start: int, end: int) -> None:
        place = len(self.spans)
        first, *rest = [(start, end)] if end - start <= SENTENCE_CHARS_MAX else _list_phrases(self._text, start, end)
        self._parents += [self._find_parent(*first), *[place] * len(rest)]
        self.spans += [first, *rest]
        self._continuations.update(range(place + 1, len(self.spans)))

    def _find_parent(self, start: int, end: int) -> int | None:
        """Return the place of the next piece's comment or speaker, or else of the line that encloses it."""
        lines = self._lines
        before = self._text[max(self._block.start, start - _WRAPPED_CHARS_MAX) : start].rpartition("\n")[2]
        if before.strip():
            return next((place for _, place, is_label in lines[-1:] if is_label), None)
        line = before + self._text[start:end]
        indent = len(line) - len(line.lstrip())
        is_code = self._block.kind == "code"
        is_label = line.lstrip().startswith(_COMMENT_MARKS) if is_code else _names_speaker(line)
        continues_comment = is_code and lines[-1:] == [(indent, len(self.spans) - 1, True)]
        while lines and lines[-1][0] >= indent and not continues_comment:
            if lines[-1][0] == indent and lines[-1][2] and not is_label:
                break
            lines.pop()
        parent = lines[-1][1] if lines else None
        lines.append((indent, len(self.spans), is_label))
        return parent


def _names_speaker(line: str) -> bool:
    name, colon, _ = line[:PHRASE_CHARS].partition(": ")
    return bool(colon) and (name[:1].isupper() or name in {"user", "assistant"})


def _list_phrases(text: str, start: int, end: int) -> Iterator[Span]:
    while end - start > 2 * PHRASE_CHARS:
        ahead = text[start : start + 2 * PHRASE_CHARS]
        length = max(map(ahead.rfind, _CLAUSE_ENDS)) + 1 or max(0, ahead.find(" ", PHRASE_CHARS // 2)) or PHRASE_CHARS
        yield start, start + length
        start += length + (text[start + length] == " ")
    yield start, end


def _list_commands(text: str, start: int, end: int) -> Iterator[Span]:
    """Yield the lines of code. A line that ends with a continuation mark stays with the next."""
    position = start
    for line in text[start:end].split("\n"):
        line_end = position + len(line.rstrip())
        position += len(line) + 1
        if position > end or not line.rstrip().endswith(("\\", "&&", "|")):
            if text[start:line_end].strip():
                yield start, line_end
            start = position


def _list_cells(text: str, start: int, end: int) -> Iterator[Span]:
    for cell in re.finditer(r"\|[^|]*|[^|]+", text[start:end]):
        yield from list_sentences(text, start + cell.start(), start + cell.end())


def _list_statements(text: str, start: int, end: int) -> Iterator[Span]:
    """Yield the sentences of prose, and the lines of a text without sentences, such as a log."""
    for first, last in list_sentences(text, start, end):
        if last - first > SENTENCE_CHARS_MAX:
            yield from _list_commands(text, first, last)
        else:
            yield first, last


def list_sentences(text: str, start: int, end: int) -> list[Span]:
    """Return the sentences of a range. A line break ends one only if it does not look like wrapping."""
    part = text[start:end]
    ends = {last for _, last in find_sentence_spans(part.replace("\n", " "))}
    position = 0
    for line, following in pairwise(part.split("\n")):
        position += len(line) + 1
        if len(line) > _WRAPPED_CHARS_MAX or _names_speaker(following):
            ends.add(position)
    # An item's number is not a sentence.
    if len(ends) > 1 and not part[: min(ends)].strip("0123456789.*> \t"):
        ends.remove(min(ends))
    sentences = []
    for first, last in pairwise([0, *sorted(ends)]):
        if sentence := part[first:last].rstrip():
            blanks = len(sentence) - len(sentence.lstrip()) if first else 0
            sentences.append((start + first + blanks, start + first + len(sentence)))
    return sentences or [(start, end)]
