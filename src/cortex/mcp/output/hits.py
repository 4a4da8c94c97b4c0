"""Search hits as text for a model. Within the character budget, the best hits keep the most text."""

from datetime import datetime
from itertools import chain, pairwise

from msgspec import structs

from cortex.base import limits
from cortex.base.excerpts import GAP
from cortex.base.ids import shorten_id
from cortex.base.quoting import quote_lines
from cortex.base.sentences import split_sentences
from cortex.memory.facts import shortening
from cortex.memory.model import LATER_LABEL, Fact
from cortex.memory.recall import fact_lines, ranks
from cortex.memory.recall.fact_lines import LineDefaults
from cortex.memory.search.search import Hit

# Ten hits take at most 2,200 characters, including what a client adds around them.
CHARS_PER_HIT = 210

# Bracketed metadata and objections are shortened before the average text falls below this length.
_TEXT_CHARS_WANTED = 90
# Newer facts are shortened before the hits' texts fall below this length.
_TEXT_CHARS_BESIDE_LATER = 60
_TEXT_CHARS_MIN = 24
# A longer text needs room that the other hits leave.
_TEXT_CHARS_USUAL = 260
_BEST_HITS = 3
# A session's title gets at most one part in this many.
_TITLE_PART = 3
_SIMILAR_SHOWN = 2
_LATER_CHARS = 200
_CUT_NOTE = "Texts with … are cut; show an id to read all of it."


def format_hits(hits: list[Hit], notes: list[str], now: datetime) -> list[str]:
    """Return a heading, a line per hit, and the notes. Explanations and context do not count toward the budget."""
    chars = CHARS_PER_HIT * max(len(hits), limits.TOP_K_DEFAULT)
    shown = len(hits)
    lines, excess = _write_lines(hits, notes, now, chars)
    # This happens only if nearly every hit has long names and an objection.
    while excess > 0 and shown > 1:
        shown = max(1, shown - 1 - excess // (2 * CHARS_PER_HIT))
        lines, excess = _write_lines(hits[:shown], [*notes, f"{shown} of {len(hits)} hits fit."], now, chars)
    return lines


def _write_lines(hits: list[Hit], notes: list[str], now: datetime, chars: int) -> tuple[list[str], int]:
    """Return the lines, and the number of characters by which even their shortest form exceeds `chars`."""
    hits = list(chain(*ranks.group_by_document(hits, lambda hit: hit.fact)))
    defaults = fact_lines.find_defaults([hit.fact for hit in hits], now)
    heading = fact_lines.format_heading(defaults)
    room = chars - len("\n".join([heading, _CUT_NOTE, *notes]))
    quoted = [quote_lines(hit.snippet) for hit in hits]
    lengths = [len(text) - len('""') for text in quoted]
    shortest = _fit_frames(hits, now, defaults, 0)
    spare = (
        room - sum(map(_count_frame_chars, shortest)) - sum(min(length, _TEXT_CHARS_BESIDE_LATER) for length in lengths)
    )
    later = _fit_later(hits, now, defaults, spare)
    room -= sum(len(line) + 1 for line in chain(*later))
    frames = _fit_frames(hits, now, defaults, room - sum(min(length, _TEXT_CHARS_WANTED) for length in lengths))
    room -= sum(map(_count_frame_chars, frames))
    shares = _share_room([min(length, _TEXT_CHARS_USUAL) for length in lengths], room)
    texts = _fit_texts(hits, quoted, shares, room)
    lines = [heading]
    rows = zip(hits, frames, texts, later, strict=True)
    for hit, (bracket, objection), text, later_lines in rows:
        lines.append(f"{bracket} {text}{objection}")
        lines += later_lines
        lines += [f"  found by {reason.list}: rank {reason.rank}, score {reason.score:g}" for reason in hit.explain]
        lines += [f"  {fact_lines.format_line(turn, now, defaults)}" for turn in hit.context]
    if texts != quoted or any(hit.snippet != hit.fact.content for hit in hits):
        lines.append(_CUT_NOTE)
    return [*lines, *notes], sum(shares) - room


def _fit_later(hits: list[Hit], now: datetime, defaults: LineDefaults, room: int) -> list[list[str]]:
    """Format each hit's newer facts, and shorten them from the last hit upward until they fit."""
    chars = [_LATER_CHARS] * len(hits)

    def write() -> list[list[str]]:
        printed = {hit.fact.id for hit in hits}
        return [
            format_later(hit.later, now, defaults, printed, max_chars)
            for hit, max_chars in zip(hits, chars, strict=True)
        ]

    lines = write()
    for shorter in (_TEXT_CHARS_WANTED, 0):
        for position in reversed(range(not shorter, len(hits))):
            if sum(len(line) + 1 for line in chain(*lines)) <= room:
                return lines
            if hits[position].later:
                chars[position] = shorter
                lines = write()
    return lines


def format_later(
    later: list[Fact], now: datetime, defaults: LineDefaults, printed: set[str], chars: int = _LATER_CHARS
) -> list[str]:
    """Format a fact's newer facts. Those in `printed` are shown by id only, and the others are added to that set.

    Each text gets `chars` characters. With 0, only the newest fact is shown, in its shortest form.
    """
    if not chars:
        return [_format_tersely(fact, printed) for fact in later[:1]]
    named = [shorten_id(fact.id) for fact in later if fact.id in printed]
    lines = [f"  {LATER_LABEL}: {', '.join(named)}"] if named else []
    for fact in later:
        if fact.id not in printed:
            printed.add(fact.id)
            bracket = fact_lines.format_bracket(fact, now, defaults)
            objection = fact.objection
            text = shortening.quote_within_chars(fact, chars) + fact_lines.format_objection(objection, terse=True)
            lines.append(f"  {LATER_LABEL}: {bracket} {text}")
    return lines


def _format_tersely(later: Fact, printed: set[str]) -> str:
    text = "" if later.id in printed else f" {shortening.quote_within_chars(later, _TEXT_CHARS_BESIDE_LATER)}"
    printed.add(later.id)
    return (
        "  possibly related: "
        f"{shorten_id(later.id)}{text}{fact_lines.format_objection(later.objection, terse=True) if text else ''}"
    )


def _fit_frames(hits: list[Hit], now: datetime, defaults: LineDefaults, room: int) -> list[tuple[str, str]]:
    """Return each hit's prefix and suffix, shortened from the last hit upward until they fit."""
    continuing = {hit.fact.id for previous, hit in pairwise(hits) if ranks.share_document(previous.fact, hit.fact)}

    def format_frame(hit: Hit, *, terse: bool) -> tuple[str, str]:
        similar = " ".join(map(shorten_id, hit.similar_to[:_SIMILAR_SHOWN]))
        # The further hits of a file are indented below its first one, which names it.
        fact = structs.replace(hit.fact, key=None) if hit.fact.id in continuing else hit.fact
        remark = f"similar to {similar}" if similar and not terse else ""
        bracket = fact_lines.format_bracket(fact, now, defaults, remark, terse=terse)
        return f"{'  ' * (hit.fact.id in continuing)}- {bracket}", fact_lines.format_objection(
            hit.fact.objection, terse=terse
        )

    frames = [format_frame(hit, terse=False) for hit in hits]
    excess = sum(map(_count_frame_chars, frames)) - room
    for place in reversed(range(len(hits))):
        if excess <= 0:
            break
        shorter = format_frame(hits[place], terse=True)
        excess -= _count_frame_chars(frames[place]) - _count_frame_chars(shorter)
        frames[place] = shorter
    return frames


def _count_frame_chars(frame: tuple[str, str]) -> int:
    return len('\n ""') + len(frame[0]) + len(frame[1])


def _share_room(lengths: list[int], room: int) -> list[int]:
    """Divide the characters among the texts. The best hits stay complete if the rest remain readable."""
    uncut = 0
    while uncut < min(_BEST_HITS, len(lengths)):
        if lengths[uncut] + sum(min(length, _TEXT_CHARS_WANTED) for length in lengths[uncut + 1 :]) > room:
            break
        room -= lengths[uncut]
        uncut += 1
    shares = list(lengths)
    # Start with the shortest, so that their unused share goes to the longer ones.
    rest = sorted(range(uncut, len(lengths)), key=lengths.__getitem__)
    for done, position in enumerate(rest):
        shares[position] = min(lengths[position], max(_TEXT_CHARS_MIN, room // (len(rest) - done)))
        room -= shares[position]
    return shares


def _fit_texts(hits: list[Hit], quoted: list[str], shares: list[int], room: int) -> list[str]:
    """Cut each quoted snippet to its share. The rest of the room goes first to the hits that lost their match."""
    texts = [_quote_best_part(*row) for row in zip(hits, quoted, shares, strict=True)]
    spare = room - sum(len(text) - len('""') for text in texts)
    for place, hit in sorted(enumerate(hits), key=lambda pair: _shows_match(pair[1], texts[pair[0]])):
        if spare >= _TEXT_CHARS_MIN:
            longer = _quote_best_part(hit, quoted[place], len(texts[place]) - len('""') + spare)
            spare -= len(longer) - len(texts[place])
            texts[place] = longer
    return texts


def _shows_match(hit: Hit, text: str) -> bool:
    return any(hit.snippet[start:end] in text for start, end in hit.highlights)


def _quote_best_part(hit: Hit, quoted: str, chars: int) -> str:
    if len(quoted) - len('""') <= chars:
        return quoted
    words = {hit.snippet[start:end].lower() for start, end in hit.highlights}
    has_turn = "\n" in hit.snippet.rstrip(f"\n{GAP} ") and shortening.describe_source(hit.fact).is_log
    if has_turn and words and chars >= _TEXT_CHARS_WANTED:
        return _quote_session(hit, chars, words)
    return shortening.quote_within_chars(hit.fact, chars, shortening.find_focus(hit.fact.content, hit.snippet, words))


def _quote_session(hit: Hit, chars: int, words: set[str]) -> str:
    """Quote the beginning of a session's title and of its best sentence. The title alone could fill the line."""
    title, *lines = hit.snippet.split("\n")
    sentences = [sentence for line in lines for sentence in split_sentences(line)]
    best = max(sentences, key=lambda sentence: sum(word in sentence.lower() for word in words))
    title = shortening.shorten_text(title, chars // _TITLE_PART)
    opening = quote_lines(f"{title.removesuffix(GAP)} {GAP}").removesuffix('"')
    quoted = shortening.quote_within_chars(structs.replace(hit.fact, content=best), chars - len(opening))
    return opening + " " + quoted.removeprefix('"')
