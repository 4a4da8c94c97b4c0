"""Nearest-vector search returns up to the requested number of visible facts, ordered by cosine."""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, consumes, initialize, multiple, rule

from cortex.admin.database_file import Reindex
from cortex.base import limits
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index.vector_index import VectorIndex
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.model import Fact
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.requests import EnablePrivate
from embedders import MemoryFactory, contents, cosine, embed, forget, search_semantic
from memory_harness import Clock, Memory
from sampling import examples

WORDS = ("red", "green", "blue", "boat", "car", "river")
PROJECTS = ("work", "home", "user")
TYPES = ("knowledge", "decision")
TAGS = ("a", "b")

# Some texts come often, so that there are ties.
texts = st.lists(st.sampled_from(WORDS), min_size=1, max_size=3).map(" ".join)
some_tags = st.lists(st.sampled_from(TAGS), unique=True, max_size=2)
instants = st.one_of(st.none(), st.integers(0, 12).map(lambda hour: f"2026-03-02T{9 + hour:02}:30:00.000000Z"))


class SearchMachine(RuleBasedStateMachine):
    """Facts come, change and go in several projects; a search finds what a list with the same filters shows."""

    facts: Bundle[str] = Bundle("facts")
    bounds: dict[str, int] = {}

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        patch = self.stack.enter_context(pytest.MonkeyPatch.context())
        for name, bound in self.bounds.items():
            patch.setattr(f"cortex.{name}", bound)
        folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.embedder = WordEmbedder(64)
        self.clock = Clock()
        self.memory = Memory(folder / "memory.db", folder, self.clock, embedder=self.embedder)
        self.memory.call(EnablePrivate(share_user=True))
        self.rows: dict[tuple[str, int], int] = {}

    def teardown(self) -> None:
        self.memory.close()
        self.stack.close()

    @initialize(target=facts, given=st.lists(texts, min_size=3, max_size=12))
    def begin(self, given: list[str]) -> Any:
        stored = self.memory.call(StoreFacts(facts=[NewFact(content=text, tags=["a"]) for text in given]))
        return multiple(*dict.fromkeys(fact.id for fact in stored.facts))

    @rule(
        target=facts,
        content=texts,
        type=st.sampled_from(TYPES),
        tags=some_tags,
        project=st.sampled_from(PROJECTS),
        key=st.sampled_from([None, None, None, "slot"]),
        valid_from=instants,
        hours=st.one_of(st.none(), st.integers(1, 3)),
    )
    def store(self, valid_from: str | None, hours: int | None, **given: Any) -> Any:
        begins = Clock(valid_from or self.clock.at)
        until = None if hours is None else begins.advance(hours=hours)
        stored = self.memory.store(valid_from=valid_from, valid_until=until, **given)
        return multiple() if stored.duplicate else stored.id

    @rule(target=facts, fact_id=consumes(facts), content=texts, tags=some_tags, times=st.integers(1, 4))
    def revise(self, fact_id: str, content: str, tags: list[str], times: int) -> str:
        for number in range(times):
            self.memory.call(ReviseFact(id=fact_id, content=f"{content} {number}", tags=tags))
        return fact_id

    @rule(fact_id=consumes(facts))
    def retract(self, fact_id: str) -> None:
        self.memory.call(RetractFact(id=fact_id))

    @rule(fact_id=consumes(facts))
    def forget(self, fact_id: str) -> None:
        forget(self.memory, fact_id)

    @rule(hours=st.integers(1, 3))
    def go_on(self, hours: int) -> None:
        self.clock.advance(hours=hours)

    @rule()
    def begin_a_process(self) -> None:
        before = self.memory
        self.memory = self.memory.reopen()
        before.close()

    @rule()
    def reindex(self) -> None:
        self.memory.call(Reindex())

    @rule(query=texts, project=st.sampled_from(PROJECTS))
    def search_before_all_is_embedded(self, query: str, project: str) -> None:
        result = search_semantic(self.memory, query, project=project, top_k=100)

        found = [(hit.fact.id, hit.fact.revision) for hit in result.hits]
        shown = self.list_visible(lambda fact: fact.project in {project, "user"})
        assert len(found) == len(set(found))
        assert set(found) <= {(fact.id, fact.revision) for fact in shown}

    @rule(
        query=texts,
        project=st.sampled_from([None, *PROJECTS]),
        types=st.lists(st.sampled_from(TYPES), unique=True),
        tags=some_tags,
        as_of=instants,
        known_at=instants,
        top_k=st.sampled_from([1, 3, 100]),
    )
    def search(
        self, query: str, project: str | None, types: list[str], tags: list[str], top_k: int, **clocks: Any
    ) -> None:
        assert embed(self.memory).pending == 0
        where = {"all_projects": True} if project is None else {"project": project}

        result = search_semantic(self.memory, query, types=types, tags=tags, top_k=top_k, **where, **clocks)

        shown = self.list_visible(
            lambda fact: project is None or fact.project in {project, "user"}, types, tags, **clocks
        )
        ranked = sorted(shown, key=lambda fact: (-round(cosine(self.embedder, query, fact.content), 6), self.row(fact)))
        found = [(hit.fact.id, hit.fact.revision) for hit in result.hits]
        right = [(fact.id, fact.revision) for fact in ranked]
        assert len(right[:top_k]) == len(found)
        if self.bounds:
            assert set(found) <= set(right)
        else:
            assert right[:top_k] == found

    def list_visible(
        self, there: Any, types: list[str] | None = None, tags: list[str] | None = None, **clocks: Any
    ) -> list[Fact]:
        page = self.memory.call(
            ListFacts(all_projects=True, types=types or [], tags=tags or [], limit=limits.PAGE_MAX, **clocks)
        )
        return [fact for fact in page.facts if there(fact)]

    def row(self, fact: Fact) -> int:
        asked = (fact.id, fact.revision)
        if asked not in self.rows:
            connection = self.memory.sql()
            self.rows |= {
                (fact_id, number): row_id
                for fact_id, number, row_id in connection.execute("SELECT fact_id, number, id FROM revision")
            }
            connection.close()
        return self.rows[asked]


TestSearching = SearchMachine.TestCase
TestSearching.settings = settings(max_examples=examples(5, 20), stateful_step_count=25)


class SearchingByBits(SearchMachine):
    """The same with so few candidates that hardly any search is exact, and with segments of a few vectors."""

    bounds = {
        "base.limits.LIST_DEPTH": 2,
        "memory.index.vector_index.CANDIDATES_MIN": 3,
        "memory.index.vector_index.EXACT_MAX": 2,
        "memory.index.vector_store.SEGMENT_VECTORS": 4,
    }


TestSearchingByBits = SearchingByBits.TestCase
TestSearchingByBits.settings = settings(max_examples=examples(5, 20), stateful_step_count=25)


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with an embedder."""
    return memory_factory(embedder=WordEmbedder(64))


def fill(memory: Memory, given: list[str], **fields: Any) -> list[str]:
    stored = memory.call(StoreFacts(facts=[NewFact(content=content, **fields) for content in given]))
    return [fact.id for fact in stored.facts]


def test_the_score_that_is_explained_is_the_cosine(memory: Memory) -> None:
    fill(memory, ["the red boat", "a blue car"])
    embed(memory)

    result = search_semantic(memory, "red boat", explain=True)

    (one,) = result.hits[0].explain
    assert one.list == "vector"
    assert one.rank == 1
    assert pytest.approx(cosine(WordEmbedder(64), "red boat", "the red boat"), abs=1e-5) == one.score


def test_equal_texts_are_returned_in_insertion_order(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(384))
    ids = [memory.store("the boat lies in the harbour", key=f"slot {n}", project=f"p{n % 3}").id for n in range(40)]
    embed(memory)

    found = [
        [hit.fact.id for hit in search_semantic(memory, f"boat {n}", all_projects=True, top_k=40).hits]
        for n in range(60)
    ]

    assert [ids] * 60 == found


def test_filter_finds_a_match_behind_thousands_of_nearer_facts(memory: Memory) -> None:
    fill(memory, [f"the red boat {n}" for n in range(1_000)])
    fill(memory, [f"the red boat {n}" for n in range(1_000, 1_500)], project="home")
    fill(memory, ["a blue car"], tags=["rare"])
    fill(memory, ["a green river"], type="decision", project="home")
    embed(memory)

    rare = search_semantic(memory, "the red boat", tags=["rare"])
    decided = search_semantic(memory, "the red boat", project="home", types=["decision"])
    both = search_semantic(memory, "the red boat", all_projects=True, types=["decision"], tags=["rare"])
    at_home = search_semantic(memory, "the red boat", project="home", top_k=200)

    assert contents(rare) == ["a blue car"]
    assert contents(decided) == ["a green river"]
    assert contents(both) == []
    assert len(at_home.hits) == 200
    assert {hit.fact.project for hit in at_home.hits} == {"home"}


def test_a_fact_that_was_revised_hundreds_of_times_hides_no_other(memory: Memory) -> None:
    (often, *_) = fill(memory, ["the red boat number 0", "a blue car", "a green river"])
    for number in range(1, 601):
        memory.clock.advance(seconds=1)
        memory.call(ReviseFact(id=often, content=f"the red boat number {number}"))
    assert embed(memory).pending == 0

    now = search_semantic(memory, "the red boat number 3")
    then = search_semantic(memory, "the red boat number 3", known_at="2026-03-02T09:05:00Z")

    others = {"a blue car", "a green river"}
    assert contents(now)[0] == "the red boat number 600"
    assert set(contents(now)[1:]) == others
    assert len(now.hits) == 3
    assert contents(then)[0] == "the red boat number 300"
    assert set(contents(then)[1:]) == others
    assert len(then.hits) == 3


def test_key_with_hundreds_of_values_hides_no_other_fact(memory: Memory) -> None:
    fill(memory, ["a blue car", "a green river"])
    for start in range(0, 600, 200):
        memory.clock.advance(seconds=1)
        fill(memory, [f"the red boat number {start + n}" for n in range(200)], key="boat")
    embed(memory)

    result = search_semantic(memory, "the red boat number 3")

    assert len(result.hits) == 3
    assert sum("boat" in content for content in contents(result)) == 1


def book(pages: int, about: str = "chapter") -> str:
    """A text that is parted into a passage for each page."""
    return "\n\n".join(f"{about} {n}. " + f"page{n} " * 100 for n in range(pages))


def test_long_text_is_returned_once_with_its_nearest_passage(memory: Memory) -> None:
    fill(memory, [book(60), "page41 of another text", "a blue car"])
    embed(memory)

    result = search_semantic(memory, "page41")

    assert len(result.hits) == 3
    assert contents(result)[2] == "a blue car"
    (hit,) = [hit for hit in result.hits if hit.fact.content == book(60)]
    assert hit.snippet.startswith("…\nchapter 41. page41 page41")
    assert hit.snippet.endswith("…")
    assert len(hit.snippet) <= limits.SNIPPET_CHARS_MAX
    assert hit.highlights == []


def test_a_text_of_a_thousand_passages_hides_no_other_text(memory: Memory) -> None:
    content = "\n\n".join(f"the red boat number {n}. " + "the red boat " * 66 for n in range(1_100))
    fill(memory, [content[: limits.CONTENT_BYTES_MAX], "a blue car", "a green river", "a red car"])
    embed(memory)

    result = search_semantic(memory, "the red boat")

    assert [content[:12] for content in contents(result)[:2]] == ["the red boat", "a red car"]
    assert len(result.hits) == 4


def test_many_texts_of_many_passages_are_all_found(memory: Memory) -> None:
    given = [book(12, f"boat {n}") for n in range(100)]
    fill(memory, given)
    embed(memory)

    assert set(given) == set(contents(search_semantic(memory, "boat chapter page3", top_k=100)))


def test_top_ten_recall_is_high_on_clustered_vectors(memory_factory: MemoryFactory) -> None:
    embedder = WordEmbedder(384)
    memory = memory_factory(embedder=embedder)
    count = examples(1_500, 3_000)
    given = [f"{WORDS[n % 6]} {WORDS[n % 5]} theme{n % 50} word{n} and{n % 700}" for n in range(count)]
    for start in range(0, count, 500):
        fill(memory, given[start : start + 500])
    embed(memory)
    vectors = embedder.embed(given)
    vectors /= (vectors**2).sum(axis=1, keepdims=True) ** 0.5
    queries = [f"theme{n} word{n * 7} {WORDS[n % 6]}" for n in range(0, 50, 2)]

    found = [set(contents(search_semantic(memory, query))) for query in queries]

    right = 0
    for query, hits in zip(queries, found, strict=True):
        cosines = vectors @ embedder.embed([query])[0]
        right += len(hits & {given[place] for place in (-cosines).argsort()[:10]})
    assert right >= 0.97 * 10 * len(queries)


def test_facts_outside_the_time_view_are_never_returned(memory: Memory) -> None:
    fill(memory, ["the red boat of the past"], valid_until="2026-03-02T10:00:00Z")
    fill(memory, ["the red boat of the future"], valid_from="2026-03-02T12:00:00Z")
    memory.clock.advance(hours=2)
    fill(memory, ["a blue car"])
    embed(memory)

    assert contents(search_semantic(memory, "the red boat")) == ["a blue car"]
    assert contents(search_semantic(memory, "the red boat", as_of="2026-03-02T09:30:00Z")) == [
        "the red boat of the past"
    ]
    assert contents(
        search_semantic(memory, "the red boat", as_of="2026-03-02T09:30:00Z", known_at="2026-03-02T09:30:00Z")
    ) == ["the red boat of the past"]
    assert contents(search_semantic(memory, "the red boat", known_at="2026-03-02T08:00:00Z")) == []
    memory.clock.set("2026-03-02T12:00:00Z")
    assert contents(search_semantic(memory, "the red boat")) == ["the red boat of the future", "a blue car"]


def test_a_project_that_is_renamed_keeps_its_vectors(memory: Memory) -> None:
    fill(memory, ["the red boat"], project="home")
    embed(memory)
    memory.call(RenameProject(old="home", new="house"))

    assert contents(search_semantic(memory, "boat", project="house")) == ["the red boat"]
    assert contents(search_semantic(memory, "boat", project="home")) == []


def test_a_minimum_score_leaves_the_others_out(memory: Memory) -> None:
    fill(memory, ["the red boat", "a blue car"])
    embed(memory)

    result = memory.call(SearchFacts(query="red boat", mode="semantic", min_score=0.5))

    assert contents(result) == ["the red boat"]


def test_older_snapshot_sees_only_its_own_vectors(memory: Memory) -> None:
    index = VectorIndex("words-1/64")
    narrow = VectorFilter("1", {}, None, believed=True)
    query = WordEmbedder(64).embed(["red boat"])[0]
    fill(memory, ["the red boat"])
    embed(memory)
    old = memory.sql()
    old.execute("BEGIN")
    (first,) = index.find_nearest(old, query, PASSAGE, 10, narrow)
    fill(memory, ["a red boat"])
    embed(memory)
    new = memory.sql()

    assert len(index.find_nearest(new, query, PASSAGE, 10, narrow)) == 2
    assert index.find_nearest(old, query, PASSAGE, 10, narrow) == [first]

    old.close()
    new.close()
