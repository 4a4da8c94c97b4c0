"""Ranking of the facts and session outcomes that are relevant to a prompt."""

import re
from collections.abc import Sequence

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.prompts import terms, turn_match, word_match
from cortex.memory.prompts.turn_match import PromptVectors
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.recall import fading, ranks
from cortex.memory.time_view import TimeView
from cortex.memory.updates.reading import Source

_LOOKS_BACK = r"\b(?:ago|last|past|since|yesterday|did|was|were|had|happened)\b"


def find_relevant(
    tx: Tx,
    filters: Filters,
    now: str,
    prompt: str,
    by_meaning: Sequence[PromptMatch],
    vectors: PromptVectors | None,
    *,
    loosely: bool,
) -> tuple[list[Fact], dict[str, str]]:
    """Return the relevant facts and their passages. Facts that match by both words and vectors come first.

    With `loosely`, facts that share about one rare word follow. If no confirmed fact is relevant, session outcomes are
    tried. Recent status facts are the last resort.
    """
    if not terms.extract_request(prompt):
        return [], {}
    view, narrow = TimeView(as_of=now), structs.replace(filters, sessions="with")
    matcher = word_match.WordMatcher(tx, prompt, narrow, view)
    candidates = matcher.match_facts(word_match.LOOSE_SCORE_MIN if loosely else word_match.SCORE_MIN)
    by_words = [match for match in candidates if match.score >= word_match.SCORE_MIN]
    loose = [match for match in candidates if not ranks.is_unconfirmed(match.fact)]
    by_meaning = [match for match in by_meaning if not ranks.is_episode(match.fact)]
    worded = {match.fact.id: match for match in by_words}
    ordered = [*(worded[match.fact.id] for match in by_meaning if match.fact.id in worded), *by_meaning[:1]]
    matches: dict[str, PromptMatch] = {}
    for match in (*ordered, *by_words, *by_meaning, *loose):
        matches.setdefault(match.fact.id, match)
    sources = [Source(tx, narrow)]
    lasting, passing = fading.split_faded(sources, view, [match.fact for match in matches.values()])
    if all(map(ranks.is_unconfirmed, lasting)):
        episodes = turn_match.match_turns(sources, view, prompt, vectors)
        matches |= {match.fact.id: match for match in episodes}
        lasting += [match.fact for match in episodes]
    best = _prefer_period(lasting, prompt, now) or passing[:1]
    return best, {fact.id: matches[fact.id].passage for fact in best if matches[fact.id].passage != fact.content}


def _prefer_period(facts: list[Fact], prompt: str, now: str) -> list[Fact]:
    """Move facts to the front if they date from the period that the prompt asks about, such as "last week"."""
    if len(facts) < 2 or not re.search(_LOOKS_BACK, prompt[: terms.PROMPT_END_CHARS].lower()):
        return facts
    from cortex.memory.search.time_phrases import find_time_phrase  # imported lazily, since few prompts need it

    phrase = find_time_phrase(terms.extract_request(prompt), now)
    if phrase is None or not (phrase.is_past or phrase.tense == "past"):
        return facts
    return sorted(facts, key=lambda fact: not phrase.covers(fact.valid_from))
