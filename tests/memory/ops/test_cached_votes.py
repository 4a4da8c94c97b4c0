"""A ballot invalidates only the cached results of its fact's project."""

import pytest

from cortex.memory.facts import change_versions
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.requests import EnablePrivate
from cortex.trust.ops.agents.trust_level import RevokeAgent
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory

SEARCH = SearchFacts(query="red", mode="text")


@pytest.fixture
def facts(memory: Memory) -> dict[str, str]:
    """A fact's id for each project. The voter exists, and the results for `work` are cached."""
    memory.app.context.semantic_index.links_before_reads = False
    memory.app.context.semantic_index.close()
    memory.call(EnablePrivate(share_user=True))
    ids = {
        project: memory.store(f"a red boat at {project}", project=project).id for project in ("work", "home", "user")
    }
    vote(memory, ids["home"], 1)
    memory.call(SEARCH)
    memory.call(Recall())
    return ids


def vote(memory: Memory, fact_id: str, value: int) -> None:
    memory.call(CastVote(id=fact_id, vote=value, agent="bob", reason="it is blue" if value < 0 else None))


def count_cache_hits(memory: Memory) -> int:
    return memory.app.context.answers.given


def test_vote_in_another_project_keeps_results_cached(memory: Memory, facts: dict[str, str]) -> None:
    vote(memory, facts["home"], -1)
    memory.call(SEARCH)
    memory.call(Recall())
    memory.store("a green car")
    vote(memory, facts["home"], 1)
    memory.call(SEARCH)

    assert count_cache_hits(memory) == 3


@pytest.mark.parametrize("project", ["work", "user"])
def test_vote_by_another_process_is_in_the_next_result(memory: Memory, facts: dict[str, str], project: str) -> None:
    with memory.reopen() as other:
        vote(other, facts[project], -1)
        vote(other, facts["home"], -1)

    assert [hit.fact.id for hit in memory.call(SEARCH).hits if hit.fact.objection] == [facts[project]]


def test_revoked_agent_invalidates_every_project(memory: Memory, facts: dict[str, str]) -> None:
    vote(memory, facts["work"], -1)
    memory.call(SEARCH)

    memory.call(RevokeAgent(name="bob"))

    assert [hit.fact.objection for hit in memory.call(SEARCH).hits] == [None, None]


def test_only_a_limited_number_of_votes_is_checked(
    memory: Memory, facts: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(change_versions, "VOTES_CHECKED_MAX", 1)
    vote(memory, facts["home"], -1)
    vote(memory, facts["home"], 1)

    memory.call(SEARCH)

    assert count_cache_hits(memory) == 0
