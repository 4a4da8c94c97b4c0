"""A random workload for the query cache. Cached results are compared with those of an uncached reader."""

import itertools
import random
from collections.abc import Callable
from typing import Any

from msgspec import Struct, structs

from cortex.admin.database_file import Reindex
from cortex.base import times
from cortex.errors import CortexError
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts import commands
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchResult
from cortex.memory.recall.briefings import Briefing
from cortex.requests import EnablePrivate
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.resolve import ResolveFact
from embedders import MemoryFactory
from memory_harness import Clock, Memory

WORDS = ("boat", "car", "red", "blue", "zeppelin", "harbour", "invoice", "engine", "late", "green")
# Words that appear in no query.
QUIET = ("meadow", "pebble", "lantern", "thimble", "orchard", "saddle", "violin", "glacier", "walnut", "ferry")
PROJECTS = ("work", "home", "user")
FAR = "far"


class CacheWorkload:
    """Two random writers and one uncached reader on the same database.

    `quiet` is the fraction of texts that contain none of WORDS. If `semantic` is false, all searches are full-text.
    """

    def __init__(
        self,
        memory_factory: MemoryFactory,
        clock: Clock,
        seed: int,
        projects: tuple[str, ...],
        *,
        quiet: float = 0,
        semantic: bool = True,
        **options: Any,
    ) -> None:
        self.random = random.Random(seed)
        self.clock = clock
        self.projects = projects
        self.quiet = quiet
        self.semantic = semantic
        embedder_options: dict[str, Any] = {"embedder": WordEmbedder(64)} if semantic else {"embedder_kind": "none"}
        self.writers = [memory_factory(**embedder_options, **options) for _ in range(2)]
        self.writers[0].call(EnablePrivate(share_user=True))  # it counts the hits of the shared database's cache
        self.fresh = memory_factory(**embedder_options, query_cache_size=0)
        self.ids: list[str] = []
        self.cache_hits = 0
        # The number of cache hits that were served although their projects had changed.
        self.hits_after_change = 0
        self._last_versions: dict[tuple[int, str], Any] = {}
        self.steps: tuple[Callable[[], None], ...] = (
            self.store, self.store, self.store, self.revise, self.retract, self.forget, self.vote, self.resolve,
            self.store_batch, self.embed, self.rename, self.reindex, self.wait, self.wait, self.wait,
        )  # fmt: skip

    @property
    def writer(self) -> Memory:
        return self.random.choice(self.writers)

    def text(self) -> str:
        words = QUIET if self.random.random() < self.quiet else WORDS
        return " ".join(self.random.choices(words, k=self.random.randint(2, 9)))

    def fill(self, count: int) -> None:
        """Store `count` turns in a project that is never queried, so that one more fact barely changes word counts."""
        words = (*QUIET, *QUIET, *QUIET, *QUIET, *WORDS)
        texts = (" ".join(self.random.choices(words, k=5)) for _ in range(count))
        facts = [NewFact(content=text, project=FAR, thread=FAR, seq=number) for number, text in enumerate(texts)]
        self.fresh.call(StoreFacts(facts=facts))
        if self.semantic:
            self.embed()

    def new(self) -> dict[str, Any]:
        ahead = [None, times.add_seconds(self.clock(), seconds=self.random.randint(1, 400))]
        since = self.random.choice(ahead)
        until = None if since else self.random.choice(ahead)
        turn = {"thread": "talk", "seq": self.random.randint(0, 50)} if self.random.random() < 0.3 else {}
        key = {"key": self.random.choice(["one", "other"])} if self.random.random() < 0.3 else {}
        kind = self.random.choice(["knowledge", "knowledge", "decision", "preference"])
        return {"content": self.text(), "project": self.random.choice(self.projects), "type": kind, **turn, **key,
                "valid_from": since, "valid_until": until}  # fmt: skip

    def store(self) -> None:
        self.ids.append(self.writer.store(**self.new()).id)

    def store_batch(self) -> None:
        # The batch is so large that indexing for near duplicates is deferred.
        facts = [NewFact(**self.new()) for _ in range(commands.STORED_COMPARED_MAX + 1)]
        self.writer.call(StoreFacts(facts=facts))

    def revise(self) -> None:
        self.writer.call(ReviseFact(id=self.random.choice(self.ids), content=self.text()))

    def retract(self) -> None:
        self.writer.call(RetractFact(id=self.random.choice(self.ids)))

    def forget(self) -> None:
        self.writer.call(ForgetFact(id=self.random.choice(self.ids)))

    def vote(self) -> None:
        agent = self.random.choice(["ann", "ben", "cleo"])
        self.writer.call(CastVote(id=self.random.choice(self.ids), vote=self.random.choice([1, -1]), agent=agent))

    def resolve(self) -> None:
        self.writer.call(ResolveFact(id=self.random.choice(self.ids), truth=self.random.choice(["true", "false"])))

    def embed(self) -> None:
        self.writer.call(EmbedFacts())

    def rename(self) -> None:
        old = self.random.choice(PROJECTS[:2])
        self.writer.call(RenameProject(old=old, new="elsewhere", join=self.random.random() < 0.5))
        if self.random.random() < 0.5:
            self.writer.call(RenameProject(old="elsewhere", new=old))

    def reindex(self) -> None:
        if self.random.random() < 0.2:
            self.writer.call(Reindex())

    def wait(self) -> None:
        self.clock.advance(seconds=self.random.choice([0, 0.5, 1, 30, 100, 4_000]))

    def run_step(self) -> None:
        try:
            self.random.choice(self.steps)()
        except CortexError, IndexError:
            pass  # the target does not exist, or was already retracted, forgotten or renamed

    def ask(self, request: Any, compare: Callable[[Any, Any], None]) -> None:
        """Run a request twice so that its result is cached, and compare both results with an uncached one."""
        for memory in self.writers:
            while True:
                before = memory.app.context.answers.read_versions(None)
                results = [self._call_and_count(memory, request), memory.call(request)]
                expected = self.fresh.call(request)
                # Retry if a background thread committed in the meantime.
                if before is not None and before == memory.app.context.answers.read_versions(None):
                    break
            self.cache_hits = sum(each.app.context.answers.given for each in self.writers)
            for result in results:
                compare(expected, result)

    def _call_and_count(self, memory: Memory, request: Any) -> Any:
        cache = memory.app.context.answers
        hits = cache.given
        versions = cache.read_versions(self.projects)
        key = (id(memory), repr(request))
        result = memory.call(request)
        self.hits_after_change += cache.given > hits and self._last_versions.get(key, versions) != versions
        self._last_versions[key] = versions
        return result


def assert_identical(expected: Struct, result: Struct) -> None:
    assert expected == result


def assert_equivalent(expected: Struct, result: Struct) -> None:
    """Assert that both results have the same facts and texts, in the same order except for near ties.

    Word frequencies are counted over the whole database, and a cached result still has the scores that were computed
    from the earlier frequencies.
    """
    if isinstance(expected, SearchResult) and isinstance(result, SearchResult):
        assert _strip_scores(expected) == _strip_scores(result)
        scores = {hit.fact.id: hit.score for hit in expected.hits}
        ranked_scores = [scores[hit.fact.id] for hit in result.hits]
        assert all(
            later <= earlier + SCORE_TOLERANCE * abs(ranked_scores[0])
            for earlier, later in itertools.pairwise(ranked_scores)
        ), ranked_scores
    else:
        assert isinstance(expected, Briefing)
        assert isinstance(result, Briefing)
        assert _sort_briefing(expected) == _sort_briefing(result)


# How far changed word frequencies may move a score, as a fraction of the best score.
SCORE_TOLERANCE = 0.05


def _strip_scores(result: SearchResult) -> Any:
    hits = sorted((structs.replace(hit, score=0, explain=[]) for hit in result.hits), key=lambda hit: hit.fact.id)
    return structs.replace(result, hits=hits)


def _sort_briefing(result: Briefing) -> Any:
    lines = "\n".join(sorted(result.text.splitlines()))
    return structs.replace(result, facts=sorted(result.facts, key=lambda fact: fact.id), text=lines)
