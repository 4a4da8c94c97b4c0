"""Checks the reply of the learn step, in which a model proposes facts and names the user's repeats."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from cortex.base import quoting, times
from cortex.base.ids import shorten_id
from cortex.base.request_base import Deadline, Instant
from cortex.errors import Invalid, Unavailable
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts.write import NewFact, decide
from cortex.memory.search.word_stems import extract_stems
from cortex.memory.state_records import FACT_ORIGINS, USER_REPEATS, FactOrigin, ReadTurn, UserRepeat
from cortex.memory.statements.identity import identify_statement
from cortex.sessions.activity.events import digest_session
from cortex.sessions.activity.joining import join_sessions
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.kept import captured
from cortex.sessions.kept.turn_links import TurnLink
from cortex.sessions.learned import records
from cortex.sessions.learned.records import SHOWN_CHARS_MAX, Quote
from cortex.sessions.learning import dismissed, quotes
from cortex.sessions.learning.changes import ReplyChanges
from cortex.sessions.learning.model import (
    MAY_BE_ERASED,
    MAY_BE_ONE_OFF,
    MAY_BE_PASTED,
    LearnedFact,
    SessionDigest,
    UserTurn,
)
from cortex.sessions.learning.replies import (
    Citation,
    ModelReply,
    ProposedFact,
    ProposedRepeat,
    convert_item,
    look_up_label,
    report_rejection,
)
from cortex.sessions.learning.transcripts.screening import is_sendable

QUOTE_TOO_SHORT = "The quote is too short to support it."
CONTRADICTS_LATER = "It contradicts a later fact."


class _Evidence(NamedTuple):
    """A quote that was found in its turn."""

    session: SessionDigest
    turn: UserTurn
    quote: str


async def check_learn_reply(changes: ReplyChanges, reply: ModelReply, sessions: Sequence[SessionDigest]) -> None:
    facts, repeats = reply.read_lists("facts", "repeats")
    target = changes.target
    turns = {turn.id: (session, turn) for session in sessions for turn in session.turns}
    origins = await target.private.database.read(FACT_ORIGINS.read_all)
    known = (*changes.known.waiting.values(), *changes.known.current.values())
    checker = _Checker(
        changes=changes,
        turns=turns,
        dismissals=await dismissed.read_dismissals(target, min(turn.at for _, turn in turns.values())),
        first_shown=await asyncio.to_thread(_find_first_shown, changes, sessions),
        origins={fact_id: origin.turn for fact_id, origin in origins.items()},
        repeats=set(await target.private.database.read(USER_REPEATS.read_all)),
        statements={identify_statement(fact.content): fact for fact in known},
    )
    problems = changes.report.problems
    rejected: set[str] = set()
    for name, items, check in (("facts", facts, checker.check_fact), ("repeats", repeats, checker.check_repeat)):
        for number, item in enumerate(items, 1):
            count = len(problems)
            with report_rejection(problems, name, number):
                await check(item)
            if len(problems) > count:
                rejected.update(_list_cited_turns(changes, item))
    marks = len(changes.report.marked)
    for older, held_id in checker.deferred:
        await changes.assess_fact(older, "outdated", held_id)
    del changes.report.marked[marks:]  # these apply only once the held fact is current
    for turn_id in turns:
        state = ReadTurn(run=changes.report.run, state="rejected" if turn_id in rejected else "read")
        changes.records.turns[turn_id] = state


def _find_first_shown(changes: ReplyChanges, sessions: Sequence[SessionDigest]) -> dict[tuple[str, str], str]:
    """Return the time at which a hook or tool first showed each fact, by session id and fact id."""
    try:
        events = ActivityRecord.locate(changes.target.settings).read_events()
    except OSError, Unavailable:
        changes.report.notes.append("Cannot read the activity record, so no repeat counts as already shown.")
        return {}
    session_ids = {digest_session(session.id): session.id for session in sessions}
    first: dict[tuple[str, str], str] = {}
    for joined in join_sessions(events):
        if session_id := session_ids.get(joined.events[0].source):
            for event in reversed(joined.events):
                first |= {(session_id, fact.id): event.at for fact in event.shown}
    return first


def _list_cited_turns(changes: ReplyChanges, item: object) -> list[str]:
    """Return the turn that a rejected item cites, or all turns if that is unclear. A later run reads them again."""
    if isinstance(item, dict):
        with suppress(Invalid):
            return [look_up_label(changes.labels.turns, item.get("turn"), "U")]
    return list(changes.labels.turns.values())


@dataclass
class _Checker:
    """Adds the valid items of a reply to `changes`. An invalid item raises Invalid before it has added anything."""

    changes: ReplyChanges
    turns: dict[str, tuple[SessionDigest, UserTurn]]
    dismissals: dismissed.Dismissals
    # The time at which a fact was first shown, by session id and fact id.
    first_shown: dict[tuple[str, str], str]
    # The turn of each learned fact, by fact id.
    origins: dict[str, str]
    # The fact id and turn id of each recorded repeat.
    repeats: set[tuple[str, str]]
    statements: dict[str, Fact | RevisionContent] = field(default_factory=dict)
    # Facts that become outdated when a held fact is released, each with that fact's id.
    deferred: list[tuple[Fact, str]] = field(default_factory=list)

    async def check_fact(self, item: Any) -> None:
        proposed = convert_item(item, ProposedFact)
        text = check_text(proposed.text)
        if not is_sendable(text):
            raise Invalid("its text contains a secret or private text")
        evidence = self._find_evidence(proposed)
        again = [self._find_evidence(citation) for citation in proposed.again or ()]
        replaced = self.changes.find_fact(proposed.replaces) if proposed.replaces else None
        # Each mention is judged alone: a later one may follow a dismissal, or be typed where the first looks pasted.
        mentions = []
        for mention in sorted([evidence, *again], key=lambda one: one.turn.at):
            check = await self.dismissals.judge(text, mention.quote, mention.turn)
            if not check.is_dismissed:
                doubts = filter(None, (check.doubt, self._find_doubt(proposed, mention, replaced)))
                mentions.append((mention, " ".join(doubts) or None))
        if not mentions:
            self.changes.report.notes.append("Skipped a statement that you had forgotten or retracted.")
            return
        first, doubt = min(mentions, key=lambda pair: (pair[1] is not None, pair[1] != MAY_BE_ERASED))
        fact = self._find_relearned(text, first)
        if fact is None:
            fact = self.statements.get(identify_statement(text))
            if fact is not None and fact.id in self.changes.known.waiting and doubt is None:
                replaced = self.changes.known.waiting[fact.id]
                fact = None
        if fact is None and doubt is not None:
            fact = self._find_held(text, first, None if doubt == MAY_BE_ERASED else replaced)
        if fact is None:
            fact = self._add_fact(text, proposed.type, first, doubt)
            if replaced is not None:
                await self._replace_fact(replaced, fact, doubt)
        for mention, _ in mentions:
            self._add_repeat(fact, mention)

    async def check_repeat(self, item: Any) -> None:
        proposed = convert_item(item, ProposedRepeat)
        evidence = self._find_evidence(proposed)
        if fact := self.changes.find_fact(proposed.fact):
            self._add_repeat(fact, evidence)

    def _find_evidence(self, citation: Citation) -> _Evidence:
        turn_id = look_up_label(self.changes.labels.turns, citation.turn, "U")
        if turn_id not in self.turns:
            raise Invalid(f"the transcript no longer has turn {citation.turn}")
        session, turn = self.turns[turn_id]
        quote = quotes.find_quote(turn, citation.quote)
        if quote is None:
            raise Invalid(f"its quote is not in the user's turn {str(citation.turn).strip()}")
        return _Evidence(session, turn, quote)

    def _find_doubt(self, proposed: ProposedFact, evidence: _Evidence, replaced: Fact | None) -> str | None:
        turn = evidence.turn
        turns = [one for _, one in self.turns.values()]
        # The request also shows the facts that are held as pasted.
        held = (fact for fact in self.changes.known.waiting.values() if records.read_doubt(fact) == MAY_BE_PASTED)
        turns += [UserTurn(id=fact.id, at=fact.valid_from, prompt=fact.content, typed=()) for fact in held]
        if not quotes.is_typed(turn, evidence.quote) or quotes.follows_pasted_text(proposed.text, turn, turns):
            return MAY_BE_PASTED
        if quotes.is_too_short(evidence.quote):
            return QUOTE_TOO_SHORT
        if replaced is not None and replaced.id in self.changes.known.current and replaced.valid_from > turn.at:
            return CONTRADICTS_LATER
        return None if proposed.sure else MAY_BE_ONE_OFF

    def _find_relearned(self, text: str, evidence: _Evidence) -> Fact | RevisionContent | None:
        """Return the fact that an earlier reply took from the same words, perhaps with another wording."""
        from_turn = (fact for fact in self.changes.known.learned if fact.valid_from == evidence.turn.at)
        return next((fact for fact in from_turn if _has_same_source(fact, text, evidence.quote)), None)

    def _find_held(self, text: str, evidence: _Evidence, replaced: Fact | None) -> Fact | None:
        """Return the fact that already waits in the review for the same statement."""
        waiting = self.changes.known.waiting
        if replaced is not None and replaced.id in waiting:
            return replaced
        for fact in waiting.values():
            quote = records.read_quote(fact)
            if quote and quote.text == evidence.quote and _has_same_source(fact, text, evidence.quote):
                return fact
        return None

    def _add_fact(self, text: str, kind: str, evidence: _Evidence, doubt: str | None) -> RevisionContent:
        at = evidence.turn.at
        client = evidence.session.client
        quote = Quote(text=evidence.quote, at=at, client=client, doubt=doubt)
        ctx = self.changes.target.private
        new = NewFact(
            content=text,
            type=kind,
            tags=[records.LEARNED_TAG],
            source=client,
            meta={records.QUOTE_KEY: msgspec.to_builtins(quote)},
            confidence="inferred",
            valid_from=Instant(at),
        )
        if doubt is not None:
            expiry = Deadline(times.add_seconds(at, seconds=1e-6))
            new = msgspec.structs.replace(new, tags=[*new.tags, captured.CANDIDATE_TAG], valid_until=expiry)
        new.check()
        fact = decide(ctx, new, ctx.now())
        self.statements[identify_statement(text)] = fact
        self.origins[fact.id] = evidence.turn.id
        self.changes.facts.append(fact)
        self.changes.records.origins[fact.id] = FactOrigin(run=self.changes.report.run, turn=evidence.turn.id)
        self.changes.records.links.append(TurnLink(fact.id, evidence.turn.id, evidence.session.id, fact.valid_from))
        self.changes.report.learned.append(_describe_fact(fact, evidence, doubt))
        return fact

    async def _replace_fact(self, older: Fact, newer: RevisionContent, doubt: str | None) -> None:
        known = self.changes.known
        if doubt == MAY_BE_ERASED and older.id in known.current and older.id not in known.assessments:
            self.deferred.append((older, newer.id))
        if doubt is not None:
            return
        if older.id in self.changes.known.current:
            await self.changes.assess_fact(older, "outdated", newer.id)
            return
        await self.changes.assess_fact(older, "repeat", newer.id)
        if turn_id := self.origins.get(older.id):
            repeat = UserRepeat(run=self.changes.report.run, at=older.valid_from)
            self.changes.records.repeats[newer.id, turn_id] = repeat

    def _add_repeat(self, fact: Fact | RevisionContent, evidence: _Evidence) -> None:
        turn = evidence.turn
        key = (fact.id, turn.id)
        if fact.id in self.origins:
            is_first = self.origins[fact.id] in turn.ids
        else:
            is_first = turn.at <= times.add_seconds(fact.valid_from, seconds=captured.SAME_PROMPT_SECONDS)
        if is_first or key in self.repeats or (fact.id, turn.former_id) in self.repeats:
            return
        if not quotes.is_typed(turn, evidence.quote):
            self.changes.report.notes.append(f"Did not count a repeat of {shorten_id(fact.id)}. {MAY_BE_PASTED}")
            return
        self.repeats.add(key)
        if fact.id in self.origins:  # a fact that was stored by hand does not depend on the turns that repeat it
            self.changes.records.links.append(TurnLink(fact.id, turn.id, evidence.session.id))
        shown_at = self.first_shown.get((evidence.session.id, fact.id))
        was_shown = shown_at is not None and shown_at < turn.at
        self.changes.records.repeats[key] = UserRepeat(run=self.changes.report.run, at=turn.at, was_shown=was_shown)
        self.changes.report.repeated.append(_describe_fact(fact, evidence))


def _has_same_source(fact: Fact, text: str, quote: str) -> bool:
    stored = records.read_quote(fact)  # a shared fact has none
    if stored and stored.text not in quote and quote not in stored.text:
        return False
    # One quote can support several facts.
    stems = extract_stems(text)
    earlier = extract_stems(fact.content)
    return 2 * len(stems & earlier) >= min(len(stems), len(earlier))


def check_text(text: str) -> str:
    text = quoting.flatten(text)
    if not any(character.isalpha() for character in text):
        raise Invalid("its text has no words")
    if len(text) > SHOWN_CHARS_MAX:
        raise Invalid(f"its text has more than {SHOWN_CHARS_MAX} characters")
    return text


def _describe_fact(fact: Fact | RevisionContent, evidence: _Evidence, doubt: str | None = None) -> LearnedFact:
    client = evidence.session.client
    return LearnedFact(
        id=fact.id, content=fact.content, quote=evidence.quote, at=evidence.turn.at, client=client, doubt=doubt
    )
