"""Joining two projects loses nothing, and facts are found as if they had been stored in one."""

from pathlib import Path
from typing import Any

import pytest

from cortex.admin.database_file import Reindex
from cortex.admin.doctor import Diagnose
from cortex.errors import Conflict, TooLarge
from cortex.memory.changes import derived_data, merge_projects
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.graph import ListEntities
from cortex.memory.ops.facts.projects import ListProjects, RenameProject
from cortex.memory.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.write import NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.trust.ops.ledger.ledger import ExportLedger, VerifyLedger
from cortex.verify import verify_path
from embedders import MemoryFactory, contents, embed, search_semantic
from memory_harness import Memory

# Few rows are moved one by one, for many the text index is made anew.
WAYS = pytest.mark.parametrize("one_in", [0, 1_000], ids=["one by one", "anew"])


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with an embedder."""
    return memory_factory(embedder=WordEmbedder(64))


def join(memory: Memory, old: str = "old", new: str = "new") -> int:
    return memory.call(RenameProject(old=old, new=new, join=True)).facts


def is_whole(memory: Memory) -> bool:
    return memory.call(VerifyLedger()).ok and memory.call(Diagnose()).ok


def search_contents(memory: Memory, query: str, **request: Any) -> list[str]:
    return sorted(contents(memory.call(SearchFacts(query=query, mode="text", **request))))


@WAYS
@pytest.mark.parametrize("larger", ["old", "new"])
def test_joined_projects_are_one_with_all_their_facts(
    memory: Memory, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, larger: str, one_in: int
) -> None:
    monkeypatch.setattr(derived_data, "JOINED_ONE_IN", one_in)
    memory.store("a harbour", project=larger)
    ids = {project: memory.store(f"the red boat of {project}", project=project).id for project in ("old", "new")}
    memory.call(ReviseFact(id=ids["old"], content="the green boat of old"))
    gone = memory.store("a boat that was none", project="old")
    memory.call(RetractFact(id=gone.id))
    embed(memory)

    assert join(memory) == 4

    boats = ["the green boat of old", "the red boat of new"]
    assert (
        boats
        == search_contents(memory, "boat", project="new")
        == sorted(contents(search_semantic(memory, "boat", project="new")))[1:]
    )
    assert search_contents(memory, "boat", project="old") == []
    assert [(project.name, project.facts) for project in memory.call(ListProjects()).projects] == [("new", 3)]
    assert len(memory.call(ReadHistory(id=ids["old"])).revisions) == 2
    assert memory.call(ShowFact(id=gone.id)).project == "new"
    assert is_whole(memory)
    exported = memory.call(ExportLedger(path=str(tmp_path / "bundle")))
    (tmp_path / "trust").write_text(f"{exported.trust}\n")
    assert verify_path(tmp_path / "bundle", tmp_path / "trust").exit_code == 0


def test_projects_are_joined_only_on_request(memory: Memory) -> None:
    for project in ("old", "new"):
        memory.store("one", project=project)

    with pytest.raises(Conflict) as refused:
        memory.call(RenameProject(old="old", new="new"))
    with pytest.raises(Conflict, match="already named 'old'"):
        join(memory, "old", "old")

    assert "--join" in refused.value.hint
    assert len(memory.call(ListProjects()).projects) == 2
    assert join(memory, "old", "free") == 1


def test_later_value_wins_for_a_key_in_both_projects(memory: Memory) -> None:
    memory.store("port 80", project="old", key="port")
    memory.clock.advance(days=1)
    later = memory.store("port 443", project="new", key="port")
    before = memory.clock.at
    memory.clock.advance(days=1)

    join(memory)

    assert search_contents(memory, "port", project="new") == ["port 443"]
    assert search_contents(memory, "port", project="new", as_of="2026-03-02T12:00:00Z") == ["port 80"]
    assert memory.call(ShowFact(id=later.id)).valid_from == before
    assert memory.store("port 443", project="new", key="port").duplicate


@WAYS
def test_turns_of_a_shared_thread_become_neighbours(
    memory: Memory, monkeypatch: pytest.MonkeyPatch, one_in: int
) -> None:
    monkeypatch.setattr(derived_data, "JOINED_ONE_IN", one_in)
    for seq in range(6):
        memory.store(f"turn {seq}", project=("old", "new")[seq % 2], thread="talk", seq=seq)
    embed(memory)

    join(memory)

    (hit, *_) = memory.call(SearchFacts(query="3", project="new", context=1)).hits
    assert [turn.content for turn in hit.context] == ["turn 2", "turn 4"]
    assert embed(memory).pending == 0
    assert is_whole(memory)


def test_entities_and_near_duplicates_span_both_projects(memory: Memory) -> None:
    memory.store("then Redis came to the old harbour at night", project="old")
    memory.store("then Redis came", project="new")
    memory.call(ListEntities(project="old"))

    join(memory)

    assert [(one.name, one.facts) for one in memory.call(ListEntities(project="new")).entities] == [("Redis", 2)]
    assert len(memory.store("then Redis came to the old harbour by night", project="new").similar_to) == 1


def test_other_connections_see_the_join_without_stale_results(memory: Memory) -> None:
    for project in ("old", "new"):
        memory.call(StoreFacts(facts=[NewFact(content=f"boat {n} of {project}", project=project) for n in range(3)]))
    embed(memory)
    questions = [SearchFacts(query="boat", mode=mode, project=project)
                 for mode in ("text", "semantic") for project in ("old", "new")]  # fmt: skip
    with memory.reopen() as other:
        assert [len(other.call(question).hits) for question in questions] == [3, 3, 3, 3]

        join(memory)

        assert [len(other.call(question).hits) for question in questions] == [0, 6, 0, 6]
        # The number of the project that is gone is given again.
        memory.store("another boat", project="old")
        embed(memory)
        assert [len(other.call(question).hits) for question in questions] == [1, 6, 1, 6]


def test_cached_result_is_not_reused_for_a_new_project_of_that_name(memory: Memory) -> None:
    memory.store("a harbour", project="new")
    memory.store("a pier", project="new")
    memory.store("a boat", project="old")
    assert search_contents(memory, "boat", project="old") == ["a boat"]

    join(memory)
    memory.store("a car", project="old")

    assert search_contents(memory, "boat", project="old") == []


def test_joined_indexes_equal_a_rebuild(memory: Memory) -> None:
    for number in range(8):
        memory.store(f"Ann saw boat {number}", project=("old", "new")[number % 2], thread="talk", seq=number)
    join(memory)
    embed(memory)
    questions = [SearchFacts(query="boat 3", project="new", explain=True), ListEntities(project="new")]
    answers = [memory.call(question) for question in questions]

    memory.call(Reindex())

    assert answers == [memory.call(question) for question in questions]


def test_two_large_projects_are_not_joined(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merge_projects, "JOINED_REVISIONS_MAX", 2)
    for project in ("old", "new"):
        memory.call(StoreFacts(facts=[NewFact(content=f"fact {n}", project=project) for n in range(3)]))

    with pytest.raises(TooLarge, match="each has more than 2 revisions"):
        join(memory)

    assert len(memory.call(ListFacts(project="old")).facts) == 3
