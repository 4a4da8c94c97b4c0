"""An agent that stores a known fact without having seen it votes for it, and so does the fact's author."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cortex.base import times
from cortex.documents.imports.import_request import ImportFiles
from cortex.integrations.clients import get_agent_name
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.search.recall import Recall
from cortex.ops.permissions import Permissions
from cortex.sessions.activity import keeping
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from cortex.trust.admission.policy import AdmissionRule, save_rule
from cortex.trust.ops.agents.agents import AddAgent, ListAgents
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.people.api_keys import CreateKey
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.log import VerifyVotes
from cortex.trust.ops.votes.person import cast_person_votes
from cortex.trust.ops.votes.resolve import ResolveFact
from local_model import MODELS, needs_model
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]

CLAUDE, CODEX, GEMINI = map(get_agent_name, ("claude-code", "codex", "gemini"))
FACT = "Invoices are sent on the 3rd of each month"
REWORDED = "Note: invoices are sent on the 3rd of each month."


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    memory = memory_factory(embedder_kind="none")
    for name in (CLAUDE, CODEX, GEMINI):
        memory.call(AddAgent(name=name))
    return memory


def store(memory: Memory, agent: str, content: str = FACT, **fields: Any) -> StoredFact:
    return memory.call(StoreFact(content=content, **fields), face="mcp", actor=agent)


def show(memory: Memory, agent: str, fact_id: str) -> None:
    """Record what a briefing would."""
    event = RecordedEvent(
        at=times.now(),
        kind="briefing",
        client=identify_client(agent),
        agent=agent,
        project="work",
        shown=(FactRef(fact_id),),
    )
    ActivityRecord.locate(memory.app.context.settings).append(event)


def votes(memory: Memory, fact_id: str) -> dict[str, int]:
    return {vote.agent: vote.vote for vote in memory.call(ReadVotes(id=fact_id)).votes}


def keep(memory: Memory, fact_id: str) -> list[str]:
    notes: list[str] = []
    asyncio.run(cast_person_votes(memory.app.context, {fact_id: 1}, notes=notes))
    return notes


def test_store_in_a_reviewed_project_casts_no_vote_of_the_author(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    rule = AdmissionRule(pattern="work", admit="reviewed", set_at=times.now(), set_by="lead")
    asyncio.run(memory.app.context.database.write(lambda tx: save_rule(tx, rule)))

    store(memory, CODEX)

    assert votes(memory, first.id) == {CODEX: 1}


def test_duplicate_is_a_vote_of_both_agents(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    again = store(memory, CODEX)
    assert first.notes == []
    assert again.notes == ["Your store confirms it independently: +1."]
    assert again.consensus_score > 1.5
    assert {vote.agent: vote.reason for vote in memory.call(ReadVotes(id=first.id)).votes} == {
        CODEX: "automatic: stored the same fact without having been shown it",
        CLAUDE: f"automatic: wrote this fact, and {CODEX} stored the same independently",
    }
    assert store(memory, CODEX).notes == []
    keep(memory, first.id)
    assert memory.call(ReadVotes(id=first.id)).verdict == "verified"
    assert memory.call(VerifyVotes()).ok


def test_votes_for_all_wordings_go_to_the_first(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    second = store(memory, CODEX, REWORDED, type="decision")
    assert second.notes == [f"Your store confirms [{first.id[-8:]}] independently: +1."]
    assert store(memory, GEMINI, REWORDED, type="decision").duplicate
    assert votes(memory, first.id) == {CLAUDE: 1, CODEX: 1, GEMINI: 1}
    assert votes(memory, second.id) == {}


@needs_model
def test_only_an_identical_statement_votes(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder_folder=MODELS)
    pairs = {
        "The API rate limit is 100 requests per minute": "The API is rate limited to 100 requests per minute",
        "Deploys need approval": "Deploys to production need approval",
        "Copy the data from staging to production": "Copy the data to staging from production",
        "Clean up with git branch -d": "Clean up with git branch -D",
        "The offset is +2 hours": "The offset is -2 hours",
    }
    for text, other in pairs.items():
        first = store(memory, CLAUDE, text)
        store(memory, GEMINI, other)
        store(memory, CODEX, f"{text}.")
        assert votes(memory, first.id) == {CLAUDE: 1, CODEX: 1}


def test_echo_of_a_paraphrase_is_no_vote(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    show(memory, CODEX, store(memory, CLAUDE, "Invoices get sent on the third of each month").id)
    store(memory, CODEX)
    assert votes(memory, first.id) == {}


@pytest.mark.parametrize(
    "fields",
    [
        {"content": "Invoices are sent on the 5th of each month"},
        {"content": "Invoices are not sent on the 3rd of each month"},
        {"content": FACT, "project": "other"},
        {"content": FACT, "valid_until": "2026-04-01"},
        {"content": FACT, "valid_from": "2026-04-01"},
        {"content": FACT, "type": "episode"},
        {"content": FACT, "private": True},
    ],
)
def test_another_statement_is_no_vote(memory: Memory, fields: dict[str, Any]) -> None:
    first = store(memory, CLAUDE)
    store(memory, CODEX, **fields)
    assert votes(memory, first.id) == {}


@pytest.mark.parametrize("content", [FACT, REWORDED])
def test_echo_is_no_vote(memory: Memory, content: str) -> None:
    first = store(memory, CLAUDE)
    show(memory, CODEX, first.id)
    assert store(memory, CODEX, content).notes == []
    assert votes(memory, first.id) == {}


@pytest.mark.parametrize("private", [False, True])
def test_echo_of_another_wording_is_no_vote(memory: Memory, private: bool) -> None:
    first = store(memory, CLAUDE)
    second = store(memory, CLAUDE, REWORDED, private=private)
    memory.call(Recall())  # links the two
    show(memory, CODEX, second.id)
    memory.call(RetractFact(id=second.id))
    store(memory, CODEX)
    assert votes(memory, first.id) == {}
    store(memory, GEMINI)
    assert votes(memory, first.id) == {CLAUDE: 1, GEMINI: 1}


def test_no_vote_unless_reads_are_on_record(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    for face in ("cli", "python", "rest"):
        memory.call(StoreFact(content=FACT), face=face, actor=CODEX)
    keeping.stop_recording(ActivityRecord.locate(memory.app.context.settings), ["codex"], None)
    store(memory, CODEX)
    assert votes(memory, first.id) == {}


def test_one_client_votes_once_on_all_its_machines(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    for name in (CLAUDE, "claude-code@elsewhere", "claude-code"):
        store(memory, name)
    assert votes(memory, first.id) == {}
    store(memory, CODEX)
    store(memory, "codex@elsewhere")
    assert votes(memory, first.id) == {CLAUDE: 1, CODEX: 1}


@pytest.mark.parametrize("vote", [-1, 0])
def test_explicit_votes_are_not_overridden(memory: Memory, vote: Any) -> None:
    first = store(memory, CLAUDE)
    for name in (CLAUDE, CODEX):
        memory.call(CastVote(id=first.id, vote=vote, agent=name))
    store(memory, CODEX)
    store(memory, GEMINI)
    assert votes(memory, first.id) == {CLAUDE: vote, CODEX: vote, GEMINI: 1}


def test_no_automatic_vote_for_a_person_or_with_an_agents_own_key(memory: Memory) -> None:
    memory.call(AddAgent(name="auditor"))
    by_person = memory.store(FACT)
    by_auditor = store(memory, "auditor", "Backups run at night")
    show(memory, "auditor", by_auditor.id)
    for fact in (by_person, by_auditor):
        store(memory, CODEX, fact.content)
        assert votes(memory, fact.id) == {CODEX: 1}

    keep(memory, by_person.id)
    other = store(memory, CLAUDE, "The office is closed on Fridays")
    store(memory, "tester", other.content)
    assert votes(memory, other.id) == {}


def test_retagging_does_not_change_the_author(memory: Memory) -> None:
    first = memory.store(FACT)
    memory.call(ReviseFact(id=first.id, tags=["billing"]), face="mcp", actor=CLAUDE)
    store(memory, CODEX)
    assert votes(memory, first.id) == {CODEX: 1}


def test_name_borrowed_with_an_api_key_does_not_use_the_clients_key(memory: Memory) -> None:
    key = memory.call(CreateKey(name="ci", scopes=["write"]))
    grant = Permissions(scope="write", key=key.id)
    first = memory.call(StoreFact(content=FACT), face="rest", actor=CLAUDE, claimed=True, grant=grant)
    store(memory, CODEX)
    assert votes(memory, first.id) == {CODEX: 1}


def test_imported_and_false_facts_get_no_vote(memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("Backups run at night\n")
    memory.call(ImportFiles(paths=[str(tmp_path / "notes.txt")]))
    imported = store(memory, CODEX, "Backups run at night")
    false = store(memory, CLAUDE)
    memory.call(ResolveFact(id=false.id, truth="false"))
    store(memory, CODEX)
    assert imported.duplicate
    assert votes(memory, imported.id) == {}
    assert votes(memory, false.id) == {}


@pytest.mark.parametrize(("size", "expected"), [(2, {CLAUDE: 1, CODEX: 1}), (21, {})])
def test_small_batch_votes_and_bulk_load_does_not(memory: Memory, size: int, expected: dict[str, int]) -> None:
    first = store(memory, CLAUDE)
    facts = [NewFact(content=FACT), *(NewFact(content=f"Room {number} is free") for number in range(size - 1))]
    memory.call(StoreFacts(facts=facts), face="mcp", actor=CODEX)
    assert votes(memory, first.id) == expected


def test_failed_vote_does_not_fail_the_store(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    memory.call(RevokeAgent(name=CODEX))
    second = store(memory, CODEX, REWORDED)
    assert second.notes == ["It repeats a known fact, but the confirming vote failed (key_not_valid)."]
    assert second.duplicate is False
    assert votes(memory, first.id) == {}


def test_review_vouches_for_clients_and_repeats_their_votes(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder_kind="none")
    for name in (CLAUDE, CODEX, "codex@elsewhere"):
        memory.call(AddAgent(name=name, trust="untrusted"))  # as an install with a locked admin key does
    memory.call(AddAgent(name=GEMINI))
    memory.call(TrustAgent(name=GEMINI, level="untrusted"))
    first = store(memory, CLAUDE)
    store(memory, CODEX)
    memory.call(CastVote(id=first.id, vote=1), face="mcp", actor=get_agent_name("cursor"), claimed=True)
    assert memory.call(ReadVotes(id=first.id)).sigma == 0

    assert f"{CODEX}, which you installed, now votes as a standard agent" in keep(memory, first.id)
    assert {agent.name for agent in memory.call(ListAgents()).agents if agent.level == "standard"} == {CLAUDE, CODEX}
    assert memory.call(ReadVotes(id=first.id)).verdict == "verified"
    assert memory.call(VerifyVotes()).ok


def test_verified_fact_leads_its_type_however_old(memory: Memory) -> None:
    first = store(memory, CLAUDE)
    store(memory, CODEX)
    memory.clock.advance(days=1)
    memory.call(StoreFacts(facts=[NewFact(content=f"Service{n} is owned by Team{n * 7}") for n in range(300)]))
    assert first.id not in [fact.id for fact in memory.call(Recall(max_tokens=500)).facts]
    keep(memory, first.id)
    memory.clock.advance(days=1)
    echo = memory.store(REWORDED)
    shown = [fact.id for fact in memory.call(Recall(max_tokens=500)).facts]
    assert shown[0] == first.id
    assert echo.id not in shown
    assert first.id not in [fact.id for fact in memory.call(Recall(project="other")).facts]
    memory.call(ReviseFact(id=first.id, content="Invoices are sent weekly"))
    memory.clock.advance(days=1)
    newest = memory.store("The office is closed on Fridays")
    assert memory.call(Recall(max_tokens=500)).facts[0].id == newest.id
