"""The holder of the admin key becomes trusted by voting, and no agent votes under that name."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from cortex.base import ids
from cortex.errors import Forbidden, KeyNotValid, Locked, NotFound
from cortex.integrations import clients
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.context import Context
from cortex.ops.permissions import Permissions
from cortex.sessions.activity.client_names import is_client_agent
from cortex.settings.value_types import Secret
from cortex.trust.ops.agents.admin_key import LockAdmin
from cortex.trust.ops.agents.agents import AddAgent, ListAgents
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.log import InitVoteLog, VerifyVotes
from cortex.trust.ops.votes.person import cast_person_votes, is_person
from memory_harness import Memory

WRITE_KEY = Permissions(scope="write", key="k")
ADMIN_KEY = Permissions(key="k")


def context_of(memory: Memory, **caller: Any) -> Context:
    own = memory.app.context
    return replace(own, caller=replace(own.caller, **caller))


def keep(memory: Memory, votes: dict[str, int], notes: list[str] | None = None, **caller: Any) -> dict[str, int]:
    return asyncio.run(cast_person_votes(context_of(memory, **caller), votes, notes=notes))


def levels(memory: Memory) -> dict[str, str]:
    return {agent.name: agent.level for agent in memory.call(ListAgents()).agents}


def lock_admin_key(memory: Memory) -> None:
    memory.call(InitVoteLog())
    own = memory.app.context
    knowing = replace(own, settings=structs.replace(own.settings, admin_passphrase=Secret("correct horse battery")))
    asyncio.run(memory.app.call(LockAdmin(), context=knowing))


@pytest.mark.parametrize(
    ("caller", "expected"),
    [
        ({"face": "cli"}, True),
        ({"face": "python"}, True),
        ({"face": "dashboard"}, True),
        ({"face": "cli", "actor": "vscode"}, True),
        ({"face": "rest", "grant": ADMIN_KEY}, True),
        ({"face": "rest", "alone": True}, True),
        ({"face": "rest"}, False),
        ({"face": "mcp"}, False),
        ({"face": "mcp", "grant": ADMIN_KEY}, False),
        ({"face": "rest", "grant": ADMIN_KEY, "for_model": True}, False),
        ({"face": "cli", "actor": "codex@laptop"}, False),
        ({"face": "dashboard", "grant": WRITE_KEY}, False),
        ({"face": "rest", "grant": Permissions(key="k", agent="tester")}, False),
    ],
)
def test_is_person_classifies_callers(memory: Memory, caller: dict[str, Any], expected: bool) -> None:
    assert is_person(context_of(memory, **caller)) is expected


def test_every_installable_client_is_known_by_name() -> None:
    assert all(is_client_agent(clients.get_agent_name(name)) for name in clients.BY_NAME)


def test_first_review_creates_the_log_and_trusts_the_person(memory: Memory) -> None:
    one = memory.store("Invoices go out on the 3rd").id
    other = memory.store("Backups run at night").id
    notes: list[str] = []
    assert keep(memory, {one: 1, other: -1}, notes) == {one: 0, other: 0}
    assert levels(memory) == {"tester": "trusted"}
    assert sum("you are now trusted" in note for note in notes) == 1
    assert not any("untrusted" in note for note in notes)
    assert [round(vote.weight, 3) for vote in memory.call(ReadVotes(id=one)).votes] == [2.197]

    notes.clear()
    assert keep(memory, {one: 0, other: 1}, notes) == {one: 1, other: -1}
    assert notes == []
    assert memory.call(VerifyVotes()).ok


@pytest.mark.parametrize("caller", [{"at_terminal": True}, {"face": "dashboard", "grant": ADMIN_KEY}])
def test_manual_vote_trusts_the_person(memory: Memory, caller: dict[str, Any]) -> None:
    vote = memory.call(CastVote(id=memory.store("Backups run at night").id, vote=1), **caller)
    assert vote.agent == "tester"
    assert vote.level == "trusted"
    assert round(vote.weight, 3) == 2.197
    assert any("you are now trusted" in note for note in vote.notes)


def test_scripts_other_agents_and_refused_votes_trust_nobody(memory: Memory) -> None:
    fact = memory.store("Backups run at night").id
    memory.call(CastVote(id=fact, vote=1))
    memory.call(CastVote(id=fact, vote=1, agent="auditor"), at_terminal=True)
    memory.call(CastVote(id=fact, vote=1), face="dashboard", grant=WRITE_KEY)
    with pytest.raises(NotFound):
        memory.call(CastVote(id="ffffffff", vote=1), at_terminal=True)
    with pytest.raises(Forbidden, match="only a person"):
        keep(memory, {fact: 1}, face="mcp")
    with pytest.raises(Forbidden, match="may access only some projects"):
        keep(memory, {fact: 1}, face="rest", grant=replace(ADMIN_KEY, reach=ProjectAccess(("work",))))
    assert levels(memory) == {"auditor": "untrusted", "tester": "untrusted"}


def test_person_keeps_a_key_of_their_own(memory: Memory) -> None:
    memory.call(AddAgent(name="tester"))
    vote = memory.call(CastVote(id=memory.store("Backups run at night").id, vote=1), at_terminal=True)
    assert vote.level == "trusted"
    assert vote.custody == "agent"


@pytest.mark.parametrize("was_person", [False, True])
def test_demoted_person_is_not_promoted_again(memory: Memory, was_person: bool) -> None:
    fact = memory.store("Backups run at night").id
    memory.call(AddAgent(name="tester", trust="trusted"))
    if was_person:
        keep(memory, {fact: 1})
    memory.call(TrustAgent(name="tester", level="standard"))
    keep(memory, {fact: 1})
    assert levels(memory) == {"tester": "standard"}
    memory.call(RevokeAgent(name="tester"))
    with pytest.raises(KeyNotValid):
        keep(memory, {fact: 1})
    assert levels(memory) == {"tester": "revoked"}


def test_locked_admin_key_stops_a_review_but_not_a_vote(memory: Memory) -> None:
    fact = memory.store("Backups run at night").id
    lock_admin_key(memory)
    with pytest.raises(Locked, match="cannot make tester trusted"):
        keep(memory, {fact: 1})
    assert memory.call(ReadVotes(id=fact)).votes == []
    vote = memory.call(CastVote(id=fact, vote=1), at_terminal=True)
    assert vote.level == "untrusted"
    assert any("not trusted yet" in note and "CORTEX_ADMIN_PASSPHRASE" in note for note in vote.notes)


def test_admin_key_is_needed_only_once(memory: Memory) -> None:
    fact = memory.store("Backups run at night").id
    keep(memory, {fact: 1})
    for path in (memory.home / "admin").glob("*.key"):
        path.unlink()
    assert keep(memory, {fact: -1}) == {fact: 1}
    with pytest.raises(Forbidden, match="cannot make bob trusted: the admin key of this log is not on this machine"):
        keep(memory, {fact: 1}, actor="bob")


@pytest.mark.parametrize(
    ("caller", "named"),
    [
        ({"face": "mcp"}, None),
        ({"face": "mcp", "claimed": True}, None),
        ({"face": "rest", "grant": ADMIN_KEY, "for_model": True}, None),
        ({"face": "rest", "grant": replace(WRITE_KEY, agent="tester")}, None),
        ({"face": "rest", "grant": WRITE_KEY, "actor": "ci", "claimed": True}, "tester"),
        ({"face": "cli", "actor": "codex@laptop"}, "tester"),
    ],
)
def test_agent_using_the_persons_name_votes_under_another_name(
    memory: Memory, caller: dict[str, Any], named: str | None
) -> None:
    fact = memory.store("Backups run at night").id
    memory.call(AddAgent(name="tester"))
    keep(memory, {fact: 1})
    vote = memory.call(CastVote(id=fact, vote=-1, reason="They run at noon", agent=named), **caller)
    assert vote.agent == "tester-agent"
    assert vote.weight == 0
    assert any("tester is a person" in note for note in vote.notes)
    assert {one.agent: one.vote for one in memory.call(ReadVotes(id=fact)).votes} == {"tester": 1, "tester-agent": -1}


def test_trusted_agent_is_no_person(memory: Memory) -> None:
    memory.call(AddAgent(name="auditor", trust="trusted"))
    vote = memory.call(CastVote(id=memory.store("Backups run at night").id, vote=1), face="mcp", actor="auditor")
    assert vote.agent == "auditor"
    assert vote.level == "trusted"


def test_vote_with_the_id_of_the_mark_does_not_block_it(memory: Memory) -> None:
    fact = memory.store("Backups run at night").id
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact, vote=1, agent="other", vote_id=ids.uuid8(f"person\n{origin}\ntester")))
    keep(memory, {fact: 1})
    assert levels(memory)["tester"] == "trusted"
    assert memory.call(CastVote(id=fact, vote=1), face="mcp").agent == "tester-agent"
