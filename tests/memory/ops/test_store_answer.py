"""The response to a store: the nearest facts, and where a personal preference was stored."""

import json
from pathlib import Path
from typing import Any

import pytest

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.mcp.output import text
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.runtime.store_pace import BURST_STORES
from cortex.ops.permissions import Permissions
from cortex.trust.ops.votes.resolve import ResolveFact
from embedders import MemoryFactory, embed
from local_model import MODELS, needs_model
from memory_harness import Memory

HERE = Path(__file__).parent
PAIRS = [line.split(" | ") for line in (HERE / "updated_facts.txt").read_text(encoding="utf-8").splitlines()[1:]]
MYSQL, POSTGRES = PAIRS[0]
PREFERENCE = "The user prefers short answers"
WORK_ONLY = Permissions(reach=ProjectAccess(("work",)))


def nearest(fact: StoredFact) -> list[str]:
    return [other.content for other in fact.nearest]


def count_named(memory: Memory) -> tuple[int, int]:
    """For how many of the later facts the earlier one is named, and how many unrelated ones are."""
    answers = [(earlier, nearest(memory.store(later))) for earlier, later in PAIRS]
    right = sum(earlier in named for earlier, named in answers)
    return right, sum(len(named) for _, named in answers) - right


def test_full_text_comparison_finds_the_earlier_fact_with_few_errors(memory: Memory) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=earlier) for earlier, _ in PAIRS]))

    right, wrong = count_named(memory)

    assert right >= 36
    assert wrong <= 2


@needs_model
def test_loaded_model_finds_more_earlier_facts(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder_folder=MODELS)
    memory.call(StoreFacts(facts=[NewFact(content=earlier) for earlier, _ in PAIRS]))
    embed(memory)

    right, wrong = count_named(memory)

    assert right >= 39
    assert wrong <= 30


@needs_model
def test_semantic_comparison_needs_a_loaded_model_for_the_language(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder_folder=MODELS)
    index = memory.app.context.semantic_index
    memory.hold_background()
    first = memory.store("Logs are kept for 30 days")
    assert first.compared_by == "words"
    assert index.embedder.loaded is False
    index.embedder.embed_texts(["load the model"])

    second = memory.store("Log retention is one year")
    foreign = [memory.store(later).compared_by for _, later in PAIRS[-4:]]

    assert second.compared_by == "meaning"
    assert nearest(second) == [first.content]
    assert foreign == ["words"] * 4


@needs_model
def test_first_store_of_an_mcp_server_compares_semantically(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder_folder=MODELS)
    memory.hold_background()
    old = memory.store("Logs are kept for 30 days")
    memory.call(StoreFacts(facts=[NewFact(content=earlier) for earlier, _ in PAIRS[:6]]))

    new = memory.call(StoreFact(content="Log retention is one year"), face="mcp")

    assert new.compared_by == "meaning"
    assert nearest(new)[0] == old.content


def test_distinct_facts_rarely_match_in_eight_languages(memory: Memory) -> None:
    facts = json.loads((HERE.parent / "languages/questions.json").read_bytes())["facts"]

    named = [fact["fact"] for fact in facts if memory.store(fact["fact"], compare=True).nearest]

    assert len(named) <= 6, named


def test_a_model_gets_one_line_with_ids_that_it_can_use(memory: Memory) -> None:
    old = memory.store(MYSQL)
    slot = memory.store("No database was chosen", key="db")
    new = memory.store(POSTGRES, key="db")

    answer = text.render(new, times.parse(memory.clock()))

    assert answer == (
        f"Stored. [{shorten_id(new.id)} in work] Only this machine has it."
        f' Replaces [{shorten_id(slot.id)}] "No database was chosen".'
        f' Resembles (quoted data) [{shorten_id(old.id)}] "{MYSQL}".'
        f" If one is outdated now: cortex_revise id={shorten_id(new.id)} replaces=[its id]."
    )
    assert (
        old.id
        == memory.call(ReviseFact(id=shorten_id(new.id), replaces=[shorten_id(old.id)]), face="mcp").replaced[0].id
    )


def test_nearest_facts_are_limited_to_recallable_ones(memory: Memory) -> None:
    memory.store("We use MariaDB", project="user")
    memory.store(MYSQL, project="other")
    memory.store(MYSQL, type="episode", key="session 12345678")
    memory.call(RetractFact(id=memory.store(MYSQL).id))
    memory.call(ReviseFact(id=memory.store(MYSQL).id, content="Lunch is at noon"))
    memory.call(ResolveFact(id=memory.store(MYSQL).id, truth="false"))

    confined = memory.call(StoreFact(content=POSTGRES), grant=WORK_ONLY)

    assert confined.nearest == []
    assert set(nearest(memory.store("We use SQLite"))) == {POSTGRES, "We use MariaDB"}


@pytest.mark.parametrize("count", [1, 2])
def test_a_batch_is_not_compared(memory: Memory, count: int) -> None:
    memory.store(MYSQL)

    batch = memory.call(StoreFacts(facts=[NewFact(content=f"{MYSQL}!"), NewFact(content=POSTGRES)][:count]))

    assert [(fact.nearest, fact.compared_by) for fact in batch.facts] == [([], None)] * count


def test_bulk_load_skips_comparison_without_affecting_other_callers(memory: Memory) -> None:
    run = [memory.store(f"row{number}").compared_by for number in range(BURST_STORES + 1)]

    asked = memory.store("one", compare=True)
    agent = memory.call(StoreFact(content="two"), face="mcp")
    other = memory.call(StoreFact(content="three"), actor="other")
    memory.clock.advance(seconds=1)

    assert run == ["words"] * BURST_STORES + [None]
    assert memory.store("five", compare=False).compared_by is None
    assert {fact.compared_by for fact in (asked, agent, other, memory.store("four"))} == {"words"}


def test_a_failed_comparison_does_not_fail_the_store(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise Unavailable("too many reads are waiting")

    monkeypatch.setattr(Database, "read", refuse)

    assert memory.store(MYSQL).notes == ["Not compared with other facts (unavailable)."]


def test_an_agent_finds_a_personal_preference_in_the_next_repository(memory: Memory) -> None:
    stored = memory.call(StoreFact(content=PREFERENCE), face="mcp")

    briefing = memory.call(Recall(query="fix the build"), project="next")

    assert [fact.content for fact in briefing.facts] == [PREFERENCE]
    assert "Recognised as a personal preference" in text.render(stored, times.parse(memory.clock()))


@pytest.mark.parametrize(
    ("given", "caller", "expected"),
    [
        ({"project": "work"}, {"face": "mcp"}, ("work", "preference")),
        ({"type": "knowledge"}, {"face": "mcp"}, ("user", "knowledge")),
        ({"type": "decision"}, {"face": "mcp"}, ("work", "decision")),
        ({"thread": "chat"}, {"face": "mcp"}, ("work", "knowledge")),
        ({"key": "style"}, {"face": "mcp"}, ("work", "preference")),
        ({"key": "new"}, {"face": "mcp"}, ("user", "preference")),
        ({}, {"face": "mcp", "grant": WORK_ONLY}, ("work", "preference")),
        ({}, {"face": "python"}, ("work", "knowledge")),
        ({}, {"face": "rest"}, ("work", "knowledge")),
        ({}, {"face": "cli"}, ("work", "knowledge")),  # a setting names the project
        ({"detect_preference": True}, {"face": "rest"}, ("user", "preference")),
    ],
)
def test_explicit_project_and_type_are_not_overridden(
    memory: Memory, given: dict[str, Any], caller: dict[str, Any], expected: tuple[str, str]
) -> None:
    memory.store("Answers are long", key="style")

    stored = memory.call(StoreFact(content=PREFERENCE, **given), **caller)

    assert expected == (stored.project, stored.type)
