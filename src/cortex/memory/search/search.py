"""Search over the facts of all sources: collect each source's candidates, pool them, rank them and read the best."""

import heapq
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from msgspec import structs

from cortex.base import limits
from cortex.base.excerpts import Focus
from cortex.base.sentences import split_sentences
from cortex.db.connect import Tx, query_value
from cortex.memory.facts.shortening import FactPassage
from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource, list_own_rows, locate_row, pool_row
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text, spellings
from cortex.memory.index.full_text import Query
from cortex.memory.index.fuse import Fused, ListName, ListPosition, Ranked, find_positions
from cortex.memory.index.vector_query import VectorFilter, VectorHit
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.recall import ranks
from cortex.memory.search import collecting, passages, period_ranking, ranking, reranking, session_languages, snippets
from cortex.memory.search.application_scope import selects_items
from cortex.memory.search.candidates import Candidates, Lists, pool_candidates
from cortex.memory.search.query import Boost, Explanation, Hit, Mode, SearchQuery, ServerMatches
from cortex.memory.search.snippets import Snippet

__all__ = ["Boost", "Explanation", "Hit", "Mode", "Ranking", "SearchQuery", "explain", "find_passage", "search"]

# The length of a passage found by full-text matching.
WORDS_PASSAGE_CHARS = 500

# The number of facts that may move up, and the number of top results that are checked for a quote.
ANSWERS_MAX = 3
CHECKED_MAX = 10
# From this cosine on, a fact is about the query's subject whichever words it uses.
_SAME_SUBJECT_FROM = 0.5

# The score bonus for matching all query words. It is added to the cosine similarity.
_WORDS_WEIGHT = 0.35


@dataclass(frozen=True)
class Ranking:
    """The ranked lists of a search, and the rows of its hits in their order. The cache updates a result with them."""

    lists: dict[ListName, Ranked]
    # Up to LIST_SPARE extra results, ranked just after the end of the vector list.
    spare: Ranked
    hits: list[int]
    close: bool = True


def search(
    sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, *, chars: int | None = None
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """Return the best `top_k` hits, the parsed query (None if it has no searchable words), and the rankings.

    With `chars`, the facts are truncated to that length, and the hits have no snippets or explanations.
    """
    pool = _Pool(sources, wanted, view)
    ranked = ranking.rank_candidates(wanted, pool.candidates, pool.depth)
    # Reranking would double the time. Skip it for a query without a subject.
    lacks_subject = bool(ranked.lifts) and wanted.words == wanted.query
    if wanted.rerank is not None and not lacks_subject:
        texts = [pool.read_reranked_text(one.id) for one in ranked.fused[: reranking.RERANKED]]
        reranked = reranking.reorder(ranked.fused, texts, wanted.words, wanted.rerank)
        # The reranker ignores dates and roughly doubles the spread of the scores, so apply the boosts again.
        ranked = structs.replace(ranked, fused=period_ranking.add_lifts(reranked, ranked.lifts))
    fused = ranked.fused
    has_episodes = any(traits.is_episode for traits in pool.candidates.traits.values())
    if has_episodes:
        fused = _put_answers_first(sources[0].tx, wanted, pool.candidates, ranked, pool.read_facts)
    best = ranking.take_best(wanted, pool.keep_readable(fused))
    hits = pool.make_hits(best, ranked.lists, chars, explains=wanted.explains)
    close = ranked.close
    if (server := wanted.server) is not None:
        close = close and bool(hits)
        if server.candidates is None:
            hits = _merge_hits(sources[0].tx, wanted, hits, server, close=close)
        elif wanted.min_score is None:
            hits += server.hits  # Some may not be among the candidates, such as a briefing's facts about nearby code.
        close = close or server.close
    if pool.is_pooled:
        hits = _drop_copies(hits)[: wanted.top_k]
    has_sections = any(ranks.is_document_part(hit.fact) for hit in hits)
    if has_sections:
        from cortex.memory.search import note_hits  # many memories have no documents

        hits = note_hits.put_substance_first(sources, wanted, view, hits)
    first = pool.collected[0]
    # The cache cannot repeat the steps for several sources, for sessions, for other episodes or for notes.
    lists = {} if pool.is_pooled or first.has_sessions or has_episodes or has_sections else ranked.lists
    return hits, first.parsed, Ranking(lists, first.spare, [one.id for one in best], close)


class _Pool:
    """The pooled candidates of all sources, and access to their facts by pooled row id."""

    def __init__(self, sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView) -> None:
        self._sources = sources
        self.is_pooled = len(sources) > 1 or wanted.server is not None
        self.collected = [
            collecting.collect_candidates(source, wanted.near.get(place), wanted, view, is_pooled=self.is_pooled)
            for place, source in enumerate(sources)
        ]
        self.depth = self.collected[0].depth
        offered = [each.candidates for each in self.collected]
        self._server_hits: dict[int, Hit] = {}
        if wanted.server is not None and wanted.server.candidates is not None:
            offered.append(wanted.server.candidates)
            by_id = {hit.fact.id: hit for hit in wanted.server.hits}
            for row, traits in wanted.server.candidates.traits.items():
                if traits.fact_id in by_id:
                    self._server_hits[pool_row(len(sources), row)] = by_id[traits.fact_id]
        self.candidates = pool_candidates(offered, self.depth)

    def keep_readable(self, fused: list[Fused]) -> list[Fused]:
        """Drop the candidates for which the server sent only scores."""
        first_remote = pool_row(len(self._sources), 0)
        return [one for one in fused if one.id < first_remote or one.id in self._server_hits]

    def read_facts(self, rows: list[int], chars: int | None = limits.RECALL_FACT_CHARS) -> dict[int, Fact]:
        facts = {row: self._server_hits[row].fact for row in rows if row in self._server_hits}
        for place, (tx, filters) in enumerate(self._sources):
            if own := list_own_rows(place, rows):
                stored = gated.read_rows(tx, filters.reader, own, chars)
                facts |= {pool_row(place, row): fact for row, fact in stored.items()}
        return facts

    def read_reranked_text(self, pooled: int) -> str:
        place, row = locate_row(pooled)
        tx = self._sources[place].tx
        collected = self.collected[place]
        content, focus = _read_passage(tx, row, collected.parsed, collected.parts.get(row))
        if len(content) > WORDS_PASSAGE_CHARS:
            content = "…" * (focus.start > 0) + content[focus.start : focus.end] + "…" * (focus.end < len(content))
        return reranking.read_text(tx, row, content)

    def make_hits(self, best: list[Fused], lists: Lists, chars: int | None, *, explains: bool) -> list[Hit]:
        facts = self.read_facts([one.id for one in best], chars)
        if chars is not None:
            return [_make_hit(one, facts[one.id], ("", []), ()) for one in best]
        positions = find_positions(lists if explains else {}, facts)
        by_row = self._make_snippets(facts, lists)
        hits = []
        for one in best:
            if remote := self._server_hits.get(one.id):
                hits.append(structs.replace(remote, score=round(one.score, 6), explain=explain(positions[one.id])))
            else:
                hits.append(_make_hit(one, facts[one.id], by_row[one.id], positions[one.id]))
        return hits

    def _make_snippets(self, facts: dict[int, Fact], lists: Lists) -> dict[int, Snippet]:
        """Return each local fact's snippet: the part with the query's words, or else the semantically nearest part."""
        text_matches = {row for row, _ in lists.get("text", ())}
        by_row = {}
        for place, collected in enumerate(self.collected):
            tx, filters = self._sources[place]
            matcher = None
            if collected.parsed and not selects_items(filters):
                matcher = snippets.Matcher(tx, collected.parsed)
            for row in list_own_rows(place, facts):
                pooled = pool_row(place, row)
                near = collected.parts.get(row)
                if matcher is not None and pooled in text_matches:
                    by_row[pooled] = matcher.make_snippet(facts[pooled])
                else:
                    by_row[pooled] = snippets.make_plain_snippet(facts[pooled], near.start if near else 0)
        return by_row


def _drop_copies(hits: list[Hit]) -> list[Hit]:
    """Keep the first hit of each fact, with descending scores. A fact that is being moved is in both databases."""
    distinct: dict[str, Hit] = {}
    score = float("inf")
    for hit in hits:
        if hit.fact.id not in distinct:
            score = min(score, hit.score)
            distinct[hit.fact.id] = structs.replace(hit, score=score)
    return list(distinct.values())


def find_passage(sources: Sequence[FactSource], wanted: SearchQuery, fact: Fact) -> FactPassage:
    """Return the part of a fact that matches the query. An excerpt of a section takes as much more as fits."""
    text, focus = _locate_passage(sources, wanted, fact)
    return FactPassage(text, structs.replace(focus, fills=ranks.is_document_part(fact)))


def _locate_passage(sources: Sequence[FactSource], wanted: SearchQuery, fact: Fact) -> FactPassage:
    """Find the part of a fact that matches the query. A server's fact is matched only by its words."""
    anywhere = VectorFilter(sql="1", bindings={}, projects=None, believed=False)
    for place, (tx, filters) in enumerate(sources):
        row = query_value(tx, "SELECT id FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))
        if isinstance(row, int):
            near = wanted.near[place](tx, PASSAGE, 1, anywhere, among=[row]) if place in wanted.near else []
            parsed = spellings.parse_search(tx, wanted.words, projects.find_numbers(tx, (fact.project,), filters.reach))
            return _read_passage(tx, row, parsed, near[0] if near else None)
    return _match_passage(sources[0].tx, fact.content, full_text.parse(wanted.words, None), None)


def _make_hit(result: Fused, fact: Fact, snippet: Snippet, positions: Sequence[ListPosition]) -> Hit:
    return Hit(
        fact=fact,
        score=round(result.score, 6),
        snippet=snippet[0],
        highlights=snippet[1],
        context=[],
        explain=explain(positions) if positions else [],
    )


def explain(positions: Sequence[ListPosition]) -> list[Explanation]:
    return [Explanation(list=p.list, rank=p.rank, score=round(p.score, 6)) for p in positions]


def _read_passage(tx: Tx, row_id: int, parsed: Query | None, nearest: VectorHit | None) -> FactPassage:
    content = str(query_value(tx, "SELECT content FROM revision WHERE id = ?", (row_id,)))
    return _match_passage(tx, content, parsed, nearest)


def _match_passage(tx: Tx, content: str, parsed: Query | None, nearest: VectorHit | None) -> FactPassage:
    """Return the part of a text that contains the query's words, or else the semantically nearest passage."""
    if parsed is not None and (focus := snippets.Matcher(tx, parsed).find_focus(content, WORDS_PASSAGE_CHARS)):
        return FactPassage(content, focus)
    return FactPassage(content, Focus(nearest.start, nearest.end) if nearest else Focus(0, passages.PASSAGE_CHARS))


# Keeps episodes that quote a question from ranking above the facts that answer it. "Asked how we deploy to staging" has
# every word of that question, so it beats the answer in every list. Other episodes keep their rank, and so does this
# one if no fact fits.


def _put_answers_first(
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


def _merge_hits(tx: Tx, wanted: SearchQuery, local: list[Hit], server: ServerMatches, *, close: bool) -> list[Hit]:
    """Interleave both lists by cosine and matched words, and preserve the order of each. `close` describes `local`."""
    parsed = full_text.parse(wanted.words, None)
    if parsed is None or not local:
        return [*server.hits, *local][: wanted.top_k]
    matcher = snippets.Matcher(tx, parsed)
    has_cosines = any(map(_get_cosine, local)) and any(map(_get_cosine, server.hits))

    def count_words(hit: Hit) -> int:
        return len(set(map(str.lower, matcher.list_matches(hit.fact.content))))

    def score_hit(hit: Hit) -> tuple[float, str]:
        fit = has_cosines * _get_cosine(hit) + _WORDS_WEIGHT * min(1.0, count_words(hit) / len(parsed.terms))
        if wanted.phrase is None:
            return fit, ""
        # Without a subject, all facts of the period score the same, and the latest come first.
        return period_ranking.weigh_unscored(wanted.phrase, hit.fact, fit), hit.fact.valid_from

    # If only one side has close hits, keep the other side's hits only if they share a word with the query.
    remote = [hit for hit in server.hits if server.close or not close or count_words(hit)]
    own = [hit for hit in local if close or not server.close or count_words(hit)]
    return list(heapq.merge(remote, own, key=score_hit, reverse=True))


def _get_cosine(hit: Hit) -> float:
    return max((one.score for one in hit.explain if one.list == "vector"), default=0.0)
