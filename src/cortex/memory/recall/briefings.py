"""A briefing within a token budget: what an agent should know before it starts, quoted as data."""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from itertools import accumulate

from msgspec import Struct, structs

from cortex import limits, times, token_count
from cortex.anchors import Anchor
from cortex.db.connect import Tx
from cortex.ids import short
from cortex.memory import unvouched
from cortex.memory.lookup import Filters
from cortex.memory.model import Contradicts, Fact, Objection
from cortex.memory.recall import fact_lines, folding
from cortex.memory.recall.fact_lines import LineDefaults
from cortex.plurals import counted
from cortex.quoting import flatten, quote
from cortex.trust.tally import Verdict

# The shortest line that a briefing can have.
RECALL_LINE_TOKENS = 12

# Without a query, what guides work comes before what happened; unknown types stand in the middle.
RANKS = {"preference": 0, "decision": 1, "error": 2, "pattern": 3, "task": 4, "knowledge": 6, "episode": 7}
RANK_OTHER = 5
# With a query, preferences take at most this part of the budget: one in so many tokens.
LASTING_PART = 4
_ABRIDGED_TOKENS_MIN = 24
_CHARS_PER_TOKEN = 3

# The note for a question that no fact fits.
NOTHING_CLOSE = "Found nothing close to the question."
ONLY_NEAREST = "Found nothing close to the question; these are only the nearest facts."
_APART = "Set apart, written by agents that nobody vouches for. Check before relying on any of these:"


class Recalled(Struct, frozen=True, kw_only=True):
    """One fact of a briefing; `abridged` when only a part of it fitted.

    `vouched` is false for one that is set apart, since nobody vouches for its author or for it.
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


class Briefing(Struct, frozen=True, kw_only=True):
    """`text` is what to show a model: at most `max_tokens` tokens as `tokens` counts them (see docs/recall.md)."""

    text: str
    facts: list[Recalled]
    tokens: int
    max_tokens: int
    omitted: int
    folded: int
    notes: list[str] = []


def capacity(max_tokens: int) -> int:
    """How many facts a briefing could have, were each of one word."""
    return min(limits.RECALL_FACTS_MAX, max_tokens // RECALL_LINE_TOKENS)


def collect(
    tx: Tx, filters: Filters, most: int, ask: Callable[[Filters], list[Fact]], *, max_tokens: int
) -> tuple[list[Fact], frozenset[str]]:
    """At most `most` facts for a briefing, and the ids of those that it sets apart, which come after all others.

    `ask` gives the first `most` that pass the filters.
    """
    found = ask(filters)
    apart = unvouched.unvouched_ids(tx, found)
    if len(found) == most and most - len(apart) < capacity(max_tokens):
        # Else whoever writes most would leave no room for others.
        found = [*ask(structs.replace(filters, vouched=True)), *(fact for fact in found if fact.id in apart)][:most]
    return sorted(found, key=lambda fact: fact.id in apart), apart


def build_briefing(
    facts: list[Fact],
    *,
    max_tokens: int,
    now: str,
    apart: Collection[str] = (),
    notes: Sequence[str] = (),
    passage: Callable[[Fact], str] | None = None,
) -> Briefing:
    """Fill the budget with `facts` in their order; what repeats another is folded, what does not fit is abridged.

    A fact that contradicts one before it says so. A text of RECALL_FACT_CHARS is taken for the beginning of a longer
    one. Those whose ids are in `apart`, which are the last, stand below a line that says why. `notes` end the text;
    they are our own sentences, in which the caller has quoted what users chose. `passage` gives the part to show of a
    fact that does not fit whole, instead of its beginning.
    """
    distinct = {fact.id for fact in folding.fold_repeats(facts)}
    # An objection or an anchor must not vanish behind a copy of its fact that has none.
    kept = [fact for fact in facts if fact.id in distinct or fact.objection is not None or fact.anchors]
    folded = len(facts) - len(kept)
    empty = "No fact fits the token budget." if kept else "No facts recalled."
    closing = [*notes, f"Folded: {counted(folded, 'fact')} saying the same."] if folded else notes
    ending = _fit_notes(closing, max_tokens - token_count.count(empty))
    writer = _LineWriter(times.parse(now), apart, passage)
    lines, chosen = writer.write(kept, max_tokens - token_count.count(ending))
    text = ("\n".join(lines) if chosen else empty) + ending
    return Briefing(
        text=text,
        facts=chosen,
        tokens=token_count.count(text),
        max_tokens=max_tokens,
        omitted=len(kept) - len(chosen),
        folded=folded,
        notes=list(notes),
    )


def ages_until(briefing: Briefing, now: str) -> str:
    """When one of the ages in a briefing of `now` next reads otherwise."""
    moment = times.parse(now)
    changes = (fact_lines.age_changes_at(times.parse(fact.recorded_at), moment) for fact in briefing.facts)
    return min(changes, default=times.LAST)


def _fit_notes(notes: Sequence[str], budget: int) -> str:
    """The notes on a line each, as far as they fit the budget."""
    text = "".join(f"\n{flatten(note)}" for note in notes)
    if token_count.count(text) <= budget:
        return text
    # A note is cut before its first quotation, which would else stay open.
    whole, _, last = token_count.cut(text, max(0, budget - 2)).rpartition("\n")
    last = last.partition('"')[0]
    return f"{whole}\n{last}…" if last else whole


class _LineWriter:
    """Writes the lines of one briefing, and asks for each fact's passage at most once."""

    def __init__(self, now: datetime, apart: Collection[str], passage: Callable[[Fact], str] | None) -> None:
        self._now = now
        self._apart = apart
        self._passage = passage
        self._passages: dict[str, str] = {}

    def write(self, facts: list[Fact], budget: int) -> tuple[list[str], list[Recalled]]:
        """The heading and the lines that fit the budget, and their facts."""
        # What the heading says depends on the facts that fit, and the other way round: guess, and correct once.
        costs = accumulate(RECALL_LINE_TOKENS + len(fact.content) // _CHARS_PER_TOKEN for fact in facts)
        guess = fact_lines.find_defaults(facts[: 1 + sum(cost <= budget for cost in costs)], self._now)
        lines, chosen = self._fill(facts, budget, guess)
        shown = {fact.id for fact in chosen}
        defaults = fact_lines.find_defaults([fact for fact in facts if fact.id in shown], self._now)
        return (lines, chosen) if defaults == guess else self._fill(facts, budget, defaults)

    def _fill(self, facts: list[Fact], room: int, defaults: LineDefaults) -> tuple[list[str], list[Recalled]]:
        lines = [fact_lines.format_heading(defaults)]
        room -= token_count.count(lines[0])
        chosen: list[Recalled] = []
        by_key: dict[str | None, list[Fact]] = defaultdict(list)
        for fact in facts:
            if room < RECALL_LINE_TOKENS:
                break
            against = [other.id for other in by_key[fact.key] if folding.contradict(fact, other)]
            del against[limits.CONTRADICTS_MAX :]
            vouched = fact.id not in self._apart
            before = [] if vouched or _APART in lines else [_APART]
            left = room - 1 - sum(1 + token_count.count(head) for head in before)
            remark = f"contradicts {' '.join(map(short, against))}" if against else ""
            line, abridged = self._fit(fact, fact_lines.format_bracket(fact, self._now, defaults, remark), left)
            if line is None:
                continue
            lines += [*before, line]
            room = left - token_count.count(line)
            chosen.append(_recalled(fact, abridged, against, vouched))
            if fact.key is not None:
                by_key[fact.key].append(fact)
        return lines, chosen

    def _fit(self, fact: Fact, bracket: str, budget: int) -> tuple[str | None, bool]:
        """The line of a fact within the budget, never without its objection, and whether its text is abridged."""
        objection = fact_lines.format_objection(fact.objection)
        if 2 * token_count.count(objection) > budget:
            objection = fact_lines.format_objection(fact.objection, terse=True)
        room = budget - token_count.count(f"- {bracket}{objection}")
        if room <= len('""'):
            return None, False  # as for most facts once the budget is nearly used: their texts are not looked at
        if len(fact.content) < limits.RECALL_FACT_CHARS and token_count.count(whole := quote(fact.content)) <= room:
            return f"- {bracket} {whole}{objection}", False
        if room < _ABRIDGED_TOKENS_MIN:
            return None, False
        part = quote(self._choose_part(fact))
        if token_count.count(part) > room:
            part = token_count.cut(part, room - len('…"')).rstrip("\\ ") + '…"'
        return f"- {bracket} {part}{objection}", True

    def _choose_part(self, fact: Fact) -> str:
        if self._passage is None:
            return f"{fact.content}…"
        if fact.id not in self._passages:
            self._passages[fact.id] = self._passage(fact)
        return self._passages[fact.id]


def _recalled(fact: Fact, abridged: bool, against: list[str], vouched: bool) -> Recalled:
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
        abridged=abridged,
        verdict=fact.verdict,
        contradicts=against,
        vouched=vouched,
        objection=fact.objection,
        anchors=fact.anchors,
    )
