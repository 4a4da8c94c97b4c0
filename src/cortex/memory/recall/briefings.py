"""Briefings: the facts that an agent should know before it starts. They are quoted as data and fit a token budget."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from cortex.base import limits, times, token_count
from cortex.base.anchors import Anchor, SessionChange, format_changes
from cortex.base.plurals import format_count
from cortex.base.quoting import flatten
from cortex.base.result import Incomplete, Result
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.gate import unvouched
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import Period
from cortex.memory.model import Confidence, Contradicts, Fact, Objection, RecordPart, States, read_record_part
from cortex.memory.recall import arranging, fact_lines, line_writer, ranks
from cortex.memory.recall.arranging import Arrangement, Selection
from cortex.memory.recall.line_writer import CHARS_PER_TOKEN, RECALL_LINE_TOKENS, BriefingLine, FindPassage, LineWriter
from cortex.memory.recall.shares import INCLUDED_SHARE
from cortex.trust.votes.tally import Verdict

if TYPE_CHECKING:
    from cortex.memory.facts.shortening import FactPassage

# With a query, preferences get at most 1/LASTING_PART of the budget.
LASTING_PART = 4
# Omitted facts are counted exactly up to this number, if the budget has room for a line with the count.
COUNTED_MAX = 150
_COUNT_BUDGET_MIN = 150
_LONGEST_COUNT = 9_999
# The sessions that changed the code in a query get at most this many lines, and 1/CHANGES_PART of the budget.
CHANGES_MAX = 3
CHANGES_PART = 3

# The notes for a query that no fact matches.
NOTHING_CLOSE = "Found nothing close to the question."
ONLY_NEAREST = "Found nothing close to the question; these are only the nearest facts."


class Recalled(Result, frozen=True, kw_only=True):
    """One fact of a briefing. `abridged` is true if only part of it fitted.

    `vouched` is false if neither the fact nor its author is vouched for. `later` holds the id of a later fact that is
    possibly related. `repeats` counts the other facts that say the same.
    """

    id: str
    project: str
    type: str
    content: str
    key: str | None
    actor: str
    revision: int
    valid_from: str
    recorded_at: str
    abridged: bool
    verdict: Verdict
    contradicts: Contradicts
    vouched: bool = True
    objection: Objection | None = None
    anchors: list[Anchor] = []
    later: list[str] = []
    repeats: int = 0
    pinned: bool = False
    tags: list[str] = []
    source: str | None = None
    thread: str | None = None
    states: States = []
    caveats: list[str] = []
    confidence: Confidence = "stated"
    record: RecordPart | None = None
    repeated_at: str | None = None


class Briefing(Result, frozen=True, kw_only=True):
    """A briefing. `text` is for the model, and has at most `max_tokens` tokens (see docs/concepts/search.md).

    `changes` are the last sessions that changed a file or symbol in the query, except those that `facts` has in full.
    For a request to continue, the text begins with `handover`, which describes an earlier agent session.
    """

    text: str
    facts: list[Recalled]
    tokens: int
    max_tokens: int
    omitted: int
    folded: int
    notes: list[str] = []
    period: Period | None = None
    incomplete: Incomplete = False
    changes: list[SessionChange] = []
    handover: str = ""


def estimate_capacity(max_tokens: int) -> int:
    """Return the number of one-word facts that would fit in a briefing."""
    return min(limits.RECALL_FACTS_MAX, max_tokens // RECALL_LINE_TOKENS)


def find_unvouched(sources: Sequence[FactSource], facts: Sequence[Fact]) -> frozenset[str]:
    """Return the ids of the facts that a briefing sets apart."""
    if not facts:
        return frozenset()
    return frozenset(fact_id for source in sources for fact_id in unvouched.find_unvouched_ids(source.tx, facts))


def build_briefing(
    facts: list[Fact],
    *,
    max_tokens: int,
    now: str,
    apart: Collection[str] = (),
    notes: Sequence[str] = (),
    passage: FindPassage | None = None,
    focused: Collection[str] = (),
    links: Arrangement | None = None,
    unread: int | None = None,
) -> Briefing:
    """Fill the budget with `facts` in order. Collapse repeats, and abridge a fact that does not fit.

    A fact that contradicts an earlier one is marked. A text of RECALL_FACT_CHARS is assumed to be truncated. The facts
    in `apart` must come last. They appear below a line that explains why they are separate. The facts of included
    projects follow the project's own, and get a share of the budget.

    `notes` are appended as Cortex's own words, so the caller must quote any user input in them. If a fact does not fit,
    `passage` picks the part to show instead of its start. The `focused` facts are always reduced to that part.
    `links` supplies later facts that are missing from `facts`.

    A briefing without a query passes `unread`, the number of further facts. Each type and document then gets a share of
    the budget, and the last line says how many facts were omitted.
    """
    links = links or Arrangement(facts=[])
    facts = sorted(arranging.insert_later(facts, links), key=lambda fact: (fact.id in apart, ranks.is_included(fact)))
    distinct, later = _fold(facts, arranging.resolve_later([*links.facts, *facts], links.later))
    folded = len(facts) - len(distinct) + sum(links.repeats.get(fact.id, 0) for fact in distinct)
    empty = "No fact fits the token budget." if distinct else "No facts recalled."
    has_count = unread is not None and max_tokens >= _COUNT_BUDGET_MIN
    writer = LineWriter(times.parse(now), apart, later, passage, focused)

    def write(omitted: int) -> tuple[str, list[BriefingLine], str]:
        ending = _fit_notes(
            [*notes, *_describe_rest(folded, omitted * has_count)], max_tokens - token_count.count(empty)
        )
        room = max_tokens - token_count.count(ending)
        return *writer.write(distinct, room, shared_budget=None if unread is None else max_tokens), ending

    def count_omitted(lines: list[BriefingLine]) -> int:
        return (unread or 0) + len({fact.id for fact in distinct} - {line.fact.id for line in lines})

    # Reserve room for the longest possible count of omitted facts, unless all facts may fit.
    may_fit = not unread and sum(len(fact.content) for fact in distinct) < CHARS_PER_TOKEN * max_tokens
    heading, lines, ending = write(0 if may_fit else _LONGEST_COUNT)
    if has_count and may_fit and count_omitted(lines):
        heading, lines, ending = write(_LONGEST_COUNT)
    ending = _fit_notes([*notes, *_describe_rest(folded, count_omitted(lines) * has_count)], token_count.count(ending))
    text = ("".join([heading, *(line.text for line in lines)]) if lines else empty) + ending
    return Briefing(
        text=text,
        facts=[describe_line(line, later, links.repeats, apart) for line in lines],
        tokens=token_count.count(text),
        max_tokens=max_tokens,
        omitted=count_omitted(lines),
        folded=folded,
        notes=list(notes),
    )


def choose_changes(changes: Sequence[SessionChange], max_tokens: int) -> list[SessionChange]:
    """Return the latest changes that fit their share of a briefing, one for each session."""
    by_id = {change.id: change for change in reversed(changes)}
    latest = sorted(by_id.values(), key=lambda change: change.at, reverse=True)[:CHANGES_MAX]
    while measure_changes(latest) > max_tokens // CHANGES_PART:
        latest.pop()
    return latest


def measure_changes(changes: Sequence[SessionChange]) -> int:
    return sum(token_count.count(f"\n{line}") for line in format_changes(changes))


def append_changes(briefing: Briefing, changes: Sequence[SessionChange], max_tokens: int) -> Briefing:
    """Complete a briefing that has left room for `changes` in the budget `max_tokens`."""
    if not changes:
        return briefing
    shown = {fact.id for fact in briefing.facts if not fact.abridged}
    others = [change for change in changes if change.id not in shown]
    text = "\n".join([briefing.text, *format_changes(others)])
    return structs.replace(briefing, text=text, tokens=token_count.count(text), max_tokens=max_tokens, changes=others)


def rebuild_briefing(briefing: Briefing, facts: list[Fact], notes: Sequence[str], *, has_query: bool) -> Briefing:
    """Write a briefing again with changed facts or more notes, since both count towards its token budget."""
    later = {fact.id: fact.later for fact in briefing.facts if fact.later}
    repeats = {fact.id: fact.repeats for fact in briefing.facts}
    abridged = {fact.id for fact in briefing.facts if fact.abridged and has_query}
    room = briefing.max_tokens - measure_handover(briefing.handover)
    rebuilt = build_briefing(
        facts,
        max_tokens=room - measure_changes(briefing.changes),
        now=times.now(),
        apart={fact.id for fact in briefing.facts if not fact.vouched},
        notes=list(dict.fromkeys((*briefing.notes, *notes))),
        passage=partial(_find_sent_passage, briefing) if has_query else None,
        focused={fact.id for fact in facts if fact.id in abridged and ranks.is_session(fact)},
        links=Arrangement(facts=facts, later=later, repeats=repeats),
        unread=None if has_query else briefing.omitted,
    )
    omitted = rebuilt.omitted + briefing.omitted if has_query else rebuilt.omitted
    rebuilt = append_changes(rebuilt, briefing.changes, room)
    rebuilt = structs.replace(rebuilt, omitted=omitted, period=briefing.period)
    return add_handover(rebuilt, briefing.handover) if briefing.handover else rebuilt


def measure_handover(handover: str) -> int:
    return token_count.count(f"{handover}\n") if handover else 0


def add_handover(briefing: Briefing, handover: str) -> Briefing:
    """Put a hand-over before a briefing that was written for the rest of the budget."""
    text = f"{handover}\n{briefing.text}" if briefing.facts or briefing.notes or briefing.changes else handover
    max_tokens = briefing.max_tokens + measure_handover(handover)
    return structs.replace(
        briefing, text=text, tokens=token_count.count(text), max_tokens=max_tokens, handover=handover
    )


def limit_briefing(briefing: Briefing, limit: int, *, has_query: bool) -> Briefing:
    """Keep the first `limit` facts and their updates. Pins and preferences come first, so they are not counted."""
    facts = [restore_fact(fact) for fact in briefing.facts]
    own = [fact.id for fact in facts if not (ranks.is_standing(fact) or ranks.is_included(fact))]
    included = [fact.id for fact in facts if not ranks.is_standing(fact) and ranks.is_included(fact)]
    share = min(len(included), max(round(INCLUDED_SHARE * limit), limit - len(own)))
    dropped = {*own[limit - share :], *included[share:]}
    for recalled in briefing.facts:
        if recalled.id not in dropped:
            dropped.difference_update(recalled.later)
    if not dropped:
        return briefing
    shorter = structs.replace(briefing, omitted=briefing.omitted + len(dropped))
    return rebuild_briefing(shorter, [fact for fact in facts if fact.id not in dropped], (), has_query=has_query)


def _find_sent_passage(briefing: Briefing, fact: Fact) -> FactPassage | None:
    from cortex.memory.facts import shortening  # few briefings are written again

    return shortening.find_sent_passage(briefing.text, fact)


def restore_selection(briefing: Briefing) -> Selection:
    """Convert a server's briefing back to the facts and links that it was written from."""
    return Selection(
        facts=[restore_fact(fact) for fact in briefing.facts],
        later={fact.id: fact.later for fact in briefing.facts if fact.later},
        repeats={fact.id: fact.repeats for fact in briefing.facts if fact.repeats},
        unvouched=[fact.id for fact in briefing.facts if not fact.vouched],
        notes=briefing.notes,
        unread=briefing.omitted,
    )


def restore_fact(recalled: Recalled) -> Fact:
    """Convert a briefing's fact back to a Fact for use in another briefing. Fields that are never shown stay empty."""
    unknown = dict.fromkeys(("meta", "seq", "valid_until", "retired_at"))
    if recalled.record is not None:
        unknown["meta"] = {RECORD_META_KEY: msgspec.to_builtins(recalled.record)}
    return msgspec.convert({**unknown, **msgspec.to_builtins(recalled)}, Fact)


def find_expiry(briefing: Briefing, now: str) -> str:
    """Return the next time that a fact's displayed age changes. Facts can also fade only at those times."""
    moment = times.parse(now)
    stated = (max(fact.valid_from, fact.repeated_at or "") for fact in briefing.facts)
    changes = (fact_lines.find_next_age_change(since, moment) for since in map(times.parse, stated))
    return min(changes, default=times.LAST)


def _fit_notes(notes: Sequence[str], budget: int) -> str:
    text = "".join(f"\n{flatten(note)}" for note in notes)
    if token_count.count(text) <= budget:
        return text
    # Cut the last note before its first quotation. Otherwise the closing quote could be lost.
    complete, _, last = token_count.cut(text, max(0, budget - 2)).rpartition("\n")
    last = last.partition('"')[0]
    return f"{complete}\n{last}…" if last else complete


def _fold(facts: list[Fact], later: dict[str, list[Fact]]) -> tuple[list[Fact], dict[str, list[Fact]]]:
    """Drop the facts that repeat an earlier one. The fact that is kept inherits their later facts."""
    repeated = line_writer.find_repeats(facts)
    # A repeat is kept if it has an objection or an anchor, or if it updates another fact.
    needed = {fact.id for group in later.values() for fact in group}
    distinct = [
        fact for fact in facts if fact.id not in repeated or fact.id in needed or fact.objection or fact.anchors
    ]
    merged = dict(later)
    for copy, first in repeated.items():
        if copy in later and first.id not in merged:
            merged[first.id] = [fact for fact in later[copy] if fact.stated_at > first.stated_at]
    return distinct, merged


def _describe_rest(folded: int, omitted: int) -> list[str]:
    """Return the last line of a briefing, if anything was left out."""
    parts = [f"Folded: {format_count(folded, 'fact')} saying the same."] if folded else []
    if omitted:
        count = f"At least {omitted} more facts" if omitted > COUNTED_MAX else format_count(omitted, "more fact")
        parts.append(f"{count} not shown: ask cortex_recall or `cortex recall QUERY` about a subject.")
    return [" ".join(parts)] if parts else []


def describe_line(
    line: BriefingLine, later: dict[str, list[Fact]], repeats: Mapping[str, int], apart: Collection[str]
) -> Recalled:
    fact = line.fact
    return Recalled(
        id=fact.id,
        project=fact.project,
        type=fact.type,
        content=fact.content,
        key=fact.key,
        actor=fact.actor,
        revision=fact.revision,
        valid_from=fact.valid_from,
        recorded_at=fact.recorded_at,
        abridged=line.abridged,
        verdict=fact.verdict,
        contradicts=line.contradicts,
        vouched=fact.id not in apart,
        objection=fact.objection,
        anchors=fact.anchors,
        later=[each.id for each in later.get(fact.id, ())],
        repeats=repeats.get(fact.id, 0),
        pinned=fact.pinned,
        states=fact.states,
        caveats=fact.caveats,
        confidence=fact.confidence,
        tags=fact.tags,
        source=fact.source,
        thread=fact.thread,
        record=read_record_part(fact),
        repeated_at=fact.repeated_at,
    )
