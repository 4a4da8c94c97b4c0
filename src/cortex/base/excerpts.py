"""Shortening of a text without changing what it says. Hooks, briefings, MCP and search all use this module.

An excerpt is made of whole blocks and the blocks that govern them (`blocks.py`), with `…` at each gap. A block that is
too long gives whole sentences or lines of code. If nothing fits together with its parents, the excerpt is the title.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import takewhile

from msgspec import Struct

from cortex.base.block_pieces import PHRASE_CHARS, SENTENCE_CHARS_MAX, BlockPieces, Span, list_sentences
from cortex.base.blocks import TextBlock, parse_blocks, parse_log

GAP = "…"
# A longer block is quoted in part even if there is room for it.
_BLOCK_CHARS_MAX = 800
# A longer parent is reduced to its first and last sentence.
_PARENT_CHARS_MAX = 240
# The text is parsed this far beyond the focus.
_LOOKAHEAD_CHARS = 4_000
# A text up to this length is about one subject, and its end often has the conclusion or the fix.
_ENTRY_CHARS_MAX = 4_000
# With more labels than this, a text is a list of separate subjects.
_ENTRY_PARTS_MAX = 6
# An excerpt that fills its room tries this many blocks outside the focus.
_FILLING_BLOCKS_MAX = 10
# The usual length of an outline after its title, and the length above which its first block is quoted in part.
_OUTLINE_CHARS = 180
_OUTLINE_CHARS_MAX = 440


class ExcerptSource(Struct, frozen=True):
    """A text with the arguments of `parse_blocks`. A decision has its outcome in the first block from `outcome_at`.

    With `is_log`, a passage treats the first line as the title, and each other line as a paragraph.
    """

    text: str
    title_chars: int = 0
    headings: Sequence[str] = ()
    outcome_at: int | None = None
    is_log: bool = False


class Focus(Struct, frozen=True):
    """The range that an excerpt should cover, and the words, in lower case, that matter most in it.

    With `fills`, the excerpt takes other blocks too, as long as they fit.
    """

    start: int
    end: int
    words: Collection[str] = ()
    fills: bool = False

    @property
    def chars(self) -> int:
        return self.end - self.start


def join_spans(text: str, spans: Iterable[Span]) -> str:
    """Return the text of an excerpt, with a mark at each gap."""
    parts = []
    position = 0
    for start, end in (*spans, (len(text), len(text))):
        if start - position < _BLOCK_CHARS_MAX and not text[position:start].strip():
            parts.append(text[position:start] if position and start < end else "")
        else:
            parts.append(_mark_gap(text, position, start))
        parts.append(text[start:end])
        position = end
    return "".join(parts)


def _mark_gap(text: str, start: int, end: int) -> str:
    """Return the mark for an omitted range. It has its own line between lines, so that it never joins two commands."""
    ends_line = start > 0 and text[start : start + PHRASE_CHARS].lstrip(" \t").startswith(("\n", "\r"))
    if end == len(text):
        return "\n" * ends_line + GAP
    starts_line = text[end - 1 : end] == "\n"
    if start == 0:
        return GAP + "\n" * starts_line
    return ("\n" if ends_line else " ") + GAP + ("\n" if starts_line else " ")


def cut_opening(source: ExcerptSource, fits: Callable[[str], bool], chars_max: int) -> list[Span]:
    """Return the longest beginning that fits and ends at a block, or at a sentence of the first block."""
    text = source.text
    titles, ends = _list_opening_ends(source, chars_max + _BLOCK_CHARS_MAX)
    for choices in (ends, titles, _list_word_ends(text, chars_max), range(1, chars_max)):
        allowed = [end for end in choices if end <= min(chars_max, len(text))]
        if count := bisect_left(allowed, 1, key=lambda end: not fits(join_spans(text, [(0, end)]))):
            return [(0, allowed[count - 1])]
    return []


def cut_outline(source: ExcerptSource) -> list[Span]:
    """Return the title and the beginning of the outcome. A lead-in always comes with something that it announces."""
    start = source.outcome_at or source.title_chars
    # Most records begin with a plain paragraph, which needs no parsing.
    paragraph = source.text[start : start + _OUTLINE_CHARS_MAX].lstrip().partition("\n\n")[0]
    is_plain = len(paragraph) <= _OUTLINE_CHARS and paragraph[:1].isalpha() and paragraph.endswith(".")
    if is_plain and not source.outcome_at:
        return [(0, source.text.index(paragraph, start) + len(paragraph))]
    limit = source.title_chars + _OUTLINE_CHARS_MAX
    blocks = parse_blocks(source.text[: start + _LOOKAHEAD_CHARS], source.title_chars, source.headings)
    ahead = [block for block in _list_content(blocks) if block.end > start]
    # A hook outlines its facts before the briefing does, and a second cut would separate a row from its header.
    if not ahead or (len(source.text) <= limit and f"\n{GAP}\n" in source.text):
        return cut_opening(source, bool, limit)
    ends = [end for end in _list_opening_ends(source, limit)[1] if ahead[0].start < end < limit - PHRASE_CHARS]
    if ends and not source.outcome_at:
        return [(0, max((end for end in ends if end <= start + _OUTLINE_CHARS), default=ends[0]))]
    # An item whose first child does not fit is quoted with a part of that child.
    for block in ahead[:1] + [child for child in ahead[1:2] if child.parent is ahead[0]]:
        focus = Focus(block.start, block.start + _OUTLINE_CHARS)
        excerpt = _Excerpt(source.text, lambda part: len(part) <= limit, focus)
        if excerpt.add_best(block, _list_ends(block, blocks)):
            return excerpt.spans
    # Exceed the limit, because half of a sentence could lose its condition.
    return merge_spans([*excerpt.list_context(block), *BlockPieces(source.text, block).list_required()])


def _list_opening_ends(source: ExcerptSource, chars: int) -> tuple[list[int], list[int]]:
    """Return the ends of the leading headings, and the later places where a beginning may end."""
    blocks = parse_blocks(source.text[:chars], source.title_chars, source.headings)
    titles = [block.end for block in takewhile(lambda block: block.kind == "heading", blocks)]
    ends: list[int] = []
    has_content = False
    for place, block in enumerate(blocks):
        if block.kind == "heading":
            continue
        if block.end - block.start > _BLOCK_CHARS_MAX or (block.kind == "paragraph" and not has_content):
            ends += [end for _, end in BlockPieces(source.text, block).spans[:-1]]
        # An item's first child often qualifies it.
        has_child = any(following.parent is block for following in blocks[place + 1 : place + 2])
        if not (has_child and (block.is_label or block.kind == "item")):
            ends.append(block.end)
            has_content = True
    return titles, ends


def _list_word_ends(text: str, chars_max: int) -> Iterator[int]:
    length = 0
    for position, character in enumerate(text[:chars_max]):
        if length > PHRASE_CHARS or (length and character.isspace()):
            yield position
        length = 0 if character.isspace() else length + 1


def cut_passage(source: ExcerptSource, fits: Callable[[str], bool], focus: Focus) -> list[Span]:
    """Return the blocks in the focus that fit, beginning with the one that has most of its words."""
    text = source.text
    parsed_chars = max(focus.end, source.outcome_at or 0) + _LOOKAHEAD_CHARS
    if source.is_log:
        blocks = parse_log(text[:parsed_chars])
    else:
        blocks = parse_blocks(text[:parsed_chars], source.title_chars, source.headings)
    content = _list_content(blocks)
    ahead = [block for block in content if block.end > focus.start]
    # The block after the focus may have its label inside it.
    near = ahead[: 1 + sum(block.start < focus.end for block in ahead)]
    excerpt = _Excerpt(text, fits, focus)
    if not near:
        return cut_opening(source, fits, focus.chars)
    ranked = sorted(near, key=excerpt.rank_block, reverse=True)
    best = ranked[0]
    outcome = excerpt.list_outcome(content, source.outcome_at)
    # If the options come before the outcome, nothing above them says which was chosen.
    is_settled = not source.outcome_at or excerpt.add(outcome)
    endings = _list_endings(text, content) if focus.fills else []
    if is_settled and len(endings) > 1 and best.start < endings[-1].start:
        excerpt.add_endings(best, endings, blocks)  # A long symptom must leave room for its cause and its fix.
    if not (is_settled and excerpt.add_best(best, _list_ends(best, blocks))):
        headings = [(each.start, each.end) for each in best.list_parents() if each.kind == "heading"]
        if any(map(excerpt.add, filter(None, (outcome, headings, headings[-1:], excerpt.list_context(best))))):
            return excerpt.spans
        return cut_opening(source, fits, focus.chars)
    excerpt.add(outcome)
    excerpt.add_endings(best, endings, blocks)
    for block in ranked[1:]:
        if excerpt.is_in_focus(block.start, block.end):
            excerpt.add_block(block, _list_ends(block, blocks)[-1])
    for block in ahead[ahead.index(best) + 1 :]:
        if block.end - best.start > focus.chars or not excerpt.add_block(block, _list_ends(block, blocks)[-1]):
            break
    if focus.fills:
        others = sorted((block for block in content if not excerpt.has(block)), key=excerpt.rank_filler)
        for block in others[:_FILLING_BLOCKS_MAX]:
            excerpt.add_block(block, _list_ends(block, blocks)[-1])
    return excerpt.spans


def _list_endings(text: str, content: Sequence[TextBlock]) -> list[TextBlock]:
    """Return the blocks that conclude an entry, the last one first.

    If it has labels such as "Symptom:", "Cause:" and "Fix:", they are the first block of each part after the opening
    one. Otherwise it is the last block of prose.
    """
    if len(text) > _ENTRY_CHARS_MAX:
        return []
    prose = [block for block in content if block.kind != "code"]
    first_by_label: dict[TextBlock, TextBlock] = {}
    for block in prose:
        for label in filter(None, (block, block.parent)):
            if label.kind != "heading" and ":" in text[label.start : min(label.end, label.start + PHRASE_CHARS)]:
                first_by_label.setdefault(label, block)
    parts = list(dict.fromkeys(first_by_label.values()))
    return parts[:0:-1] if 1 < len(parts) <= _ENTRY_PARTS_MAX else prose[-1:]


def _list_content(blocks: Sequence[TextBlock]) -> list[TextBlock]:
    parents = {block.parent for block in blocks}
    # A label is quoted only with something that it announces. After a gap, it would seem to announce other text.
    return [block for block in blocks if not _is_mere_label(block) or block not in parents]


def _is_mere_label(block: TextBlock) -> bool:
    return block.is_label and (block.kind in {"heading", "row"} or block.end - block.start <= _PARENT_CHARS_MAX)


def _list_ends(block: TextBlock, blocks: Sequence[TextBlock]) -> list[int]:
    """Return the places where a block's quotation may end. An item or label takes in the blocks that it governs."""
    ends = []
    if block.kind == "item" or block.is_label:
        for place in range(bisect_left(blocks, block.end, key=lambda each: each.start), len(blocks)):
            inner = blocks[place]
            if inner.end - block.start > _BLOCK_CHARS_MAX or block not in inner.list_parents():
                break
            if not inner.is_label:
                ends.append(inner.end)
    return ends or [block.end]


class _Excerpt:
    """The ranges chosen so far, in order. They always fit."""

    def __init__(self, text: str, fits: Callable[[str], bool], focus: Focus) -> None:
        self.spans: list[Span] = []
        self._text = text
        self._fits = fits
        self._focus = focus

    def add(self, spans: Iterable[Span]) -> bool:
        """Add all the ranges or none, and return whether they fit."""
        merged = merge_spans([*self.spans, *spans])
        if merged != self.spans and not self._fits(join_spans(self._text, merged)):
            return False
        self.spans = merged
        return True

    def add_block(self, block: TextBlock, end: int) -> bool:
        chars_max = _ENTRY_CHARS_MAX if self._focus.fills else _BLOCK_CHARS_MAX
        return end - block.start <= chars_max and self.add([*self.list_context(block), (block.start, end)])

    def add_best(self, block: TextBlock, ends: list[int]) -> bool:
        """Add the block with what it governs, or else its best part."""
        if any(self.add_block(block, end) for end in reversed(ends)):
            return True
        pieces = BlockPieces(self._text, block, self._focus.start)
        if not pieces.spans:
            return False
        best = max(range(len(pieces.spans)), key=lambda place: self._rank_span(*pieces.spans[place]))
        context = self.list_context(block)
        if block.kind == "item" and ends[0] > block.end:  # Its first child often qualifies it.
            context.append((block.end, ends[0]))
        governing = list(pieces.list_governing(best))
        if self._focus.fills and block.kind != "code" and self.add([*context, *pieces.list_required()]):
            for place in (best, *range(best + 1, len(pieces.spans)), *range(best))[:_FILLING_BLOCKS_MAX]:
                self.add(pieces.list_governing(place))
            return True
        if not self.add([*context, *pieces.list_required(), *governing]):
            # Plain text has no title to fall back on.
            return not context and block.kind == "paragraph" and self.add(governing)
        for places in (range(best + 1, len(pieces.spans)), range(best - 1, 0, -1)):
            for place in places:
                is_wanted = place == best + 1 or self.is_in_focus(*pieces.spans[place])
                if not (is_wanted and self.add(pieces.list_governing(place))):
                    break
        return True

    def add_endings(self, best: TextBlock, endings: Sequence[TextBlock], blocks: Sequence[TextBlock]) -> None:
        """Add the essence of the best block, and then each ending in full. Half of one could lose its warning."""
        if endings and (self.has(best) or self.add([*self.list_context(best), *self.list_essence(best)])):
            for block in endings:
                self.add_block(block, _list_ends(block, blocks)[-1])

    def list_outcome(self, content: Sequence[TextBlock], start: int | None) -> list[Span]:
        """Return the beginning of the first block from `start`, with its parents."""
        block = None if start is None else next((each for each in content if each.end > start), None)
        if block is None or block.kind == "code":
            return []
        return [*self.list_context(block), self.list_essence(block)[0]]

    def list_context(self, block: TextBlock) -> list[Span]:
        spans = []
        for parent in block.list_parents():
            spans += self.list_essence(parent)
            if parent.announced is not None:
                spans += self.list_essence(parent.announced)[:1]
        return spans

    def list_essence(self, block: TextBlock) -> list[Span]:
        if block.kind in {"heading", "row"} or block.end - block.start <= _PARENT_CHARS_MAX:
            return [(block.start, block.end)]
        opening = list_sentences(self._text, block.start, min(block.end, block.start + SENTENCE_CHARS_MAX))
        closing = list_sentences(self._text, max(block.start, block.end - SENTENCE_CHARS_MAX), block.end)
        return [opening[0], closing[-1]]

    def rank_block(self, block: TextBlock) -> tuple[int, int, bool]:
        own = self._find_words(block.start, block.end)
        inherited = (self._find_words(parent.start, parent.end) for parent in block.list_parents())
        return len(own.union(*inherited)), len(own), self.is_in_focus(block.start, block.end)

    def has(self, block: TextBlock) -> bool:
        return any(start <= block.start and block.end <= end for start, end in self.spans)

    def rank_filler(self, block: TextBlock) -> tuple[bool, int, bool]:
        """Put prose before code, then the blocks with most of the words, then those that follow the focus."""
        text = self._text[block.start : block.end].lower()
        return block.kind == "code", -sum(word in text for word in self._focus.words), block.start < self._focus.start

    def _rank_span(self, start: int, end: int) -> tuple[int, bool, bool]:
        overlaps = start < self._focus.end and end > self._focus.start
        return len(self._find_words(start, end)), self.is_in_focus(start, end), overlaps

    def is_in_focus(self, start: int, end: int) -> bool:
        """Check whether the focus covers half of a range, or one of the words in it."""
        covered = min(end, self._focus.end) - max(start, self._focus.start)
        return 2 * covered >= min(end - start, self._focus.chars) or bool(self._find_words(start, end))

    def _find_words(self, start: int, end: int) -> set[str]:
        covered = self._text[max(start, self._focus.start) : min(end, self._focus.end)].lower()
        return {word for word in self._focus.words if word in covered} if covered else set()


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged
