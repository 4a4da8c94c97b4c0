"""Excerpts of facts. This module tells `base/excerpts.py` which structure an import gave a fact's text."""

import re
import zlib
from collections.abc import Callable, Collection, Iterable
from itertools import takewhile
from typing import NamedTuple

from cortex.base import excerpts, limits, token_count
from cortex.base.block_pieces import Span
from cortex.base.blocks import parse_blocks
from cortex.base.excerpts import GAP, ExcerptSource, Focus
from cortex.base.quoting import quote_lines
from cortex.memory.model import Fact, read_record_part
from cortex.memory.recall import ranks, sent_parts
from cortex.sessions.kept import session_turns

_TITLE_CHARS_MAX = 1_000
_CHARS_PER_TOKEN_MAX = 5


class FactPassage(NamedTuple):
    """A fact's complete text, and the part of it that matches a query."""

    text: str
    focus: Focus


def describe_source(fact: Fact, text: str | None = None) -> ExcerptSource:
    text = fact.content if text is None else text
    record = read_record_part(fact)
    is_section = "#" in (fact.key or "") and "#" in (fact.source or "")
    title_chars = measure_title(text, is_section=is_section, path=(fact.meta or {}).get("path"))
    outcome_at = 0 if fact.type == "decision" else None
    if record is not None and record.label:
        outcome_at = text.find(f"\n{record.label}") + 1
    is_log = ranks.is_session(fact) and session_turns.has_turns(text)
    return ExcerptSource(text, title_chars, record.headings if record else (), outcome_at, is_log)


def list_headings(section: Fact) -> list[str]:
    """Return the headings that an import put before a section's text, the outermost first."""
    title = section.content[: describe_source(section).title_chars]
    return title.removesuffix(":").split(" > ") if title else []


def list_lead_ins(fact: Fact, passage: str) -> list[str]:
    """Return the inner headings and labels that govern a passage, such as "Rejected", the outermost first."""
    source = describe_source(fact)
    start = fact.content.find(passage.strip(), source.title_chars)
    blocks = parse_blocks(fact.content[: start + len(passage)], source.title_chars, source.headings)
    parents = next((list(block.list_parents()) for block in blocks if block.end > start >= 0), [])
    inner = [parent for parent in reversed(parents) if parent.start >= source.title_chars]
    return [fact.content[parent.start : parent.end].strip("#*: ") for parent in inner if parent.is_label]


def list_shared_headings(sections: Iterable[Fact]) -> list[str]:
    levels = zip(*map(list_headings, sections), strict=False)
    return [names[0] for names in takewhile(lambda names: len(set(names)) == 1, levels)]


def quote_shared_title(previous: Fact, section: Fact) -> str:
    """Return the title that a section need not repeat after another, as it begins the section's quotation.

    The inner headings are always repeated, because one may be a verdict such as "Approaches that did not work".
    """
    has_inner_headings = len(list_headings(section)) > 1
    shared = list_shared_headings([previous, section])
    return f"{quote_lines(shared[0])[1:-1]} > " if shared and has_inner_headings else ""


def is_mere_title(section: Fact, excerpt: str) -> bool:
    return not excerpt[describe_source(section).title_chars :].strip(f"{GAP}\n ")


def measure_title(text: str, *, is_section: bool = False, path: object = None) -> int:
    """Return the length of a title such as `Guide > Set-up:` at the start of a text, or 0."""
    line, _, rest = text[:_TITLE_CHARS_MAX].replace("\r\n", "\n").partition("\n")
    if rest:
        return len(line) if line.endswith(":") and rest.startswith("\n") and (is_section or " > " in line) else 0
    if isinstance(path, list) and path:
        headings = " > ".join(map(str, path))
        before, found, _ = line.partition(f"{headings}: ")
        if found:
            return len(before) + len(found) - 1
    return line.find(": ", max(0, line.find(" > "))) + 1 if is_section else 0


def _find_remarks(fact: Fact, text: str) -> list[Span]:
    record = read_record_part(fact)
    if record is None or not record.remarks:
        return []
    lines = re.finditer(r".+", text)
    return [line.span() for line in lines if zlib.crc32(line[0].encode(errors="replace")) in record.remarks]


def _quote_excerpt(fact: Fact, text: str, fits: Callable[[str], bool], focus: Focus | None, chars_max: int) -> str:
    """Quote the part of a fact's text that fits. A decision is shown with its remarks, or not at all."""
    source = describe_source(fact, text)
    remarks = _find_remarks(fact, text)
    ending = f"\n{excerpts.join_spans(text, remarks)}" if remarks else ""
    if focus is None and source.outcome_at:
        focus = Focus(source.outcome_at, source.outcome_at + chars_max)
    if focus is None:
        spans = excerpts.cut_opening(source, lambda part: fits(part + ending), chars_max)
    else:
        spans = excerpts.cut_passage(source, lambda part: fits(part + ending), focus)
    excerpt = excerpts.join_spans(text, excerpts.merge_spans([*spans, *remarks]))
    return quote_lines(GAP if remarks and not fits(excerpt) else excerpt)


def shorten_fact(fact: Fact, chars_max: int) -> str:
    """Return a fact's text, or the beginning that fits in `chars_max` characters."""
    return fact.content if len(fact.content) <= chars_max else _shorten_source(describe_source(fact), chars_max)


def shorten_text(text: str, chars_max: int) -> str:
    return text if len(text) <= chars_max else _shorten_source(ExcerptSource(text, measure_title(text)), chars_max)


def _shorten_source(source: ExcerptSource, chars_max: int) -> str:
    spans = excerpts.cut_opening(source, lambda part: len(part) <= chars_max, chars_max)
    return excerpts.join_spans(source.text, spans)


def quote_within_chars(fact: Fact, chars_max: int, focus: Focus | None = None) -> str:
    """Quote a fact or an excerpt of it, with at most `chars_max` characters between the quotation marks."""

    def fits(part: str) -> bool:
        return len(quote_lines(part)) - len('""') <= chars_max

    if len(fact.content) <= chars_max and fits(fact.content):
        return quote_lines(fact.content)
    return _quote_excerpt(fact, fact.content, fits, focus, chars_max)


def quote_within_tokens(fact: Fact, tokens_max: int, passage: FactPassage | None = None) -> str:
    """Quote an excerpt of a fact in at most `tokens_max` tokens. Without a passage, it is the beginning."""
    text, focus = passage or (fact.content, None)
    # A briefing reads only RECALL_FACT_CHARS of a text, so its last block may be incomplete.
    chars_max = min(tokens_max * _CHARS_PER_TOKEN_MAX, limits.RECALL_FACT_CHARS - 1)
    return _quote_excerpt(fact, text, lambda part: token_count.count(quote_lines(part)) <= tokens_max, focus, chars_max)


def outline_record(fact: Fact) -> str:
    """Reduce a decision record to its title, the beginning of its outcome, and its remarks."""
    spans = [*excerpts.cut_outline(describe_source(fact)), *_find_remarks(fact, fact.content)]
    return excerpts.join_spans(fact.content, excerpts.merge_spans(spans))


def find_focus(text: str, excerpt: str, words: Collection[str] = ()) -> Focus | None:
    """Return the place of an excerpt's main part in its text, so that it can be cut again to another size."""
    whole = excerpt.strip(GAP)
    places = []
    position = 0
    for part in [whole] if whole in text else map(str.strip, excerpt.split(GAP)):
        if (start := text.find(part, position)) >= 0:
            position = start + len(part)
            places.append((sum(word in part.lower() for word in words), len(part), start, position))
    return Focus(*max(places)[2:], words) if places else None


def find_sent_passage(reply: str, fact: Fact) -> FactPassage | None:
    """Return the main part of a fact that a reply quotes. The first of several parts is usually the title."""
    spans = sent_parts.find_sent_spans(reply, fact.id, fact.content)
    if not spans:
        return None
    return FactPassage(fact.content, Focus(*max(spans[1:] or spans, key=lambda span: span[1] - span[0])))
