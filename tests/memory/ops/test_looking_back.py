"""Operations that supply charts: daily counts, checkpoints and reputation history."""

from itertools import pairwise

import pytest

from cortex.admin.database_file import InitNode
from cortex.errors import NotFound
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.facts import day_counts
from cortex.memory.ops.facts.day_counts import CountDays
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import RetractFact
from cortex.ops.permissions import Permissions
from cortex.trust.ops.agents.agents import AddAgent, AgentHistory, ReadAgentHistory, ShowAgent
from cortex.trust.ops.agents.trust_level import TrustAgent
from cortex.trust.ops.ledger.ledger import ListCheckpoints, MakeCheckpoint
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory

VOUCHED = ("ann", "ben", "cem", "dora")


def cast_disputes(memory: Memory) -> AgentHistory:
    """The course of eve, who disputes every third of six facts that four others vouch for."""
    memory.call(InitNode())
    for name in VOUCHED:
        memory.call(AddAgent(name=name, trust="trusted"))
    memory.call(AddAgent(name="eve", trust="standard"))
    for number in range(6):
        fact = memory.store(f"Fact number {number} of the week")
        for name in VOUCHED:
            memory.call(CastVote(id=fact.id, vote=1, agent=name))
        memory.call(CastVote(id=fact.id, vote=1 if number % 3 else -1, agent="eve"))
        memory.clock.advance(days=9)
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    return memory.call(ReadAgentHistory(name="eve"))


def test_reputation_history_ends_at_the_current_value(memory: Memory) -> None:
    told = cast_disputes(memory).points
    now = memory.call(ShowAgent(name="eve"))

    assert now.reputation == told[-1].reputation
    assert now.weight == told[-1].weight
    assert sum(point.agreed for point in told) == 4
    assert sum(point.disagreed for point in told) == 2
    assert all(before.at < after.at for before, after in pairwise(told))


def test_reputation_follows_agreement_and_decays_over_time(memory: Memory) -> None:
    for before, after in pairwise(cast_disputes(memory).points):
        if after.agreed:
            assert after.reputation > before.reputation
        elif after.disagreed:
            assert after.reputation < before.reputation
        else:
            # Towards what the level begins with.
            assert abs(after.reputation - 0.75) <= abs(before.reputation - 0.75)


def test_reputation_history_shows_revoked_trust(memory: Memory) -> None:
    cast_disputes(memory)
    memory.clock.advance(days=3)
    memory.call(TrustAgent(name="eve", level="untrusted"))

    levels = [point.level for point in memory.call(ReadAgentHistory(name="eve")).points]

    assert set(levels[:-1]) == {"standard"}
    assert levels[-1] == "untrusted"
    with pytest.raises(NotFound):
        memory.call(ReadAgentHistory(name="nobody"))


def test_checkpoints_are_listed_the_newest_first(memory: Memory) -> None:
    heads = []
    for number in range(3):
        memory.store(f"Number {number}")
        heads.append(memory.call(MakeCheckpoint()))

    found = memory.call(ListCheckpoints(limit=2))

    assert [head.note for head in found.checkpoints] == [heads[2].note, heads[1].note]
    assert found.checkpoints[0].root == heads[2].root
    assert found.checkpoints[0].size == heads[2].size
    assert found.checkpoints[0].signatures == 1
    assert found.more >= 1
    assert memory.call(ListCheckpoints(log="votes")).checkpoints == []


def test_daily_counts_respect_project_access(memory: Memory) -> None:
    for day, project in (("2025-01-02", "shop"), ("2025-01-02", "shop"), ("2025-03-04", "lab")):
        memory.store(f"Something else of {day} and {len(project)}{memory.clock.advance(hours=1)}", project=project,
                     valid_from=f"{day}T09:00:00Z")  # fmt: skip

    def days(**options: object) -> dict[str, int]:
        found = memory.call(CountDays(all_projects=True), **options)
        return {day.day: day.facts for day in found.days}

    assert days() == {"2025-01-02": 2, "2025-03-04": 1}
    assert days(grant=Permissions(scope="read", reach=ProjectAccess(("l*",)))) == {"2025-03-04": 1}


def test_many_days_are_estimated(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(day_counts, "DAYS_FACTS_MAX", 10)
    for number in range(60):
        memory.store(f"Number {number} is {number * number}")

    assert sum(day.facts for day in memory.call(CountDays(all_projects=True)).days) == 60


@pytest.mark.parametrize(
    "edit",
    [
        "seq = 8",
        "actor = 'the-ceo'",
        "recorded_at = '2020-01-01T00:00:00.000000Z'",
        "retired_at = NULL, retired_log = NULL, retired_idx = NULL",
    ],
)
def test_shown_fact_is_checked_against_the_ledger(memory: Memory, edit: str) -> None:
    sky = memory.store("The sky is blue", tags=["a", "b"], meta={"x": [1.5, None]}, thread="t", seq=7, source="me")
    sea = memory.store("The sea is green")
    memory.call(RenameProject(old=sky.project, new="nature"))
    memory.call(RetractFact(id=sky.id))
    assert all(memory.call(ShowFact(id=fact.id)).unchanged for fact in (sky, sea))

    with memory.sql() as file:
        file.execute(f"UPDATE revision SET {edit} WHERE fact_id = ?", (sky.id,))

    assert [memory.call(ShowFact(id=fact.id)).unchanged for fact in (sky, sea)] == [False, True]
