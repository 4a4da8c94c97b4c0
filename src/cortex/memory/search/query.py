"""The parameters and the hits of a search."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.result import Result
from cortex.memory.index.fuse import Fusion, ListName
from cortex.memory.index.vector_query import VectorSearch
from cortex.memory.model import Fact, Later
from cortex.memory.search import period_ranking, relevance, reranking
from cortex.memory.search.candidates import Candidates
from cortex.memory.search.speakers import Speakers
from cortex.memory.search.time_phrases import TimePhrase

Mode = Literal["hybrid", "text", "semantic", "deep"]
Boost = Literal["recency", "consensus"]


class Explanation(Result, frozen=True, kw_only=True):
    """A hit's rank and score in one of the lists that found it.

    The score is BM25 in a text list and the cosine in a vector list.
    """

    list: ListName
    rank: int
    score: float


class Hit(Result, frozen=True, kw_only=True):
    """A search result. `highlights` are [start, end) character offsets in `snippet`."""

    fact: Fact
    score: Annotated[float, Meta(description="Higher is better; comparable only within one response.")]
    snippet: str
    highlights: list[tuple[int, int]]
    context: list[Fact]
    explain: list[Explanation]
    similar_to: Annotated[list[str], Meta(description="Other facts that say nearly the same.")] = []
    later: Later = []


class ServerMatches(Struct, frozen=True):
    """A server's hits in its own order, and their raw scores. `candidates` is None if they cannot be compared."""

    hits: list[Hit]
    close: bool
    candidates: Candidates | None


@dataclass(frozen=True)
class SearchQuery:
    """The parameters of a search. `near` maps the position of each source with usable vectors to its search."""

    query: str
    mode: Mode
    top_k: int
    near: Mapping[int, VectorSearch] = field(default_factory=dict)
    min_score: float | None = None
    boosts: tuple[Boost, ...] = ()
    now: str = ""
    fusion: Fusion = "scores"
    # Windows cover only current facts, so a search of the past does not use them.
    windows: bool = True
    speakers: Speakers | None = None
    # True if the model knows the query's words. If it does not, the query looks similar to any unreadable text.
    understood: bool = True
    floor: relevance.Floor | None = None
    # True to rank even the facts below the model's similarity threshold.
    keeps_far: bool = False
    # The cross-encoder of the deep mode.
    rerank: reranking.ScoreTexts | None = None
    # The time phrase of the query. Facts from its period rank higher.
    phrase: TimePhrase | None = None
    server: ServerMatches | None = None
    explains: bool = True

    @cached_property
    def words(self) -> str:
        """The query without its time phrase."""
        return period_ranking.choose_words(self.query, self.phrase)


def choose_depth(wanted: SearchQuery, *, is_reordered: bool) -> int:
    """Return the maximum length of each list. A single list that keeps its order needs only `top_k` results."""
    single = wanted.mode in {"text", "semantic"} and not is_reordered and not wanted.boosts and wanted.phrase is None
    return wanted.top_k if single else max(limits.LIST_DEPTH, 2 * wanted.top_k)
