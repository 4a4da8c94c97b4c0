"""Operations on agents and their keys: permissions, refusals and crash recovery."""

import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from command_child import run_command, wait_for_all
from hypothesis import HealthCheck, given
from hypothesis import settings as examples
from hypothesis import strategies as st
from nacl.signing import SigningKey

from cortex.base import times
from cortex.base.system import private_files
from cortex.errors import (
    Conflict,
    CortexError,
    Forbidden,
    Invalid,
    KeyNotValid,
    Locked,
    NotFound,
    TooLarge,
    Unavailable,
)
from cortex.ops.operation import Request
from cortex.trust.ops.agents.agents import AddAgent, ListAgents, ShowAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile, KdfCost
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]

EASY = KdfCost(ops=1, memory_bytes=8192)


def size(memory: Memory) -> int:
    """The length of the vote ledger."""
    return int(memory.sql().execute("SELECT count(*) FROM vote_ledger").fetchone()[0])


def origin_of(memory: Memory) -> str:
    found = memory.call(ListAgents()).origin
    assert found is not None
    return found


def key_path(memory: Memory, name: str) -> Path:
    return agent_keys.get_agent_path(memory.home, origin_of(memory), name)


def admin_path(memory: Memory) -> Path:
    return agent_keys.get_admin_path(memory.home, origin_of(memory))


def without_admin(memory: Memory) -> Path:
    """The admin key is taken elsewhere; returns where."""
    away = memory.path.with_name("away.key")
    return admin_path(memory).rename(away)


def assert_refused(memory: Memory, request: Request[Any], kind: type[CortexError], match: str) -> None:
    """That a request is refused so, and that the log is as long as before."""
    before = size(memory)
    with pytest.raises(kind, match=match) as caught:
        memory.call(request)
    assert type(caught.value) is kind
    assert size(memory) == before


# Registering.


def test_new_agent_gets_its_own_key_and_trust_from_the_admin_key(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")

    added = memory.call(AddAgent(name="bob"))
    cast = memory.call(CastVote(id=fact.id, vote=1, agent="bob"))

    assert added.change == "registered"
    assert added.level == "standard"
    assert added.custody == "agent"
    assert added.projects == ["*"]
    assert (added.entry == 1)  # fmt: skip
    assert str(key_path(memory, "bob")) == added.key_path
    assert os.name == "nt" or stat.S_IMODE(key_path(memory, "bob").stat().st_mode) == 0o600
    assert agent_keys.load(key_path(memory, "bob")).public.hex() == added.public
    assert cast.custody == "agent"
    assert cast.weight == 1.098612


@pytest.mark.parametrize("level", ["untrusted", "standard", "trusted"])
def test_admin_grants_the_requested_trust_level(memory: Memory, level: Any) -> None:
    assert level == memory.call(AddAgent(name="bob", trust=level)).level


def test_without_the_admin_key_an_agent_is_untrusted(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))
    without_admin(memory)

    added = memory.call(AddAgent(name="bob"))

    assert added.level == "untrusted"
    (note,) = added.notes
    assert note.startswith("its votes have no weight, and recall lists its facts separately, until an admin vouches")
    assert note.endswith("`cortex agent trust bob standard`")


def test_trust_without_the_admin_key_is_refused_and_no_key_is_made(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))
    without_admin(memory)

    assert_refused(memory, AddAgent(name="bob", trust="standard"), Forbidden, "is not on this machine")

    assert not key_path(memory, "bob").exists()


def test_a_locked_admin_key_gives_trust_with_its_passphrase_only(memory: Memory, memory_factory: MemoryFactory) -> None:
    memory.call(AddAgent(name="ann"))
    AdminKeyFile(admin_path(memory), origin_of(memory), EASY).lock("open sesame")

    assert_refused(memory, AddAgent(name="bob", trust="standard"), Locked, "is locked")
    untrusted = memory.call(AddAgent(name="bob"))
    standard = memory_factory(admin_passphrase="open sesame").call(AddAgent(name="cem"))
    wrong = memory_factory(admin_passphrase="open barley")

    assert untrusted.level == "untrusted"
    assert standard.level == "standard"
    assert_refused(wrong, AddAgent(name="dov"), Forbidden, "wrong passphrase")


def test_outdated_admin_key_grants_no_trust(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))
    path = admin_path(memory)
    origin = origin_of(memory)
    path.unlink()
    AdminKeyFile(path, origin).make()

    assert memory.call(AddAgent(name="bob")).level == "untrusted"
    assert_refused(memory, AddAgent(name="cem", trust="trusted"), KeyNotValid, r"neither .* is this log's admin key")


def test_taken_name_is_refused_before_a_key_is_created(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob"))

    assert_refused(memory, AddAgent(name="bob"), Conflict, "agent bob already exists")
    assert_refused(
        memory, AddAgent(name="bob", key_out=str(tmp_path / "new.key")), Conflict, "agent bob already exists"
    )

    assert not (tmp_path / "new.key").exists()


@pytest.mark.parametrize("name", ["bob", "BOB", "Bob"])
def test_taken_name_in_any_letter_case_leaves_no_key(memory: Memory, tmp_path: Path, name: str) -> None:
    memory.call(AddAgent(name="bob"))
    kept = sorted(path.name for path in key_path(memory, "bob").parent.iterdir())

    for request in (AddAgent(name=name), AddAgent(name=name, key_out=str(tmp_path / "new.key"))):
        with pytest.raises(Conflict, match="agent bob already exists") as caught:
            memory.call(request)
        assert "add a key to it with `cortex agent key bob --out FILE`" in caught.value.hint

    assert kept == sorted(path.name for path in key_path(memory, "bob").parent.iterdir())
    assert [*tmp_path.glob("new.key*")] == []


def test_agent_refused_by_the_log_leaves_no_key(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="ann"))
    left = agent_keys.make(tmp_path / "left.key", "eve", origin_of(memory))
    with memory.sql() as connection:
        connection.execute("UPDATE vote_seal SET restored = 1")

    assert_refused(memory, AddAgent(name="bob"), Unavailable, "restored from a backup")
    assert_refused(
        memory, AddAgent(name="cem", key_out=str(tmp_path / "cem.key")), Unavailable, "restored from a backup"
    )
    assert_refused(
        memory, AddAgent(name="eve", key_out=str(tmp_path / "left.key")), Unavailable, "restored from a backup"
    )

    assert not key_path(memory, "bob").exists()
    assert not (tmp_path / "cem.key").exists()
    assert left == agent_keys.load(tmp_path / "left.key")


def test_concurrent_registration_keeps_the_winners_key(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))

    answers = memory.call_concurrently([AddAgent(name="bob") for _ in range(8)])

    registered = [answer for answer in answers if not isinstance(answer, CortexError)]
    assert [agent_keys.load(key_path(memory, "bob")).public.hex()] == [answer.public for answer in registered]


def test_imported_key_is_not_deleted_if_its_agent_is_refused(memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "mine").write_text(bytes(range(32)).hex())
    (tmp_path / "mine").chmod(0o600)
    memory.call(AddAgent(name="bob", key=str(tmp_path / "mine")))

    assert_refused(memory, AddAgent(name="cem", key=str(tmp_path / "mine")), Conflict, "was already used in this log")

    assert bytes(range(32)).hex() == (tmp_path / "mine").read_text()


def test_key_left_by_an_earlier_attempt_is_reused(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))
    left = agent_keys.make(key_path(memory, "bob"), "bob", origin_of(memory))

    assert left.public.hex() == memory.call(AddAgent(name="bob")).public


def test_key_is_written_to_the_requested_path_without_overwriting(memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "taken").write_text("a letter")
    (tmp_path / "taken").chmod(0o600)
    memory.call(AddAgent(name="ann", key_out=str(tmp_path / "ann.key")))
    fact = memory.store("Invoices leave on the 3rd")

    assert_refused(memory, AddAgent(name="bob", key_out=str(tmp_path / "taken")), Unavailable, "not an agent key file")
    assert_refused(memory, AddAgent(name="bob", key_out=str(tmp_path / "ann.key")), Conflict, "holds the key of ann")
    cast = memory.call(CastVote(id=fact.id, vote=1, key=str(tmp_path / "ann.key")))

    assert (tmp_path / "taken").read_text() == "a letter"
    assert cast.agent == "ann"
    assert cast.custody == "agent"
    assert not key_path(memory, "ann").exists()


def test_external_key_is_registered_in_place(memory: Memory, tmp_path: Path) -> None:
    seed = bytes(range(32))
    (tmp_path / "mine").write_text(seed.hex())
    (tmp_path / "mine").chmod(0o600)

    added = memory.call(AddAgent(name="bob", key=str(tmp_path / "mine")))

    assert bytes(SigningKey(seed).verify_key).hex() == added.public
    assert str(tmp_path / "mine") == added.key_path
    assert not key_path(memory, "bob").exists()


def test_one_key_belongs_to_one_agent(memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "mine").write_text(bytes(range(32)).hex())
    (tmp_path / "mine").chmod(0o600)
    memory.call(AddAgent(name="bob", key=str(tmp_path / "mine")))

    assert_refused(memory, AddAgent(name="cem", key=str(tmp_path / "mine")), Conflict, "was already used in this log")


@pytest.mark.parametrize("name", ["", ".", "..", "a b", "a/b", "é", "x" * 65, "a\n", "\ud800"])
def test_invalid_name_is_refused(memory: Memory, name: str) -> None:
    with pytest.raises(Invalid):
        memory.call(AddAgent(name=name))

    assert size(memory) == 0


@pytest.mark.parametrize(
    "projects", [["x"] * 17, [""], ["a\nb"], ["x" * 129], ["\ud800"]], ids=["many", "empty", "line", "long", "half"]
)
def test_projects_beyond_the_limits_are_refused(memory: Memory, projects: list[str]) -> None:
    with pytest.raises((Invalid, TooLarge)):
        memory.call(AddAgent(name="bob", projects=projects))

    assert size(memory) == 0


@pytest.mark.parametrize("path", ["a\0b", "\ud800", "x" * 5000, ""])
def test_invalid_path_is_refused(memory: Memory, path: str) -> None:
    memory.call(AddAgent(name="ann"))
    before = size(memory)

    for request in (
        AddAgent(name="bob", key_out=path),
        AddAgent(name="bob", key=path),
        AddAgentKey(name="ann", out=path),
        AddAgentKey(name="ann", out="x", key=path),
        RotateAgentKey(name="ann", key=path),
    ):
        with pytest.raises((Invalid, TooLarge)):
            memory.call(request)

    assert size(memory) == before


def test_names_and_projects_at_the_limits_are_accepted(memory: Memory) -> None:
    projects = [f"{number:02}" + "x" * 126 for number in range(16)]

    added = memory.call(AddAgent(name="x" * 64, projects=[*reversed(projects[1:]), projects[0]]))

    assert projects == added.projects


def test_project_limited_key_votes_only_in_its_projects(memory: Memory) -> None:
    here = memory.store("one", project="billing")
    there = memory.store("two", project="mail")
    memory.call(AddAgent(name="bob", projects=["bill*", "bill*"]))

    memory.call(CastVote(id=here.id, vote=1, agent="bob"))

    assert_refused(memory, CastVote(id=there.id, vote=1, agent="bob"), Forbidden, "may vote only in bill\\*")


def test_one_concurrent_request_registers_a_name(memory: Memory) -> None:
    memory.call(AddAgent(name="ann"))

    answers = memory.call_concurrently([AddAgent(name="bob"), AddAgent(name="bob")])

    assert {type(answer).__name__ for answer in answers} == {"AgentChange", "Conflict"}
    assert memory.call(ShowAgent(name="bob")).level == "standard"


def test_one_concurrent_process_registers_a_name(memory: Memory) -> None:
    memory.clock.set(times.now())
    memory.call(AddAgent(name="ann"))
    fact = memory.store("Invoices leave on the 3rd")

    running = [run_command(memory, "agent", "add", "bob") for _ in range(3)]
    codes = sorted(wait_for_all(running))

    assert codes == [0, 1, 1]
    assert memory.call(CastVote(id=fact.id, vote=1, agent="bob")).custody == "agent"


# Reading.


def test_no_agents_without_a_log(memory: Memory) -> None:
    found = memory.call(ListAgents())

    assert found.origin is None
    assert found.agents == []
    assert found.next is None
    with pytest.raises(NotFound, match="unknown agent bob"):
        memory.call(ShowAgent(name="bob"))


def test_agents_are_listed_by_name_and_in_pages(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    for name in ("cem", "ann", "bob"):
        memory.call(AddAgent(name=name))
    memory.call(CastVote(id=fact.id, vote=1))

    first = memory.call(ListAgents(limit=3))
    second = memory.call(ListAgents(limit=3, cursor=first.next))

    assert [agent.name for agent in first.agents] == ["ann", "bob", "cem"]
    assert first.next == "cem"
    assert second.next is None
    tester = second.agents[0]
    assert tester.name == "tester"
    assert tester.level == "untrusted"
    assert tester.votes == 1
    assert tester.keys == 1
    assert tester.custody == "server"
    assert (tester.weight == 0.0)  # fmt: skip


def test_agent_is_shown_with_its_keys_and_log(memory: Memory, tmp_path: Path) -> None:
    added = memory.call(AddAgent(name="bob"))
    rotated = memory.call(RotateAgentKey(name="bob"))
    device = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key"), projects=["billing"]))
    memory.call(RevokeAgent(name="bob", public=device.public))

    found = memory.call(ShowAgent(name="bob"))

    assert [(key.public, key.projects, key.since, key.until, key.ended) for key in found.keys] == [
        (added.public, ["*"], 1, 2, "rotated"),
        (rotated.public, ["*"], 2, None, None),
        (device.public, ["billing"], 3, 4, "revoked"),
    ]
    assert found.level == "standard"
    assert found.reputation == 0.75
    assert found.key_here == "agent"
    assert found.entries == 5
    assert found.log == origin_of(memory)
    assert found.policy["rule"] == "weighted"
    assert found.vkey.startswith(found.log)
    assert agent_keys.load(key_path(memory, "bob")).public.hex() == rotated.public


def test_linear_rule_weighs_a_tenth_except_for_revoked_agents(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="ann", trust="trusted"))
    memory.call(AddAgent(name="bob", trust="untrusted"))
    memory.call(AddAgent(name="eve"))
    memory.call(RevokeAgent(name="eve"))
    memory.call(SetPolicy(rule="linear"))

    listed = {agent.name: agent.weight for agent in memory.call(ListAgents()).agents}
    shown = memory.call(ShowAgent(name="bob")).weight
    cast = memory.call(CastVote(id=fact.id, vote=1, agent="bob")).weight

    assert listed == {"ann": 0.1, "bob": 0.1, "eve": 0.0}
    assert shown == 0.1
    assert cast == 0.1


def test_votes_of_a_revoked_agent_are_not_counted(memory: Memory, tmp_path: Path) -> None:
    facts = [memory.store(f"Fact number {number}") for number in range(2)]
    memory.call(AddAgent(name="bob"))
    for fact in facts:
        memory.call(CastVote(id=fact.id, vote=1, agent="bob"))
    memory.call(RevokeAgent(name="bob"))

    revoked = memory.call(ListAgents()).agents[0].votes
    memory.call(TrustAgent(name="bob", level="standard"))
    memory.call(AddAgentKey(name="bob", out=str(tmp_path / "new.key")))
    back = memory.call(ShowAgent(name="bob")).votes
    memory.call(CastVote(id=facts[0].id, vote=1, key=str(tmp_path / "new.key")))

    assert revoked == 0
    assert back == 0
    assert memory.call(ShowAgent(name="bob")).votes == 1


def test_reading_needs_no_admin_key(memory: Memory) -> None:
    memory.call(AddAgent(name="bob"))
    without_admin(memory)

    assert memory.call(ShowAgent(name="bob")).name == "bob"
    assert len(memory.call(ListAgents()).agents) == 1


# Trust.


def test_trust_is_raised_and_lowered_by_the_admin_key(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob", trust="untrusted"))

    raised = memory.call(TrustAgent(name="bob", level="trusted"))
    memory.call(CastVote(id=fact.id, vote=1, agent="bob"))
    before = memory.call(ReadVotes(id=fact.id)).sigma
    lowered = memory.call(TrustAgent(name="bob", level="untrusted"))
    after = memory.call(ReadVotes(id=fact.id))

    assert raised.level == "trusted"
    assert lowered.level == "untrusted"
    assert before == 2.197224
    assert after.sigma == 0.0
    assert "lowered after this vote" in str(after.votes[0].why_zero)


def test_trust_needs_the_admin_key_a_known_agent_and_a_change(memory: Memory) -> None:
    memory.call(AddAgent(name="bob"))

    assert_refused(memory, TrustAgent(name="eve", level="standard"), NotFound, "unknown agent eve")
    assert_refused(memory, TrustAgent(name="bob", level="standard"), Conflict, "is already standard")
    without_admin(memory)
    assert_refused(memory, TrustAgent(name="bob", level="trusted"), Forbidden, "is not on this machine")
    assert_refused(memory, RevokeAgent(name="bob"), Forbidden, "is not on this machine")


def test_without_a_log_nothing_can_be_changed(memory: Memory) -> None:
    for request in (
        TrustAgent(name="bob", level="standard"),
        RevokeAgent(name="bob"),
        RotateAgentKey(name="bob"),
        AddAgentKey(name="bob", out="x.key"),
    ):
        with pytest.raises(NotFound, match="no vote ledger yet"):
            memory.call(request)


def test_revoked_agent_cannot_vote_and_its_votes_have_no_weight(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))
    memory.call(CastVote(id=fact.id, vote=1, agent="bob"))

    revoked = memory.call(RevokeAgent(name="bob"))

    assert revoked.change == "revoked"
    assert revoked.level == "revoked"
    assert revoked.notes == []
    assert memory.call(ReadVotes(id=fact.id)).sigma == 0.0
    assert_refused(memory, CastVote(id=fact.id, vote=1, agent="bob"), KeyNotValid, "was revoked")
    assert_refused(memory, RevokeAgent(name="bob"), Conflict, "is already revoked")
    assert_refused(memory, RotateAgentKey(name="bob"), KeyNotValid, "was revoked")
    assert_refused(memory, AddAgentKey(name="bob", out=str(tmp_path / "x.key")), Conflict, "was revoked")
    assert not (tmp_path / "x.key").exists()
    assert not private_files.locate_next_key(key_path(memory, "bob")).exists()


def test_a_revoked_agent_comes_back_with_a_new_key(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))
    memory.call(RevokeAgent(name="bob"))

    back = memory.call(TrustAgent(name="bob", level="standard"))
    memory.call(AddAgentKey(name="bob", out=str(tmp_path / "new.key")))
    cast = memory.call(CastVote(id=fact.id, vote=1, key=str(tmp_path / "new.key")))

    assert back.notes == [
        "it has no valid key left; add one with `cortex agent key bob --out FILE`, using the admin key"
    ]
    assert cast.weight == 1.098612


# Keys.


def test_single_key_is_revoked_by_prefix(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))
    device = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key")))

    revoked = memory.call(RevokeAgent(name="bob", public=str(device.public)[:12]))

    assert revoked.change == "key revoked"
    assert revoked.public == device.public
    assert revoked.level == "standard"
    assert_refused(
        memory, CastVote(id=fact.id, vote=1, key=str(tmp_path / "device.key")), KeyNotValid, "of agent bob was revoked"
    )
    assert_refused(memory, RevokeAgent(name="bob", public=device.public), KeyNotValid, "was revoked")
    assert_refused(memory, RevokeAgent(name="bob", public="0" * 64), KeyNotValid, "has no key")
    assert_refused(memory, RevokeAgent(name="eve", public=device.public), NotFound, "unknown agent eve")
    assert memory.call(CastVote(id=fact.id, vote=1, agent="bob")).vote == 1


def test_revoking_the_last_key_adds_a_note(memory: Memory) -> None:
    added = memory.call(AddAgent(name="bob"))

    revoked = memory.call(RevokeAgent(name="bob", public=added.public))

    assert len(revoked.notes) == 1
    assert "no valid key left" in revoked.notes[0]


def test_a_device_key_is_signed_by_a_key_of_the_agent_without_the_admin(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))
    without_admin(memory)

    added = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key")))
    cast = memory.call(CastVote(id=fact.id, vote=1, key=str(tmp_path / "device.key")))

    assert added.change == "key added"
    assert added.custody == "agent"
    assert added.projects == ["*"]
    assert cast.agent == "bob"
    assert cast.weight == 1.098612


def test_admin_signs_a_new_key_if_no_agent_key_is_available(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob", projects=["billing"]))
    key_path(memory, "bob").unlink()

    added = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key")))
    without_admin(memory)

    assert added.projects == ["*"]
    assert_refused(memory, AddAgentKey(name="bob", out=str(tmp_path / "more.key")), Forbidden, "is not on this machine")
    assert not (tmp_path / "more.key").exists()
    more = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "more.key"), key=str(tmp_path / "device.key")))
    assert more.change == "key added"


def test_key_cannot_delegate_more_projects_than_it_has(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob", projects=["bill*", "mail"]))

    for number, wider in enumerate((["*"], ["bil*"], ["mail", "post"], ["bill?"], ["m*"])):
        out = str(tmp_path / f"{number}.key")
        assert_refused(
            memory, AddAgentKey(name="bob", out=out, projects=wider), Forbidden, "sign the change with the admin key"
        )
        assert not Path(out).exists()
    narrower = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "a.key"), projects=["billing", "bill*"]))
    same = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "b.key")))

    assert narrower.projects == ["bill*", "billing"]
    assert same.projects == ["bill*", "mail"]


def test_leftover_device_key_is_reused_and_a_registered_one_refused(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob"))
    left = agent_keys.make(tmp_path / "device.key", "bob", origin_of(memory))

    added = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key")))

    assert left.public.hex() == added.public
    assert "an interrupted attempt" in added.notes[0]
    assert_refused(
        memory, AddAgentKey(name="bob", out=str(tmp_path / "device.key")), Conflict, "was already used in this log"
    )
    assert left == agent_keys.load(tmp_path / "device.key")


def test_device_key_refused_by_the_log_leaves_no_file(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob"))
    with memory.sql() as connection:
        connection.execute("UPDATE vote_seal SET restored = 1")

    assert_refused(
        memory, AddAgentKey(name="bob", out=str(tmp_path / "device.key")), Unavailable, "restored from a backup"
    )

    assert not (tmp_path / "device.key").exists()


@pytest.mark.parametrize("text", ["", "my shopping list"])
def test_device_key_does_not_overwrite_an_unrelated_file(memory: Memory, tmp_path: Path, text: str) -> None:
    memory.call(AddAgent(name="bob"))
    place = tmp_path / "device.key"
    place.write_text(text)
    place.chmod(0o600)

    assert_refused(memory, AddAgentKey(name="bob", out=str(place)), Unavailable, "is not an agent key file")

    assert text == place.read_text()


# Rotating.


def test_only_the_new_key_signs_after_rotation(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob", projects=["w*"]))
    old = key_path(memory, "bob").read_text()
    (tmp_path / "old.key").write_text(old)
    (tmp_path / "old.key").chmod(0o600)

    rotated = memory.call(RotateAgentKey(name="bob"))

    assert rotated.change == "key rotated"
    assert rotated.projects == ["w*"]
    assert rotated.custody == "agent"
    assert old != key_path(memory, "bob").read_text()
    assert not private_files.locate_next_key(key_path(memory, "bob")).exists()
    assert_refused(memory, CastVote(id=fact.id, vote=1, key=str(tmp_path / "old.key")), KeyNotValid, "was rotated")
    assert_refused(memory, RotateAgentKey(name="bob", key=str(tmp_path / "old.key")), KeyNotValid, "was rotated")
    assert memory.call(CastVote(id=fact.id, vote=1, agent="bob")).vote == 1


def test_server_held_key_is_rotated_in_place(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(CastVote(id=fact.id, vote=1))

    rotated = memory.call(RotateAgentKey(name="tester"))

    assert rotated.custody == "server"
    assert str(agent_keys.get_custody_path(memory.home, origin_of(memory), "tester")) == rotated.key_path
    assert memory.call(CastVote(id=fact.id, vote=-1)).custody == "server"


def test_external_key_is_rotated_in_place(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "ann.key"
    memory.call(AddAgent(name="ann", key_out=str(path)))
    before = path.read_text()

    assert_refused(memory, RotateAgentKey(name="ann"), NotFound, "no key of agent ann is on this machine")
    rotated = memory.call(RotateAgentKey(name="ann", key=str(path)))

    assert rotated.key_path == str(path)
    assert before != path.read_text()


def test_rotation_logged_but_not_saved_is_completed(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))
    path = key_path(memory, "bob")
    old = path.read_text()
    done = memory.call(RotateAgentKey(name="bob"))
    # As a crash between the log and the file leaves it.
    private_files.locate_next_key(path).write_text(path.read_text())
    private_files.locate_next_key(path).chmod(0o600)
    path.write_text(old)
    before = size(memory)

    with memory.reopen() as again:
        finished = again.call(RotateAgentKey(name="bob"))
        cast = again.call(CastVote(id=fact.id, vote=1, agent="bob"))

    assert done.public == finished.public
    assert done.entry == finished.entry
    assert done.hash == finished.hash
    assert cast.entry == before
    assert size(memory) - 1 == before


def test_prepared_but_unlogged_key_is_reused(memory: Memory) -> None:
    memory.call(AddAgent(name="bob"))
    prepared = agent_keys.prepare_next(key_path(memory, "bob"))

    assert prepared.public.hex() == memory.call(RotateAgentKey(name="bob")).public


def test_device_key_can_be_added_after_an_unfinished_rotation(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="bob"))
    path = key_path(memory, "bob")
    old = path.read_text()
    memory.call(RotateAgentKey(name="bob"))
    private_files.locate_next_key(path).write_text(path.read_text())
    private_files.locate_next_key(path).chmod(0o600)
    path.write_text(old)
    without_admin(memory)

    added = memory.call(AddAgentKey(name="bob", out=str(tmp_path / "device.key")))

    assert added.change == "key added"
    assert not private_files.locate_next_key(path).exists()


def test_a_key_behind_a_link_is_not_rotated(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "ann.key"
    memory.call(AddAgent(name="ann", key_out=str(path)))
    link = tmp_path / "link.key"
    link.symlink_to(path)

    assert_refused(memory, RotateAgentKey(name="ann", key=str(link)), Conflict, "is a symbolic link")


def test_concurrent_rotations_are_serialized(memory: Memory) -> None:
    memory.clock.set(times.now())
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="bob"))

    running = [run_command(memory, "agent", "rotate", "bob") for _ in range(3)]
    codes = wait_for_all(running)
    keys = memory.call(ShowAgent(name="bob")).keys

    assert codes == [0, 0, 0]
    assert [len(keys), sum(key.ended == "rotated" for key in keys)] == [4, 3]
    with memory.reopen() as again:
        assert again.call(CastVote(id=fact.id, vote=1, agent="bob")).vote == 1


@pytest.mark.skipif(os.name == "nt", reason="no SIGKILL")
@pytest.mark.parametrize("words", [("add", "bob"), ("rotate", "ann")], ids=["add", "rotate"])
def test_killed_command_is_finished_by_running_it_again(memory: Memory, words: tuple[str, str]) -> None:
    memory.clock.set(times.now())
    fact = memory.store("Invoices leave on the 3rd")
    memory.call(AddAgent(name="ann"))
    command, name = words

    for kill_at in range(1, 100):
        if command == "add":
            name = f"{words[1]}{kill_at}"
        killed = run_command(memory, "agent", command, name, kill_at=kill_at, folder=f"{memory.home}/agents/").wait()[0]
        if killed == 0:
            break
        assert killed == -9
        with memory.reopen() as again:
            if command == "rotate" or name not in [agent.name for agent in again.call(ListAgents()).agents]:
                again.call(AddAgent(name=name) if command == "add" else RotateAgentKey(name=name))
            assert name == again.call(CastVote(id=fact.id, vote=1, agent=name)).agent
        # Each rotation keeps the key before and looks for a free name for it.
        for kept in memory.home.glob("agents/*/*.key.[0-9]*"):
            kept.unlink()

    assert 3 <= kill_at < 99


@given(st.text(max_size=80))
@examples(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_unrelated_file_is_never_used_as_a_key(memory: Memory, tmp_path: Path, text: str) -> None:
    path = tmp_path / "junk.key"
    path.write_bytes(text.encode("utf-8", "surrogatepass"))
    path.chmod(0o600)
    before = path.read_bytes()

    with pytest.raises(CortexError):
        memory.call(AddAgent(name="bob", key_out=str(path)))

    assert path.read_bytes() == before


def test_many_concurrent_rotations_in_one_process_all_succeed(memory: Memory) -> None:
    memory.call(AddAgent(name="bob"))

    answers = memory.call_concurrently([RotateAgentKey(name="bob")] * 16)

    assert {type(answer).__name__ for answer in answers} == {"AgentChange"}
    assert len(memory.call(ShowAgent(name="bob")).keys) == 17
