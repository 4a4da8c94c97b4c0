"""Matching of a prompt against the turns of earlier agent sessions.

All sessions of a project resemble each other, so a high cosine alone is wrong more often than right. A turn must also
stand out from the other sessions, and its answer must share rare words with the prompt. Without vectors, only a rare
identifier counts. The weights were tuned on recorded sessions (docs/reference/accuracy.md).
"""

import math
import unicodedata
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from cortex.base import limits, times
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.gate import gated
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.vector_query import PASSAGE, VectorHit
from cortex.memory.model import Fact
from cortex.memory.prompts import terms, word_match
from cortex.memory.prompts.terms import MatchTerm, TermReader
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.recall import ranks
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sessions.kept.session_turns import SavedTurn

if TYPE_CHECKING:
    from cortex.memory.prompts.meaning_match import PromptSearches

# Only this many of the latest episodes are compared, which bounds the work. A search finds the older ones.
EPISODES_MAX = 200
# The nearest episodes are scored. The next one gives the cosine of the crowd, from which they must stand out.
NEAREST_EPISODES = 4
COSINE_MIN = 0.5
SCORE_MIN = 0.96
# An identifier is rare if at most this many episodes contain it.
RARE_EPISODES_MAX = 2
# If the vectors do not support a turn with a rare identifier, its words must reach this score.
IDENTIFIER_SCORE_MIN = 0.46

# The search returns enough turns to reach the crowd. Only the nearest of them are scored.
_SEARCH_DEPTH = 48
_SCORED_TURNS = 10
_USUAL_CROWD_COSINE = 0.3
# The English model rates all texts in other languages as similar, so the words have to carry such a match.
_FOREIGN_PENALTY = 0.1
_FOREIGN_WORDS_MIN = 0.35
_RARITY_WEIGHT = 0.05
# A brief answer often says only that something is done, so it needs a better match.
_FULL_ANSWER_BYTES = 500
_BREVITY_WEIGHT = 0.35
# Prompts mostly continue recent work. The penalty grows with the logarithm of an episode's age, for two weeks.
_AGE_WEIGHT = 0.04
_AGE_HOURS_MAX = 14 * 24
# A text is about another one if it has this share of its subject words.
_ABOUT_SHARE = 0.5
# Smoothing, added to the number of episodes.
_PRIOR_EPISODES = 10
# Two prompts make the same request if they have this share of their subject words in common.
_SAME_REQUEST_SHARE = 0.7

# Files in the same folder would otherwise share several words.
_FOLDERS = compile_lazily(r"(?a)(?<![\w.:@~/\[\]-])[\w.:@~/\[\]-]*/")
# An answer that opens by reporting a commit, in English or with its hash. Earlier versions also saved Claude Code's
# placeholder for an answer.
_RECEIPT = compile_lazily(
    r"(?ai)^No response requested|^.{0,20}\bcommitted\b"
    r"|^.{0,40}(?<![\w-])(?=[a-f]*\d)(?=\d*[a-f])[0-9a-f]{7,9}(?![\w-])"
)
# TypeScript, GitHub, iPhone. Such a name is an identifier only in code quotes.
_PRODUCT_NAME = compile_lazily(r"(?:[A-Z][a-z]+|[a-z])[A-Z](?:[a-z]+|[A-Z]*)")
_ACCENTS = compile_lazily(r"[\u0300-\u036f]")
_LATEST = (
    f"SELECT r.valid_from, r.id {lookup.FROM} WHERE r.project_id = :place AND r.type = '{kept_sessions.TYPE}'"
    f" AND {ranks.IS_SECTION} = 0 AND r.thread IS NULL"
)
_TEXT = f"SELECT substr(content, 1, {limits.RECALL_FACT_CHARS}) FROM revision WHERE id = ?"


class _Episode(NamedTuple):
    tx: Tx
    reader: Reader
    row: int


def match_turns(
    sources: Sequence[FactSource], view: TimeView, prompt: str, vectors: PromptSearches | None
) -> list[PromptMatch]:
    """Return the matching episodes, best first, each with one turn. A hook shows the first that its session lacks."""
    request = terms.extract_request(prompt)
    episodes = _list_latest_episodes(sources, view) if vectors or terms.list_identifiers(request) else []
    if not episodes:
        return []
    matcher = _TurnMatcher(request, episodes, sources[-1], view)
    matches = matcher.match_identifiers()
    if vectors is not None:
        matches = [match for match in matches if match.score >= IDENTIFIER_SCORE_MIN]
        hits = []
        for (tx, filters), search in zip(sources, vectors.prompt, strict=False):
            if rows := [episode.row for episode in episodes if episode.tx is tx]:
                narrow = build_vector_filter(filters, view, None)
                nearest = search(tx, PASSAGE, _SEARCH_DEPTH, narrow, among=rows, each_passage=True)
                hits += [(vectors.rescale_hit(hit), _Episode(tx, filters.reader, hit.revision_id)) for hit in nearest]
        hits.sort(key=lambda pair: -pair[0].cosine)
        matches += matcher.match_nearest(hits, is_foreign=vectors.is_foreign)
    best: dict[str, PromptMatch] = {}
    for match in sorted(matches, key=lambda match: -match.score):
        best.setdefault(match.fact.id, match)
    return list(best.values())


def keep_close_lessons(prompt: str, facts: list[Fact]) -> list[Fact]:
    """Drop each captured lesson that only shares a few words with the prompt.

    A lesson is one sentence out of context. It stays if the prompt has half of its subject, or it has half of the
    prompt's.
    """
    if not any(map(ranks.is_unconfirmed, facts)):
        return facts
    request = terms.extract_request(prompt)
    reader = TermReader(request)
    asked = _read_terms(reader, request).keys()

    def is_close(lesson: Fact) -> bool:
        stated = _read_terms(reader, lesson.content).keys()
        return len(asked & stated) >= max(terms.SUBJECT_WORDS_MIN, _ABOUT_SHARE * min(len(asked), len(stated)))

    return [fact for fact in facts if fact.pinned or not ranks.is_unconfirmed(fact) or is_close(fact)]


def _read_terms(reader: TermReader, text: str) -> dict[str, MatchTerm]:
    return {term.key: term for term in reader.read_fact(_FOLDERS().sub("", text)) if not term.everyday}


def _list_code_names(answer: str) -> list[str]:
    code = " ".join(answer.split("`")[1::2])
    return [name for name in terms.list_identifiers(answer) if name in code or not _PRODUCT_NAME().fullmatch(name)]


def _list_latest_episodes(sources: Sequence[FactSource], view: TimeView) -> list[_Episode]:
    dated = []
    for tx, filters in sources:
        narrow = build_vector_filter(filters, view, None)
        sql = f"{_LATEST} AND {narrow.sql} ORDER BY r.valid_from DESC LIMIT {EPISODES_MAX}"
        for number in filters.find_project_numbers(tx) or ():
            rows: Any = tx.execute(sql, narrow.bindings | {"place": number})
            dated += [(valid_from, _Episode(tx, filters.reader, row)) for valid_from, row in rows]
    dated.sort(key=lambda pair: pair[0], reverse=True)
    return [episode for _, episode in dated[:EPISODES_MAX]]


def _list_turns(fact: Fact) -> list[SavedTurn]:
    """Return an episode's turns without commit receipts. If no hook wrote it, each passage counts as a turn."""
    if not session_turns.has_turns(fact.content):
        return [SavedTurn(0, len(fact.content), passage) for passage in word_match.split_passages(fact.content)]
    meta = fact.meta or {}
    turns = session_turns.split_turns(fact.content, meta.get(session_turns.PROMPTS_KEY, meta.get("asked")))
    return [turn for turn in turns if not _RECEIPT().match(turn.answer)]


def _locate_turns(fact: Fact, hits: list[VectorHit]) -> list[tuple[VectorHit, Fact, SavedTurn]]:
    """Pair each turn with the first hit that covers it. A vector from an earlier version may cover several turns."""
    located = []
    for turn in _list_turns(fact):
        covering = [hit for hit in hits if turn.start < hit.end and hit.start < turn.end]
        if covering:
            located.append((covering[0], fact, turn))
    return located


class _TurnMatcher:
    def __init__(self, request: str, episodes: list[_Episode], private: FactSource, view: TimeView) -> None:
        self._now = times.parse(str(view.as_of))
        self._private = private
        self._view = view
        self._request = request
        self._episodes = episodes
        self._reader = TermReader(request)
        self._terms = _read_terms(self._reader, request)
        self._by_word: dict[str, list[_Episode]] = {}

    def match_nearest(self, hits: list[tuple[VectorHit, _Episode]], *, is_foreign: bool) -> list[PromptMatch]:
        # A session's title and reasons resemble any prompt, so they would raise the crowd's cosine above every turn.
        starts = {episode: self._find_first_turn(episode) for episode in {episode for _, episode in hits}}
        hits = [(hit, episode) for hit, episode in hits if hit.end > starts[episode]]
        nearest = list(dict.fromkeys(episode for _, episode in hits))[:NEAREST_EPISODES]
        crowd = next((hit.cosine for hit, episode in hits if episode not in nearest), _USUAL_CROWD_COSINE)
        close = [(hit, episode) for hit, episode in hits[:_SCORED_TURNS] if hit.cosine >= COSINE_MIN]
        near = []
        for episode in nearest:
            if own := [hit for hit, other in close if other == episode]:
                near += _locate_turns(self._read_episode(episode), own)
        if self._is_routine([turn for _, _, turn in near]):
            return []
        matches = []
        for hit, fact, turn in near:
            words = self._weigh_shared_words(turn)
            if is_foreign and words < _FOREIGN_WORDS_MIN:
                continue
            lead = hit.cosine - crowd
            score = hit.cosine + lead + words - self._compute_penalty(fact, turn) - _FOREIGN_PENALTY * is_foreign
            if score >= SCORE_MIN:
                matches.append(PromptMatch(fact, turn.answer, score))
        return matches

    def match_identifiers(self) -> list[PromptMatch]:
        matches = []
        for name in terms.list_identifiers(_FOLDERS().sub("", self._request))[: terms.PROMPT_IDENTIFIERS_MAX]:
            episodes = self._find_episodes(name)
            if len(episodes) <= RARE_EPISODES_MAX:
                matches += [
                    PromptMatch(fact, turn.answer, self._weigh_shared_words(turn) - self._compute_penalty(fact, turn))
                    for fact in map(self._read_episode, episodes)
                    for turn in _list_turns(fact)
                    if name in _list_code_names(turn.answer) and not self._is_routine([turn])
                ]
        return matches

    def _read_episode(self, episode: _Episode) -> Fact:
        from cortex.sessions.kept.episode_prompts import join_prompts  # few prompts match an episode

        fact = gated.read_row(episode.tx, episode.reader, episode.row, limits.RECALL_FACT_CHARS)
        return join_prompts(self._private, self._view, fact)

    @staticmethod
    def _find_first_turn(episode: _Episode) -> int:
        content = str(query_value(episode.tx, _TEXT, (episode.row,)))
        turns = session_turns.split_turns(content) if session_turns.has_turns(content) else []
        return turns[0].start if turns else 0

    def _is_routine(self, turns: list[SavedTurn]) -> bool:
        """Check whether the user gave this order before, as with "check the new review comments".

        Its last result says nothing about this time. A question that was asked only once still gets its answer.
        """
        own = self._read_subject(self._request)
        earlier = (self._read_subject(turn.prompt) for turn in turns)
        repeats = sum(len(own & other) >= _SAME_REQUEST_SHARE * len(own | other) for other in earlier if other)
        return repeats > int(terms.is_question(self._request))

    def _compute_penalty(self, fact: Fact, turn: SavedTurn) -> float:
        hours = (self._now - times.parse(fact.valid_from)).total_seconds() / 3_600
        penalty = _AGE_WEIGHT * math.log1p(min(max(0, hours), _AGE_HOURS_MAX))
        brevity = math.log(_FULL_ANSWER_BYTES / max(1, len(turn.answer.encode())))
        return penalty + _BREVITY_WEIGHT * max(0, brevity)

    def _weigh_shared_words(self, turn: SavedTurn) -> float:
        shared = [term for key, term in _read_terms(self._reader, turn.answer).items() if key in self._terms]
        rarity = sum(self._compute_rarity(term) * terms.count_words([term]) for term in shared)
        return _RARITY_WEIGHT * rarity

    def _compute_rarity(self, term: MatchTerm) -> float:
        # A stem is the beginning of its word, except that the stemmer turns a final "y" into "i".
        count = len(self._find_episodes(term.key.strip("`").removesuffix("i")))
        return math.log((len(self._episodes) + _PRIOR_EPISODES) / max(1, count))

    def _find_episodes(self, word: str) -> list[_Episode]:
        word = self._fold_text(word)
        if word not in self._by_word:
            pairs = zip(self._episodes, self._texts, strict=True)
            self._by_word[word] = [episode for episode, text in pairs if word in text]
        return self._by_word[word]

    @cached_property
    def _texts(self) -> list[str]:
        return [self._fold_text(str(query_value(tx, _TEXT, (row,)))) for tx, _, row in self._episodes]

    def _fold_text(self, text: str) -> str:
        """Remove case, and also accents if the prompt may have some, since its stems have neither."""
        if self._request.isascii():
            return text.lower()
        return _ACCENTS().sub("", unicodedata.normalize("NFD", text.lower()))

    def _read_subject(self, prompt: str) -> set[str]:
        return {key for key in _read_terms(self._reader, prompt[: session_turns.PROMPT_CHARS]) if not key.isdigit()}
