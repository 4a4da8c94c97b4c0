"""Keeps episodes that quote a question from ranking above the facts that answer it.

"Asked how we deploy to staging" has every word of that question, so it beats the answer in every list. Other episodes
keep their rank, and so does this one if no fact fits.
"""

import re
from collections.abc import Callable

from msgspec import structs

from cortex.base import limits
from cortex.base.sentences import split_sentences
from cortex.db.connect import Tx
from cortex.memory.index import full_text
from cortex.memory.index.full_text import Query
from cortex.memory.index.fuse import Fused
from cortex.memory.model import Fact
from cortex.memory.search import ranking, session_languages, snippets
from cortex.memory.search.candidates import Candidates, Lists
from cortex.memory.search.query import SearchQuery

# The number of facts that may move up, and the number of top results that are checked for a quote.
ANSWERS_MAX = 3
CHECKED_MAX = 10
# From this cosine on, a fact is about the query's subject whichever words it uses.
_SAME_SUBJECT_FROM = 0.5


def put_answers_first(
    tx: Tx,
    wanted: SearchQuery,
    candidates: Candidates,
    ranked: ranking.RankedCandidates,
    read_facts: Callable[[list[int]], dict[int, Fact]],
) -> list[Fused]:
    """Move the best facts before the first episode that repeats the query. They get its score."""
    fused = ranked.fused
    episodes = {row for row, traits in candidates.traits.items() if traits.is_episode}
    leading = [one.id for one in fused[:CHECKED_MAX] if one.id in episodes]
    parsed = full_text.parse(wanted.words, None) if leading and not ranked.lifts else None
    if parsed is None or session_languages.asks_what_was_done(wanted.query):
        return fused
    lists: Lists = {name: [one for one in each if one[0] not in episodes] for name, each in ranked.lists.items()}
    alone = ranking.rank_candidates(wanted, structs.replace(candidates, lists=lists, more={}), limits.LIST_DEPTH)
    best = [one.id for one in alone.fused[:ANSWERS_MAX]]
    texts = {row: fact.content for row, fact in read_facts([*leading, *best]).items()}
    matcher = snippets.Matcher(tx, parsed)
    quoting = [row for row in leading if matcher.has_most_words(texts.get(row, ""))]
    if not quoting:
        return fused
    cosines = dict(lists.get("vector", ()))
    answers = {row for row in best if matcher.has_most_words(texts.get(row, ""))}
    if wanted.floor is not None:
        answers.update(row for row in best if cosines.get(row, 0.0) >= _SAME_SUBJECT_FROM)
    if any(_has_question(texts[row], wanted.words, parsed, matcher) for row in quoting):
        # An answer often shares only one word with its question.
        close_from = wanted.floor.close_from if wanted.floor else 0.0
        answers.update(row for row, cosine in cosines.items() if cosine >= close_from)
        answers.update(row for row, _ in lists.get("text", ()))
    place = [one.id for one in fused].index(quoting[0])
    answers = answers.intersection(best).difference(one.id for one in fused[:place])
    moved = [Fused(row, fused[place].score) for row in best if row in answers]
    return [*fused[:place], *moved, *(one for one in fused[place:] if one.id not in answers)]


def _has_question(text: str, query: str, parsed: Query, matcher: snippets.Matcher) -> bool:
    """Check whether a text asks the query, or repeats it in a sentence. Keywords alone are no question."""
    if any(
        matcher.has_most_words(sentence) for sentence in split_sentences(text) if "?" in sentence or "？" in sentence
    ):
        return True
    words = re.findall(r"\w+", query.lower())
    # Reported speech keeps the first word and the terms: "how do we deploy" becomes "asked how we deploy".
    needed = {words[0], *parsed.terms}
    is_sentence = words[0] in parsed.ignored or "?" in query
    return is_sentence and any(needed.issubset(re.findall(r"\w+", each.lower())) for each in split_sentences(text))
