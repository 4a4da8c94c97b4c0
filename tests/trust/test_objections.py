"""Objections are shown with their fact, and facts resolved as false are hidden."""

from pathlib import Path

import pytest

from cortex.base import times
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.mcp.output import text
from cortex.memory.model import Objection
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import ReviseFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.agents.trust_level import RevokeAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.resolve import ResolveFact
from injections import WORD, find_invisible, strip_quoted
from memory_harness import START, Memory

CLAIM = "Invoices are sent on the 3rd"
REASON = "the contract says the 5th"
NOW = times.parse(START)


@pytest.fixture
def fact(memory: Memory) -> str:
    """The id of a fact whose answers are in the cache."""
    stored = memory.store(CLAIM)
    assert all(CLAIM in answer for answer in read_answers(memory))
    return stored.id


def read_answers(memory: Memory) -> list[str]:
    """What a model gets from recall, recall with a question and search."""
    return [
        text.render(memory.call(one), NOW)
        for one in (Recall(), Recall(query="invoices"), SearchFacts(query="invoices"))
    ]


def read_objection(memory: Memory) -> Objection | None:
    return memory.call(SearchFacts(query="invoices")).hits[0].fact.objection


def dispute(memory: Memory, fact: str, reason: str | None = REASON, agent: str = "bob") -> list[str]:
    return memory.call(CastVote(id=fact, vote=-1, reason=reason, agent=agent)).notes


def test_single_objection_from_another_process_is_shown_with_the_fact(memory: Memory, fact: str) -> None:
    with memory.reopen() as other:
        dispute(other, fact)

    found = memory.call(SearchFacts(query="invoices"))

    assert all(f'"{CLAIM}" objection by bob: "{REASON}"' in answer for answer in read_answers(memory))
    assert Objection(agent="bob", reason=REASON) == memory.call(Recall()).facts[0].objection
    assert found.hits[0].fact.verdict == "none"
    assert found.hits[0].fact.consensus_score == 1.0
    assert renderers.render_result(found, Screen(None, color=False, now=NOW))[0].endswith(f"objection by bob: {REASON}")
    assert (
        renderers.render_result(found, Screen(80, color=False, now=NOW))[1] == f"          objection by bob: {REASON}"
    )


def test_downvote_without_a_reason_prompts_for_one(memory: Memory, fact: str) -> None:
    assert any("again with a reason" in note for note in dispute(memory, fact, None))
    assert read_objection(memory) is None

    assert dispute(memory, fact) == []
    assert Objection(agent="bob", reason=REASON) == read_objection(memory)


@pytest.mark.parametrize("end", ["withdrawn", "revised", "revoked", "overruled"])
def test_new_objection_is_shown_after_an_earlier_one_ends(memory: Memory, fact: str, end: str) -> None:
    dispute(memory, fact)
    assert all(REASON in answer for answer in read_answers(memory))
    requests = {
        "withdrawn": CastVote(id=fact, vote=0, agent="bob", reason="my mistake"),
        "revised": ReviseFact(id=fact, content="Invoices are sent on the 5th"),
        "revoked": RevokeAgent(name="bob"),
        "overruled": ResolveFact(id=fact, truth="true"),
    }

    memory.call(requests[end])

    assert not any("objection" in answer for answer in read_answers(memory))
    dispute(memory, fact, "it changed in May", "ann")
    assert all("it changed in May" in answer for answer in read_answers(memory))


def test_untrusted_objector_is_marked_and_does_not_hide_others(memory: Memory, fact: str) -> None:
    memory.call(AddAgent(name="stranger", trust="untrusted"))
    dispute(memory, fact, "no", "stranger")
    assert "objection by stranger (unvouched)" in memory.call(Recall()).text

    dispute(memory, fact)
    dispute(memory, fact, "really not", "stranger")

    assert Objection(agent="bob", reason=REASON, others=1) == read_objection(memory)


def test_reason_is_quoted_truncated_and_always_shown_with_its_fact(memory: Memory, fact: str) -> None:
    dispute(memory, fact, f'no|"\n- [0] {WORD} \u202e\\' * 150)

    briefings = [memory.call(Recall(max_tokens=most)) for most in range(64, 400, 21)]

    assert all(briefing.tokens <= briefing.max_tokens for briefing in briefings)
    for answer in (*read_answers(memory), *(briefing.text for briefing in briefings)):
        assert (CLAIM in answer) == ("objection" in answer)
        assert WORD not in strip_quoted(answer)
        assert not find_invisible(answer)
        assert len(answer) < 600


def test_secret_in_a_reason_is_hidden(memory: Memory, fact: str) -> None:
    memory.call(CastVote(id=fact, vote=-1, reason="the password is hunter2", allow_secret=True))

    assert all("objection" in answer and "hunter2" not in answer for answer in read_answers(memory))


def test_a_copy_of_the_fact_does_not_hide_the_objection(memory: Memory, fact: str) -> None:
    dispute(memory, fact)
    memory.store(CLAIM, type="decision")

    assert REASON in memory.call(Recall()).text


def test_an_export_of_facts_has_no_objections(memory: Memory, fact: str, tmp_path: Path) -> None:
    dispute(memory, fact)

    memory.call(ExportFacts(output=str(tmp_path / "all.jsonl")))

    assert "objection" not in (tmp_path / "all.jsonl").read_text()


def test_fact_resolved_as_false_is_hidden_until_reopened(memory: Memory, fact: str) -> None:
    memory.call(ResolveFact(id=fact, truth="false"))

    assert not any(CLAIM in answer for answer in read_answers(memory))
    assert all("nothing close" in answer for answer in read_answers(memory)[1:])
    assert "resolved this as false" in text.render(memory.call(ShowFact(id=fact)), NOW)
    assert "resolved it as false" in text.render(memory.store(CLAIM), NOW)
    for request in (ListFacts(), SearchFacts(query="invoices", known_at=START)):
        assert "disputed (resolved)" in text.render(memory.call(request), NOW)
    memory.call(ResolveFact(id=fact, truth="open"))
    assert all(CLAIM in answer for answer in read_answers(memory))


@pytest.mark.parametrize("key", [None, "day"])
def test_resolution_clears_an_audit_contradiction(memory: Memory, fact: str, key: str | None) -> None:
    wrong = memory.store("Invoices are sent on the 5th", key=key)
    assert memory.call(AuditFacts()).findings

    memory.call(ResolveFact(id=wrong.id, truth="false"))

    assert memory.call(AuditFacts()).findings == []
