"""Ranking of the facts and session outcomes that are relevant to a prompt."""

import heapq
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base import times
from cortex.base.rule_scopes import Viewpoint, extract_words
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.prompts import note_choice, note_match, terms, turn_match, word_match
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts, HookQuery, PromptScores, TermCounts
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.recall import arranging, fading, ranks
from cortex.memory.updates.reading import TOGETHER_SECONDS

if TYPE_CHECKING:
    from cortex.memory.prompts.meaning_match import MeaningMatches, PromptSearches

PROMPT_CANDIDATES_MAX = 10
# A server also offers the facts that miss the threshold by this much. They may pass with the client's term counts.
_OFFER_MARGIN = 1.0
# For the same reason, it offers the sections that reach this share of their threshold.
_OFFERED_SHARE = 0.9
# A later match with this fraction of the best match's longer words may be a new version of it.
_VERSION_WORDS_MIN = 0.2
_VERSION_CHARS = 1_000

_LOOKS_BACK = r"\b(?:ago|last|past|since|yesterday|did|was|were|had|happened)\b"


def find_relevant(
    sources: Sequence[FactSource], query: HookQuery, now: str, remote: HookFacts, searches: PromptSearches | None
) -> HookFacts:
    """Return the relevant facts and their passages: stored facts, then session outcomes, then notes.

    With `loosely`, a stored fact needs only about one rare word, but a section needs as much as ever. Session outcomes
    are tried only if no confirmed fact is relevant. Recent status facts are the last resort.
    """
    prompt = query.prompt or ""
    if not terms.extract_request(prompt):
        return NO_FACTS
    view = TimeView(as_of=now)
    matcher = word_match.WordMatcher(sources, prompt, view)
    searches = _borrow_searches(remote) or searches
    counts = TermCounts(0, {})
    if matcher.has_candidates() or remote.facts or query.raw_scores or searches:
        counts = matcher.weigh_terms(remote.scores.counts if remote.scores else None)
    viewpoint = Viewpoint(query.folder, extract_words(prompt))
    matcher.rank_rows(viewpoint)
    words_min = word_match.LOOSE_SCORE_MIN if query.loosely else word_match.SCORE_MIN
    worded = matcher.match_facts(words_min - _OFFER_MARGIN * query.raw_scores)
    offered, unscored = _score_remote(matcher, remote)
    meant = _match_meaning(sources, view, remote, searches, matcher)
    candidates = [match for match in (*worded, *offered) if match.score >= words_min]
    ordered = _order_matches(candidates, meant.matches if meant else [])
    others = [match for match in unscored if not ranks.is_episode(match.fact)]
    if remote.scores is None:  # no raw scores were asked for, so keep the server's order
        ordered = list(heapq.merge(others, ordered, key=lambda match: -match.score))
    matched = arranging.prepare_matches(sources, view, [match.fact for match in ordered], remote)
    lasting, passing = fading.split_faded(sources, view, matched)
    episodes = []
    lasting = _prefer_later_versions(turn_match.keep_close_lessons(prompt, lasting))
    if all(map(ranks.is_unconfirmed, lasting)):
        episodes = turn_match.match_turns(sources, view, prompt, searches)
        episodes += [match for match in unscored if ranks.is_episode(match.fact)]
    passing += [match.fact for match in others]
    scorer = note_match.SectionMatcher(matcher, searches if meant else None)
    score_min = note_match.compute_score_min(counts.sections) * (_OFFERED_SHARE if query.raw_scores else 1)
    # A handbook has something about every task, so it needs a close match.
    loose_min = score_min if sources[0].filters.included else note_match.LOOSE_SHARE * score_min
    sections = list(scorer.match_sections(sources, view, meant.nearest_rows if meant else [], loose_min))
    sections += [match for match in scorer.score_remote(remote) if match.score >= loose_min]
    notes = note_choice.choose_notes(sources, view, sections, score_min, prompt, viewpoint, remote)
    best = _prefer_period([*lasting, *(match.fact for match in episodes)], prompt, now)[:PROMPT_CANDIDATES_MAX]
    has_close_note = len(notes.loose) < len(notes.note_parts)
    best = [*(best if best or has_close_note else passing[:1]), *notes.facts]
    scores = None
    if query.raw_scores:
        spare, _ = fading.split_faded(sources, view, [match.fact for match in worded])
        best += [fact for fact in spare if fact not in best]
        scores = PromptScores(
            counts=counts,
            by_words={fact.id: matcher.scored_texts[fact.id] for fact in spare},
            by_meaning={fact.id: meant.by_id[fact.id] for fact in lasting if meant and fact.id in meant.by_id},
            cosines=meant.cosines if meant else [],
        )
        scores = note_match.add_scores(scores, [match for match in sections if match.fact in best])
    passages = {match.fact.id: match.passage for match in (*worded, *others, *ordered, *episodes)} | notes.passages
    shortened = {fact.id: passages[fact.id] for fact in best if passages.get(fact.id, fact.content) != fact.content}
    return structs.replace(notes, facts=best, passages=remote.passages | shortened, scores=scores)


def _score_remote(matcher: word_match.WordMatcher, remote: HookFacts) -> tuple[list[PromptMatch], list[PromptMatch]]:
    """Score a server's facts by the words of all sources. Return its word matches, and the facts without raw scores."""
    by_words = remote.scores.by_words if remote.scores else {}
    by_meaning = remote.scores.by_meaning if remote.scores else {}
    attached = {fact_id for ids in remote.later.values() for fact_id in ids}
    offered = []
    unscored = []
    for fact in remote.facts:
        if remote.scores and ranks.is_document_part(fact):
            continue
        passage = remote.passages.get(fact.id, fact.content)
        match = PromptMatch(fact, passage, matcher.score_text(by_words.get(fact.id, passage)))
        if fact.id in by_words:
            offered.append(match)
        elif fact.id not in by_meaning and fact.id not in attached:
            unscored.append(match)
    return offered, unscored


def _borrow_searches(remote: HookFacts) -> PromptSearches | None:
    if remote.scores is None or remote.scores.embedding is None:
        return None
    from cortex.memory.prompts import meaning_match  # a standalone hook usually has no vectors

    return meaning_match.borrow_searches(remote.scores.embedding)


def _match_meaning(
    sources: Sequence[FactSource],
    view: TimeView,
    remote: HookFacts,
    searches: PromptSearches | None,
    matcher: word_match.WordMatcher,
) -> MeaningMatches | None:
    if searches is None or searches.is_foreign:
        return None
    from cortex.memory.prompts import meaning_match  # a standalone hook usually has no vectors

    return meaning_match.match_meaning(sources, searches, view, remote, matcher.list_stored_rows())


def _order_matches(candidates: list[PromptMatch], by_meaning: list[PromptMatch]) -> list[PromptMatch]:
    """Combine the matches by words and by meaning. Of two facts with the same score, the newer one goes first."""
    candidates = sorted(candidates, key=lambda match: (match.score, match.fact.recorded_at), reverse=True)
    by_words = {match.fact.id: match for match in candidates if match.score >= word_match.SCORE_MIN}
    both = [by_words[match.fact.id] for match in by_meaning if match.fact.id in by_words]
    matches: dict[str, PromptMatch] = {}
    for match in (*both, *by_meaning[:1], *by_words.values(), *by_meaning, *candidates):
        matches.setdefault(match.fact.id, match)
    return list(matches.values())


def _prefer_later_versions(facts: list[Fact]) -> list[Fact]:
    """Move the later matches that resemble the best one up behind it, so that it is not shown alone if outdated."""
    if len(facts) < 3:
        return facts
    best, *others = facts
    words = _list_long_words(best)

    def may_be_version(fact: Fact) -> bool:
        if (times.parse(fact.stated_at) - times.parse(best.stated_at)).total_seconds() < TOGETHER_SECONDS:
            return False
        return len(words & _list_long_words(fact)) > _VERSION_WORDS_MIN * len(words)

    return [best, *sorted(others, key=may_be_version, reverse=True)]


def _list_long_words(fact: Fact) -> set[str]:
    return set(re.findall(r"\w{4,}", fact.content[:_VERSION_CHARS].lower()))


def _prefer_period(facts: list[Fact], prompt: str, now: str) -> list[Fact]:
    """Move facts to the front if they date from the period that the prompt asks about, such as "last week"."""
    if len(facts) < 2 or not re.search(_LOOKS_BACK, prompt[: terms.PROMPT_END_CHARS].lower()):
        return facts
    from cortex.memory.search.time_phrases import find_time_phrase  # imported lazily, since few prompts need it

    phrase = find_time_phrase(terms.extract_request(prompt), now)
    if phrase is None or not (phrase.is_past or phrase.tense == "past"):
        return facts
    return sorted(facts, key=lambda fact: not phrase.covers(fact.valid_from))
