"""Writing of a briefing's lines within its token budget. A guessed update never replaces its fact."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from itertools import accumulate
from typing import TYPE_CHECKING

from msgspec import Struct, structs

from cortex.base import limits, token_count
from cortex.base.ids import shorten_id
from cortex.base.quoting import quote_lines, read_quoted
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.gate import scopes
from cortex.memory.model import LATER_LABEL, Fact
from cortex.memory.recall import fact_lines, ranks, shares
from cortex.memory.recall.fact_lines import LineDefaults
from cortex.memory.statements.identity import are_identical, count_fixed_signs, identify_statement
from cortex.sessions.kept import kept_sessions
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.facts.shortening import FactPassage

type FindPassage = Callable[[Fact], FactPassage | None]

# The tokens of the shortest possible line.
RECALL_LINE_TOKENS = 12
# The usual tokens of a line, apart from its text.
SHOWN_LINE_TOKENS = 30
CHARS_PER_TOKEN = 3
_ABRIDGED_TOKENS_MIN = 24
# A later fact's label lists at most this many older facts.
_OLDER_NAMED_MAX = 2
# A long fact is abridged to leave its later fact up to this fraction of the room, if that is enough for a line.
_LATER_SHARE = 0.4
# For a query, a section leaves this many tokens to each of this many further lines.
_AHEAD_TOKENS = 100
_LINES_AHEAD = 2
_APART = "Set apart because their authors are unvouched. Check before relying on any of these:"

_DATE_CHARS = len("2026-01-31")


class BriefingLine(Struct, frozen=True):
    """A fact and its formatted line. `contradicts` holds the ids of contradicting facts on earlier lines."""

    fact: Fact
    text: str
    abridged: bool
    contradicts: list[str]
    is_mere_title: bool = False


class LineWriter:
    """The writer of one briefing. `later` maps an older fact's id to its guessed update.

    The `focused` facts are reduced to their passage even if there is room for more.
    """

    def __init__(
        self,
        now: datetime,
        apart: Collection[str],
        later: Mapping[str, Sequence[Fact]],
        passage: FindPassage | None,
        focused: Collection[str] = (),
    ) -> None:
        self._now = now
        self._apart = apart
        self._later = later
        self._passage = passage
        self._focused = focused
        self._passages: dict[str, FactPassage | None] = {}
        self._outlines: dict[str, str] = {}
        self._quotations: dict[str, tuple[str, int]] = {}
        self._allowed: dict[str, int] = {}
        self._older: dict[str, list[str]] = {}

    def write(self, facts: list[Fact], room: int, *, shared_budget: int | None) -> tuple[str, list[BriefingLine]]:
        """Return the heading and the lines that fit in `room` tokens. Types and documents share `shared_budget`."""
        if shared_budget and not self._outlines:
            self._outlines = {fact.id: outline_fact(fact) for fact in facts}
        # The heading and labels depend on which facts fit, and vice versa. Guess first, then correct the guess once.
        costs = accumulate(map(self._estimate_tokens, facts))
        likely = facts if shared_budget else facts[: 1 + sum(cost <= room for cost in costs)]
        defaults = fact_lines.find_defaults(likely, self._now)
        self._older = self._list_older(facts)
        for is_guess in (True, False):
            chosen = self._choose_by_shares(facts, shared_budget, room, defaults) if shared_budget else facts
            heading, lines = self._fill(chosen, room, defaults)
            shown = [line.fact for line in lines]
            has_cut_record = any(_is_record(line.fact) and "…" in line.text for line in lines)
            corrected = structs.replace(fact_lines.find_defaults(shown, self._now), has_cut_record=has_cut_record)
            if not is_guess or corrected == defaults:
                break
            defaults = corrected
        older = self._list_older(shown)
        return heading, [_relabel(line, self._older.get(line.fact.id), older.get(line.fact.id)) for line in lines]

    def _estimate_tokens(self, fact: Fact) -> int:
        tokens = RECALL_LINE_TOKENS + len(fact.content) // CHARS_PER_TOKEN
        return min(tokens, _LINES_AHEAD * _AHEAD_TOKENS) if self._is_matched_section(fact) else tokens

    def _list_older(self, facts: Sequence[Fact]) -> dict[str, list[str]]:
        older = defaultdict(list)
        for fact in facts:
            for each in self._later.get(fact.id, ()):
                older[each.id].append(fact.id)
        return older

    def _choose_by_shares(self, facts: list[Fact], budget: int, room: int, defaults: LineDefaults) -> list[Fact]:
        def measure(fact: Fact) -> int:
            frame = f"\n- {self._format_bracket(fact, defaults, [])}{fact_lines.format_objection(fact.objection)}"
            return token_count.count(frame) + self._quote_fact(fact)[1]

        room -= token_count.count(fact_lines.format_heading(defaults))
        if self._apart:
            room -= 1 + token_count.count(_APART)
        # Facts that have updates are rarely shown, so no room is reserved for the labels that refer to them.
        self._older = self._list_older([fact for fact in facts if not shares.has_later_fact(fact, self._later)])
        costs = {fact.id: measure(fact) for fact in facts}
        allowed = shares.divide_budget(
            facts, lambda fact: costs[fact.id], budget=budget, room=room, later=self._later, apart=self._apart
        )
        self._allowed = {fact_id: size for fact_id, size in allowed.items() if size < costs[fact_id]}
        chosen = [fact for fact in facts if fact.id in allowed]
        self._older = self._list_older(chosen)
        return chosen

    def _fill(self, facts: list[Fact], room: int, defaults: LineDefaults) -> tuple[str, list[BriefingLine]]:
        heading = fact_lines.format_heading(defaults)
        room -= token_count.count(heading)
        written: dict[str, BriefingLine] = {}
        chosen = {fact.id for fact in facts}
        reserved = self._reserve_for_included(facts, room)
        for place, fact in enumerate(facts):
            is_included = ranks.is_included(fact)
            if is_included:
                reserved = 0
            if room - reserved < RECALL_LINE_TOKENS:
                continue
            later = [each for each in self._later.get(fact.id, ()) if each.id in chosen]
            group = [each for each in (fact, *later) if each.id not in written]
            following = facts[place + 1 : place + 1 + _LINES_AHEAD]
            ahead = [each for each in following if ranks.is_included(each) == is_included]
            room = reserved + self._write_group(group, ahead, written, room - reserved, defaults)
        return heading, list(written.values())

    def _reserve_for_included(self, facts: list[Fact], room: int) -> int:
        """Return the tokens that the project's own matches leave to included ones. A prompt's budget is too small."""
        share = int(shares.INCLUDED_SHARE * room)
        if self._outlines or share < _AHEAD_TOKENS:  # without a query, the budget is already divided
            return 0
        included = filter(ranks.is_included, facts)
        return min(share, sum(shares.LINE_TOKENS_MIN + len(fact.content) // CHARS_PER_TOKEN for fact in included))

    def _write_group(
        self, group: list[Fact], ahead: list[Fact], written: dict[str, BriefingLine], room: int, defaults: LineDefaults
    ) -> int:
        """Write a fact and then its later fact, which may claim a part of the room. Return the room that is left."""
        for place, fact in enumerate(group):
            line_max = min(room, self._allowed.get(fact.id, room))
            share = int(room * _LATER_SHARE)
            wanted = sum(shares.LINE_TOKENS_MIN + len(each.content) // CHARS_PER_TOKEN for each in group[place + 1 :])
            reserved = min(wanted, share) if share >= shares.LINE_TOKENS_MIN else 0
            if self._is_matched_section(fact):
                reserved = max(reserved, _reserve_ahead(ahead, room))
            line = self._write_line(fact, written, min(line_max, room - reserved), defaults)
            if reserved and (line is None or (line.is_mere_title and not written)):
                line = self._write_line(fact, written, line_max, defaults)
            # The title of the best match at least tells the agent where to look.
            if line is None or (line.is_mere_title and written):
                break
            written[fact.id] = line
            room -= token_count.count(line.text)
        return room

    def _is_matched_section(self, fact: Fact) -> bool:
        return self._passage is not None and ranks.is_document_part(fact)

    def _write_line(
        self, fact: Fact, written: dict[str, BriefingLine], room: int, defaults: LineDefaults
    ) -> BriefingLine | None:
        others = written.values() if fact.key is not None else ()
        against = [line.fact.id for line in others if are_contradictory(fact, line.fact)][: limits.CONTRADICTS_MAX]
        opens_apart = fact.id in self._apart and not any(each in self._apart for each in written)
        before = f"\n{_APART}\n" if opens_apart else "\n"
        if self._is_matched_section(fact):
            previous = next(reversed(written.values())).fact if written and not opens_apart else None
            return self._write_section(
                BriefingLine(fact, before, abridged=False, contradicts=against), previous, room, defaults
            )
        text, abridged = self._fit_line(
            fact, self._format_bracket(fact, defaults, against), room - token_count.count(before)
        )
        return None if text is None else BriefingLine(fact, before + text, abridged, against)

    def _write_section(
        self, start: BriefingLine, previous: Fact | None, room: int, defaults: LineDefaults
    ) -> BriefingLine | None:
        """Complete a section's line. After another of its file, it is indented and omits what the two share."""
        from cortex.memory.facts import shortening  # many briefings have no sections

        fact = start.fact
        if previous is not None and room < min(shares.LINE_TOKENS_MIN, self._estimate_tokens(fact) // 2):
            return None  # Such a small excerpt would say nothing.
        before = start.text
        bracket = self._format_bracket(fact, defaults, start.contradicts)
        omitted = ""
        if previous is not None and ranks.share_document(previous, fact):
            before += "  "
            inherited = fact_lines.inherit_defaults(previous, self._now, defaults)
            bracket = self._format_bracket(structs.replace(fact, key=None), inherited, start.contradicts)
            omitted = shortening.quote_shared_title(previous, fact)
        text, abridged = self._fit_line(fact, bracket, room - token_count.count(before) + token_count.count(omitted))
        opening = f'- {bracket} "'
        if text is None or not text.startswith(opening + omitted):
            return None
        is_mere_title = abridged and shortening.is_mere_title(fact, read_quoted(text[len(opening) - 1 :]))
        text = before + opening + text.removeprefix(opening + omitted)
        return structs.replace(start, text=text, abridged=abridged, is_mere_title=is_mere_title)

    def _format_bracket(self, fact: Fact, defaults: LineDefaults, against: list[str]) -> str:
        remarks = [f"contradicts {' '.join(map(shorten_id, against))}"] if against else []
        if older := self._older.get(fact.id):
            remarks.append(_format_label(older))
        # The title identifies a record as well as its file name does.
        if self._outlines and _is_record(fact):
            fact = structs.replace(fact, key=None)
        return fact_lines.format_bracket(fact, self._now, defaults, " ".join(remarks))

    def _fit_line(self, fact: Fact, bracket: str, budget: int) -> tuple[str | None, bool]:
        """Fit a fact's line, including any objection, into the budget. Also return whether the text was abridged."""
        objection = fact_lines.format_objection(fact.objection)
        if 2 * token_count.count(objection) > budget:
            objection = fact_lines.format_objection(fact.objection, terse=True)
        room = budget - token_count.count(f"- {bracket}{objection}")
        if room <= len('""'):
            return None, False  # common near the end of the budget, so avoid counting the text's tokens
        is_outline = self._outlines.get(fact.id, fact.content) != fact.content
        if fact.id not in self._focused and (is_outline or len(fact.content) < limits.RECALL_FACT_CHARS):
            quoted, tokens = self._quote_fact(fact)
            if tokens <= room:
                return f"- {bracket} {quoted}{objection}", is_outline
        if room < _ABRIDGED_TOKENS_MIN:
            return None, False
        return f"- {bracket} {self._quote_excerpt(fact, room)}{objection}", True

    def _quote_fact(self, fact: Fact) -> tuple[str, int]:
        """Return the quotation of a fact's text or outline, and its tokens."""
        if fact.id not in self._quotations:
            quoted = quote_lines(self._outlines.get(fact.id, fact.content))
            self._quotations[fact.id] = quoted, token_count.count(quoted)
        return self._quotations[fact.id]

    def _quote_excerpt(self, fact: Fact, room: int) -> str:
        from cortex.memory.facts import shortening  # many briefings have only short facts

        if fact.id not in self._passages:
            self._passages[fact.id] = self._passage(fact) if self._passage else None
        if self._passages[fact.id] is None and ranks.is_episode(fact):
            fact = structs.replace(fact, content=f"{kept_sessions.drop_files(fact.content)}…")
        return shortening.quote_within_tokens(fact, room, self._passages[fact.id])


def _reserve_ahead(ahead: list[Fact], room: int) -> int:
    """Return the tokens that a section leaves to the next lines. A long symptom must not displace its fix."""
    sizes = (RECALL_LINE_TOKENS + len(fact.content) // CHARS_PER_TOKEN for fact in ahead)
    reserved = min(sum(min(size, _AHEAD_TOKENS) for size in sizes), room // 2)
    return reserved if room - reserved >= _AHEAD_TOKENS else 0


def estimate_tokens(facts: Sequence[Fact]) -> int:
    return sum(SHOWN_LINE_TOKENS + len(outline_fact(fact)) // CHARS_PER_TOKEN for fact in facts)


def outline_fact(fact: Fact) -> str:
    """Return a fact's text for a briefing without a query. Decision records and recorded work have a shorter one."""
    if fact.pinned or fact.content.endswith("…"):
        return fact.content
    if ranks.is_session(fact):
        return kept_sessions.outline_session(fact.content)
    if _is_record(fact):
        from cortex.memory.facts import shortening  # most projects have no decision records

        return shortening.outline_record(fact)
    return kept_sessions.drop_symbols(fact.content) if fact.type in {kept_sessions.TYPE, "pattern"} else fact.content


def _is_record(fact: Fact) -> bool:
    return fact.type == "decision" and RECORD_META_KEY in (fact.meta or ())


def _format_label(older: list[str]) -> str:
    return f"{LATER_LABEL} to {' '.join(map(shorten_id, older[:_OLDER_NAMED_MAX]))}"


def _relabel(line: BriefingLine, expected: list[str] | None, shown: list[str] | None) -> BriefingLine:
    """Update a line's label to list only the older facts that are shown. The line never gets longer."""
    if not expected or expected == shown:
        return line
    named = [each for each in expected[:_OLDER_NAMED_MAX] if each in (shown or ())]
    label = f" {_format_label(named)}" if named else f" {LATER_LABEL}" if shown else ""
    return structs.replace(line, text=line.text.replace(f" {_format_label(expected)}] ", f"{label}] ", 1))


def find_repeats(facts: Sequence[Fact]) -> dict[str, Fact]:
    """Map the id of each repeat to the earlier fact that it repeats."""
    repeated = {}
    by_identity: dict[str, list[Fact]] = defaultdict(list)
    signs = [count_fixed_signs(fact.content) for fact in facts]
    totals = Counter(signs)
    for fact, own in zip(facts, signs, strict=True):
        if totals[own] == 1:
            continue
        identical = by_identity[identify_statement(fact.content)]
        # Only the beginning of a very long text was read.
        is_cut = len(fact.content) >= limits.RECALL_FACT_CHARS
        first = None if is_cut else next((each for each in identical if _has_same_scope(fact, each)), None)
        if first is None:
            identical.append(fact)
        else:
            repeated[fact.id] = first
    return repeated


def _has_same_scope(fact: Fact, earlier: Fact) -> bool:
    """Check that two facts have the same project, scope, key and dialogue date. Otherwise their meaning may differ."""
    if scopes.describe_scope(earlier) not in {"", scopes.describe_scope(fact)}:
        return False
    if fact.project != earlier.project and USER not in {fact.project, earlier.project}:
        return False
    if fact.thread is not None and fact.valid_from[:_DATE_CHARS] != earlier.valid_from[:_DATE_CHARS]:
        return False
    # The key of a document section gives its location, not its subject.
    is_section = "#" in (fact.key or "") and "#" in (fact.source or "")
    return is_section or fact.key in {None, earlier.key}


def are_contradictory(one: Fact, other: Fact) -> bool:
    """Check whether two facts give different values for the same key at the same time.

    The facts must be in the same project, or one of them must be in the project `user`.
    """
    if one.key is None or one.key != other.key or one.id == other.id:
        return False
    if one.project != other.project and USER not in {one.project, other.project}:
        return False
    is_disjoint = _ends_before(one, other) or _ends_before(other, one)
    return not is_disjoint and not are_identical(one.content, other.content)


def _ends_before(one: Fact, other: Fact) -> bool:
    return one.valid_until is not None and one.valid_until <= other.valid_from
