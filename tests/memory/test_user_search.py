"""The cost and the results of one user's search do not depend on the other users."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.base.user_projects import make_user_project
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.facts.application_data import ITEM_TYPE
from cortex.memory.index import small_projects, special_letters
from cortex.memory.index.vector_index import VectorIndex
from cortex.memory.ops.search import search_plan
from cortex.requests import ForgetFact, NewFact, Recall, RetractFact, SearchFacts, StoreFacts
from memory_harness import Clock, Memory

ANA = make_user_project("0")
TEXTS = ("green tea at noon", "a long walk home", "black tea with oat milk", "the dog sleeps", "a train to Oslo")
# Each request with the caller's default project.
REQUESTS = {
    "view": (SearchFacts(query="oat tea", explain=True), ANA),
    "view of all projects": (SearchFacts(query="oat tea", all_projects=True, explain=True), ANA),
    "named user": (SearchFacts(query="oat tea", project=ANA, explain=True), "work"),
    "recall": (Recall(query="oat tea"), ANA),
    "items": (SearchFacts(query="oat tea", project="app/0/notes", types=[ITEM_TYPE], explain=True), "work"),
    "prefix": (SearchFacts(query="oat tea", project_prefix="app/0/", types=[ITEM_TYPE], explain=True), "work"),
}


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """A 1 for each step on new connections. FTS5's own statements never reset their counters, so those are no use."""
    counted: list[int] = []

    def count() -> bool:
        counted.append(1)
        return False

    monkeypatch.setattr(apsw, "connection_hooks", [lambda tx: tx.set_progress_handler(count, 1, id="steps")])
    return counted


@pytest.fixture
def memory(tmp_path: Path, steps: list[int], monkeypatch: pytest.MonkeyPatch) -> Iterator[Memory]:
    """A memory with one user. Its background threads never start, so only searches embed facts."""
    monkeypatch.setattr("cortex.memory.background.worker.Worker.wake", lambda _: None)
    with Memory(tmp_path / "memory.db", tmp_path, Clock(), embedder=WordEmbedder()) as opened:
        opened.app.context.semantic_index.links_before_reads = False
        add_users(opened, range(1), TEXTS)
        yield opened


def add_users(memory: Memory, users: range, texts: tuple[str, ...]) -> None:
    facts = []
    for user in users:
        for text in texts:
            facts.append(NewFact(content=f"user: {text}", project=make_user_project(str(user)), thread="chat"))
            facts.append(NewFact(content=text, project=f"app/{user}/notes", type=ITEM_TYPE))
    memory.call(StoreFacts(facts=facts))


def ask(memory: Memory, request: Any, project: str = ANA) -> Any:
    memory.app.context.answers.clear()
    return memory.call(request, project=project, alone=False)


def measure_requests(memory: Memory, steps: list[int]) -> dict[str, tuple[Any, int]]:
    measured = {}
    for name, (request, project) in REQUESTS.items():
        costs = []
        for _ in range(3):  # Some runs also embed the facts or open a connection.
            steps.clear()
            result = ask(memory, request, project)
            costs.append(sum(steps))
        measured[name] = result, min(costs)
    return measured


def test_other_users_change_no_result_and_add_no_steps(
    memory: Memory, steps: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(VectorIndex, "catch_up", None)  # It would load the vectors of all users.
    add_users(memory, range(1, 2), ("tea", "more tea"))
    before = measure_requests(memory, steps)

    add_users(memory, range(2, 250), ("tea", "more tea"))
    after = measure_requests(memory, steps)

    for name, (result, cost) in before.items():
        assert result == after[name][0], name
        # The other users add about 190 steps, however many they are. That is a tenth of the cheapest request.
        assert 0 < after[name][1] < 1.15 * cost, name


def test_direct_reads_agree_with_the_indexes(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    add_users(memory, range(1, 20), TEXTS)
    direct = [ask(memory, *each) for each in REQUESTS.values()]

    monkeypatch.setattr(small_projects, "ROWS_MAX", 0)
    monkeypatch.setattr(special_letters, "SCANNED_ROWS_MAX", 0)

    assert direct == [ask(memory, *each) for each in REQUESTS.values()]


def test_a_search_embeds_only_its_users_new_facts(memory: Memory) -> None:
    add_users(memory, range(1, 3), TEXTS)

    result = ask(memory, SearchFacts(query="the dog sleeps", mode="semantic"))

    assert result.hits[0].fact.content == "user: the dog sleeps"
    assert result.pending == 0
    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT name FROM project WHERE id IN (SELECT project_id FROM vector)").get == ANA


def test_a_large_backlog_is_reported_as_pending(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search_plan, "EMBED_BEFORE_SEARCH_TASKS", 3)

    result = ask(memory, SearchFacts(query="dog"))

    assert result.hits[0].fact.content == "user: the dog sleeps"
    assert len(TEXTS) == result.pending


@pytest.mark.parametrize("remove", [RetractFact, ForgetFact])
def test_a_removed_item_is_not_found(memory: Memory, remove: Any) -> None:
    best, *others = (hit.fact.id for hit in ask(memory, *REQUESTS["items"]).hits)

    memory.call(remove(id=best))

    assert set(others) == {hit.fact.id for hit in ask(memory, *REQUESTS["items"]).hits}


@pytest.mark.parametrize(
    ("fields", "query"),
    [
        ({"content": "A trip to ŁÓDŹ"}, "lodz"),
        ({"content": "A trip", "tags": ["straße"]}, "strasse"),
        ({"content": "A trip", "key": "tromsø"}, "tromso"),
        ({"content": "word " * 30_000 + "Straße"}, "strasse"),
    ],
)
def test_special_letters_are_found_in_a_small_project(memory: Memory, fields: dict[str, Any], query: str) -> None:
    fact = memory.store(project=ANA, **fields)

    assert [hit.fact.id for hit in ask(memory, SearchFacts(query=query, mode="text")).hits] == [fact.id]


def test_a_project_with_most_facts_finds_only_its_own(memory: Memory) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=f"Box {number}") for number in range(200)]))
    own = memory.store("A rather long remark that mentions tea only once")

    assert [hit.fact.id for hit in memory.call(SearchFacts(query="tea", mode="text", top_k=1)).hits] == [own.id]
    assert memory.call(SearchFacts(query="p1 p2 p3 p4", mode="text")).hits == []


def test_a_long_dialogue_is_searched_by_name_and_subject(memory: Memory) -> None:
    turns = [f"{name}: remark number {number}" for number in range(130) for name in ("Ana", "Ana", "Ben")]
    turns[40] = "Ana: I play the cello"
    turns[302] = "Ben: I play the cello"
    memory.call(StoreFacts(facts=[NewFact(content=turn, project=ANA, thread="long") for turn in turns]))
    memory.run(memory.app.context.semantic_index.embed_pending())  # a search embeds only for a short time

    assert turns[40] == ask(memory, SearchFacts(query="Does Ana play the cello?")).hits[0].fact.content
    assert turns[302] == ask(memory, SearchFacts(query="Does Ben play the cello?")).hits[0].fact.content
    assert len(ask(memory, SearchFacts(query="Ana", top_k=150)).hits) == 150


def test_a_prefix_of_many_projects_still_filters(memory: Memory) -> None:
    add_users(memory, range(1, 220), ("coffee",))
    memory.store("oat tea", project="apple", type=ITEM_TYPE)
    memory.run(memory.app.context.semantic_index.embed_pending())

    hits = ask(memory, SearchFacts(query="oat tea", project_prefix="app/"), "work").hits

    assert hits[0].fact.content == "black tea with oat milk"
    assert all(hit.fact.project.startswith("app/") for hit in hits)
