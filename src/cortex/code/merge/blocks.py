"""Merging a text file block by block, so that entries added at the same place do not conflict."""

import re
from dataclasses import dataclass

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import merge_lines, merge_lines_preferring
from cortex.code.merge.gates.integrity import check_tokens
from cortex.code.merge.line_formats import INDIVISIBLE, LineFormat
from cortex.code.merge.tokens import count_tokens
from cortex.code.merge.tree.entries.model import ListEntry, warns_of_order
from cortex.code.merge.tree.entries.sequences import EntryAligner, Row
from cortex.code.merge.versions import VERSION_NAMES, Three, Unmergeable, VersionName

_BLANK_LINES = re.compile(r"(?:[ \t\r]*\n)*")
# A line whose words are a set.
_WORD_SET = re.compile(r"\.PHONY ?:[^\\\n#]*\n")


@dataclass(eq=False)
class _Block:
    """Complete lines. `parts` are the head, body and tail of a block that contains others. Gaps are blank lines."""

    gap: str
    text: str
    parts: tuple[str, str, str] | None = None
    is_section: bool = False
    is_comment: bool = False
    is_first: bool = False
    gap_below: str | None = None


def merge_blocks(texts: Three[bytes], line_format: LineFormat) -> Three[bytes] | None:
    """Return the merges in which base, ours and theirs win the remaining conflicts, or None if nothing is gained."""
    decoded = texts.map(bytes.decode)
    merger = _BlockMerger(line_format, "ours")
    merged = merger.merge_text(decoded, ())
    if not merger.has_combined_entries or not line_format.is_sound(decoded, merged):
        return None
    if merger.has_conflicts:
        return VERSION_NAMES.map(lambda winner: _BlockMerger(line_format, winner).merge_text(decoded, ()).encode())
    content = merged.encode()
    try:
        if content not in texts[1:]:  # A side that has the other's edits already would be counted twice.
            check_tokens(texts, count_tokens(content))
    except Unmergeable:
        return None
    return Three(content, content, content)


class _BlockMerger:
    """A merger of nested blocks. `winner` takes each conflict."""

    def __init__(self, line_format: LineFormat, winner: VersionName) -> None:
        self._format = line_format
        self._winner: VersionName = winner
        self._comment = re.compile(rf"(?m)(?:[ \t]*(?:{line_format.comment}).*\n)+")
        self._patterns = [self._comment, *map(re.compile, line_format.blocks), re.compile(r".*\n?")]
        self.has_combined_entries = False
        self.has_conflicts = False

    def merge_text(self, texts: Three[str], heads: tuple[str, ...]) -> str:
        split = texts.map(self._split)
        aligner = EntryAligner(
            split.map(lambda each: each[0]), lambda block: block.text, lambda block: self._read(block, heads)
        )
        pieces: list[tuple[bool, str]] = []
        for stretch, aligned in aligner.align():
            rows = _pair_by_position(stretch) if aligned is None else aligned
            merged = [self._merge_row(row, heads) for row in rows or ()]
            if rows is None or None in merged:
                text = self._merge_by_lines(
                    stretch.map(lambda blocks: "".join(each.gap + each.text for each in blocks))
                )
                pieces.append((any(block.is_section for blocks in stretch for block in blocks), text))
                continue
            is_conflict = stretch.map(lambda blocks: [block.text for block in blocks]).merge_trivially() is None
            self.has_combined_entries |= is_conflict and aligned is not None and any(row.base is None for row in rows)
            for above, row, merged_text in zip([None, *rows], rows, merged, strict=False):
                pieces.append((_pick_block(row).is_section, _choose_gap(above, row) + (merged_text or "")))
        # Whatever followed a section would become a part of it.
        pieces.sort(key=lambda piece: piece[0])
        return "".join(text for _, text in pieces) + _merge_gap(split.map(lambda each: each[1]))

    def _split(self, text: str) -> tuple[list[_Block], str]:
        """Return the blocks of a text, and the blank lines at its end."""
        blocks: list[_Block] = []
        end = 0
        while (start := _skip_blank_lines(text, end)) < len(text):
            check_deadline()
            match = next(filter(None, (pattern.match(text, start) for pattern in self._patterns)))
            groups = match.groupdict()
            block = _Block(text[end:start], match[0], None, "section" in groups, match.re is self._comment, not blocks)
            if block.is_section:  # The blank lines at its end separate it from the next section.
                block.text = block.text[: block.text.index("\n", len(block.text.rstrip(" \t\r\n"))) + 1]
            if "body" in groups:
                body_start, body_end = (offset - start for offset in match.span("body"))
                block.parts = block.text[:body_start], block.text[body_start:body_end], block.text[body_end:]
            if blocks:
                blocks[-1].gap_below = block.gap
            blocks.append(block)
            end = start + len(block.text)
        return blocks, text[end:]

    def _read(self, block: _Block, heads: tuple[str, ...]) -> ListEntry | None:
        if block.is_comment:
            return None if warns_of_order(block.text) else ListEntry("")
        return self._format.read(block.text, heads) if block.text.strip() else None

    def _merge_row(self, row: Row[_Block], heads: tuple[str, ...]) -> str | None:
        """Merge the versions of one block. Return None if they cannot be merged part by part."""
        base, ours, theirs = row
        if ours is None or theirs is None:
            return _pick_block(row).text
        texts = Three(base.text if base else "", ours.text, theirs.text)
        if (merged := texts.merge_trivially()) is not None:
            return merged
        if base and (by_lines := merge_lines(texts.map(str.encode))) is not None:
            return by_lines.decode()
        if all(texts.map(_WORD_SET.fullmatch)):
            self.has_combined_entries = True
            return _merge_words(texts)
        entry = self._read(ours, heads)
        # An unrecognized inner block may be an item of a list, which any edit can turn into a different item.
        if heads and entry is None and not _only_add_lines(texts):
            return None
        old_parts = base.parts if base else ("", "", "") if entry and INDIVISIBLE not in entry.roles else None
        if not (old_parts and ours.parts and theirs.parts):
            return None
        head_texts, bodies, tails = (Three(*each) for each in zip(old_parts, ours.parts, theirs.parts, strict=True))
        head = head_texts.merge_trivially()
        tail = tails.merge_trivially()
        if head is None or tail is None or (base and not head_texts.are_equal()):
            return None
        return head + self.merge_text(bodies, (*heads, head)) + tail

    def _merge_by_lines(self, texts: Three[str]) -> str:
        encoded = texts.map(str.encode)
        merged = merge_lines(encoded)
        self.has_conflicts |= merged is None
        return (merge_lines_preferring(encoded, self._winner) if merged is None else merged).decode()


def _only_add_lines(texts: Three[str]) -> bool:
    base, ours, theirs = texts.map(lambda text: set(text.splitlines()))
    return base <= ours & theirs


def _skip_blank_lines(text: str, start: int) -> int:
    blank = _BLANK_LINES.match(text, start)
    return blank.end() if blank else start


def _pick_block(row: Row[_Block]) -> _Block:
    return next(block for block in (row.ours, row.theirs) if block)


def _pair_by_position(stretch: Three[list[_Block]]) -> list[Row[_Block]] | None:
    """Pair a single block, or blocks that all kept their heads, with their other versions."""
    heads = stretch.map(lambda blocks: [block.parts[0] if block.parts else block.text for block in blocks])
    if heads.are_equal() or stretch.map(len) == (1, 1, 1):
        return [Three(*row) for row in zip(*stretch, strict=True)]
    return None


def _choose_gap(above: Row[_Block] | None, row: Row[_Block]) -> str:
    block = _pick_block(row)
    if row.base and row.ours and row.theirs:
        return _merge_gap(Three(row.base.gap, row.ours.gap, row.theirs.gap))
    if above is None or above.ours is None or above.theirs or row.ours:
        return block.gap
    # Their first insertion now follows ours, so the gap that it had above it may no longer fit.
    below = above.ours.gap_below
    if block.is_section or block.is_comment:
        return block.gap or (below if block.is_first else "") or ""
    if block.is_first:
        return below or ""
    return block.gap if below is None else min(block.gap, below, key=len)


def _merge_gap(gaps: Three[str]) -> str:
    return gaps.theirs if gaps.ours == gaps.base else gaps.ours


def _merge_words(texts: Three[str]) -> str:
    base, ours, theirs = texts.map(str.split)
    return (
        " ".join(word for word in dict.fromkeys(ours + theirs) if word not in base or (word in ours and word in theirs))
        + "\n"
    )
