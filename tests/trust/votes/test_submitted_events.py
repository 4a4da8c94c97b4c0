"""Events signed on another machine are stored unchanged, or refused without storing anything."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
from admitted_facts import admit_voted_proposal
from hypothesis import HealthCheck, given
from hypothesis import settings as examples
from hypothesis import strategies as st
from nacl.signing import SigningKey

from cortex.base import limits
from cortex.base.ids import uuid7
from cortex.errors import (
    BadSignature,
    ClockAhead,
    Conflict,
    CortexError,
    Forbidden,
    Forgotten,
    IdConflict,
    Invalid,
    KeyNotValid,
    NotFound,
    Retracted,
    RevisionConflict,
    TooLarge,
    WrongLog,
)
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.ops.permissions import Permissions
from cortex.trust.ops.agents.agents import AddAgent, ListAgents, ShowAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.submit_event import SubmitEvent, SubmittedEvent
from cortex.trust.votes import policy
from cortex.trust.votes.events import KINDS, Signed, build_message, compute_reason_digest, decode, encode, verify
from cortex.trust.votes.keys import agent_keys
from memory_harness import Memory

ANN = SigningKey(b"a" * 32)
EVE = SigningKey(b"e" * 32)
GLOBS = ["*"]


def public(key: SigningKey) -> str:
    return bytes(key.verify_key).hex()


class Remote:
    """Another machine that knows of a log what `agent show` says of it."""

    def __init__(self, memory: Memory) -> None:
        memory.call(AddAgent(name="bob"))
        self.memory = memory
        self.log = str(memory.call(ListAgents()).origin)
        path = agent_keys.get_admin_path(memory.home, self.log)
        text = path.read_text().split()[3]
        self.admin = SigningKey(agent_keys.decode_seed(text) or b"")
        path.unlink()
        self._number = 0

    def request(self, kind: Any, /, *keys: SigningKey, **members: Any) -> SubmitEvent:
        """A request for a kind of event, signed by `keys`."""
        self._number += 1
        shared = {"at": self.memory.clock.at, "log": self.log, "v": 1}
        shared["id"] = uuid7(0, self._number.to_bytes(10, "big"))
        event = KINDS[kind](**(shared | members))
        told = build_message(event)
        return SubmitEvent(
            kind=kind, event=msgspec.json.decode(encode(event)), sigs=[key.sign(told).signature.hex() for key in keys]
        )

    def agent(self, key: SigningKey, /, *more: SigningKey, **members: Any) -> SubmitEvent:
        usual = {"admin": None, "agent": "ann", "custody": "agent", "key": public(key), "projects": GLOBS}
        return self.request("agent", key, *more, **(usual | {"trust": "untrusted"} | members))

    def key(self, by: SigningKey, key: SigningKey, /, **members: Any) -> SubmitEvent:
        usual = {"agent": "ann", "by": public(by), "custody": "agent", "key": public(key), "op": "add"}
        return self.request("key", by, key, **(usual | {"projects": GLOBS} | members))

    def by_admin(self, kind: Any, /, **members: Any) -> SubmitEvent:
        return self.request(kind, self.admin, key=public(self.admin), **members)

    def resolve(self, fact: str, /, **members: Any) -> SubmitEvent:
        shown = self.memory.call(ShowFact(id=fact)).entry.digest
        usual = {"fact": fact, "fact_digest": shown, "reason_digest": None, "truth": 1}
        return self.by_admin("resolve", **(usual | members))

    def submit(self, request: SubmitEvent) -> SubmittedEvent:
        return self.memory.call(request)

    def size(self) -> int:
        return int(self.memory.sql().execute("SELECT count(*) FROM vote_ledger").fetchone()[0])

    def assert_refused(self, request: Any, kind: type[CortexError], match: str) -> None:
        before = self.size()
        with pytest.raises(kind, match=match) as caught:
            self.memory.call(request)
        assert type(caught.value) is kind
        assert self.size() == before


@pytest.fixture
def remote(memory: Memory) -> Remote:
    return Remote(memory)


def test_an_agent_registers_itself_from_another_machine(remote: Remote) -> None:
    taken = remote.submit(remote.agent(ANN))

    assert taken.kind == "agent"
    assert taken.entry == 2
    assert taken.origin == remote.log
    assert taken.repeated is False
    shown = remote.memory.call(ShowAgent(name="ann"))
    assert shown.level == "untrusted"
    assert shown.keys[0].public == public(ANN)
    assert shown.key_here is None


def test_agent_api_key_submits_only_that_agents_events(remote: Remote) -> None:
    caller = {"actor": "ann", "face": "rest", "grant": Permissions("write", agent="ann", key="k")}
    others = remote.agent(EVE, agent="eve"), remote.by_admin("trust", agent="ann", trust="trusted")

    for request in others:
        with pytest.raises(Forbidden, match="this API key is bound to the agent 'ann'"):
            remote.memory.call(request, **caller)
    taken = remote.memory.call(remote.agent(ANN), **caller)

    assert taken.entry == 2


def test_name_of_an_agent_with_api_keys_cannot_be_claimed(remote: Remote) -> None:
    stranger = {"actor": "eve", "face": "rest", "grant": Permissions("write", key="k", taken=frozenset({"ann"}))}
    admin = {**stranger, "grant": Permissions("admin", key="a", taken=frozenset({"ann"}))}

    with pytest.raises(Forbidden, match="bound to another API key"):
        remote.memory.call(remote.agent(EVE), **stranger)

    assert remote.memory.call(remote.agent(ANN), **admin).entry == 2


def test_repeated_event_is_idempotent_and_a_reused_id_is_refused(remote: Remote) -> None:
    request = remote.agent(ANN)
    first = remote.submit(request)

    again = remote.submit(request)

    assert again.entry == first.entry
    assert again.hash == first.hash
    assert again.at == first.at
    assert again.repeated is True
    other = remote.agent(EVE, agent="eve", id=request.event["id"])
    remote.assert_refused(other, IdConflict, "is already used by another event")


def test_admin_key_holder_vouches_remotely(remote: Remote) -> None:
    remote.submit(remote.agent(ANN, remote.admin, admin=public(remote.admin), trust="standard"))
    before = remote.memory.call(ShowAgent(name="ann")).level
    remote.submit(remote.by_admin("trust", agent="ann", trust="trusted"))

    assert before == "standard"
    assert remote.memory.call(ShowAgent(name="ann")).level == "trusted"


def test_a_ballot_counts_for_an_agent_that_registered_itself(remote: Remote) -> None:
    fact = remote.memory.store("Invoices leave on the 3rd")
    remote.submit(remote.agent(ANN))
    digest = remote.memory.call(ShowFact(id=fact.id)).entry.digest
    ballot = remote.request(
        "vote", ANN, agent="ann", author="tester", fact=fact.id, fact_digest=digest, key=public(ANN), reason_digest=None,
        vote=1,
    )  # fmt: skip

    cast = remote.memory.call(CastVote(id=fact.id, vote=1, ballot=ballot.event, sig=ballot.sigs[0]))

    assert cast.agent == "ann"
    assert cast.custody == "agent"
    assert cast.entry == 3


def test_keys_are_added_rotated_and_revoked_from_another_machine(remote: Remote) -> None:
    remote.submit(remote.agent(ANN))

    remote.submit(remote.key(ANN, EVE))
    remote.submit(remote.key(EVE, SigningKey(b"n" * 32), op="rotate"))
    remote.submit(
        remote.request("key", remote.admin, agent="ann", by=public(remote.admin), custody=None, key=public(ANN),
                       op="revoke", projects=None)
    )  # fmt: skip

    ended = [key.ended for key in remote.memory.call(ShowAgent(name="ann")).keys]
    assert ended == ["revoked", "rotated", None]
    remote.assert_refused(remote.key(ANN, SigningKey(b"m" * 32)), KeyNotValid, "was revoked")


def test_remote_policy_and_admin_key_changes_take_effect(remote: Remote) -> None:
    remote.submit(remote.by_admin("policy", policy=policy.LINEAR))
    remote.submit(remote.request("admin", remote.admin, EVE, key=public(remote.admin), new=public(EVE)))

    assert remote.memory.call(SetPolicy()).policy["rule"] == "linear"
    assert public(EVE) == remote.memory.call(ShowAgent(name="bob")).admin
    remote.assert_refused(remote.by_admin("policy", policy=policy.WEIGHTED), KeyNotValid, "not the admin key")


def test_remote_resolution_applies_and_stores_its_reason(remote: Remote) -> None:
    fact = remote.memory.store("Invoices leave on the 3rd")
    salt = b"s" * 16
    signed = remote.resolve(fact.id, reason_digest=compute_reason_digest(salt, "I looked").hex())
    request = SubmitEvent(kind="resolve", event=signed.event, sigs=signed.sigs, reason="I looked", salt=salt.hex())

    remote.submit(request)

    found = remote.memory.call(ReadVotes(id=fact.id))
    assert found.verdict == "verified"
    assert found.resolved is True
    assert [row[0] for row in remote.memory.sql().execute("SELECT reason FROM vote_reason")] == ["I looked"]


def test_repeated_resolution_does_not_revive_a_forgotten_reason(remote: Remote) -> None:
    fact = remote.memory.store("Invoices leave on the 3rd")
    salt = b"s" * 16
    signed = remote.resolve(fact.id, reason_digest=compute_reason_digest(salt, "I looked").hex())
    request = SubmitEvent(kind="resolve", event=signed.event, sigs=signed.sigs, reason="I looked", salt=salt.hex())
    remote.submit(request)
    remote.memory.call(ForgetFact(id=fact.id))
    remote.memory.sql().execute("DELETE FROM vote_reason")

    again = remote.submit(request)

    assert again.repeated
    assert remote.memory.sql().execute("SELECT reason FROM vote_reason").fetchall() == []


def test_resolution_needs_the_newest_revision_of_an_existing_fact(remote: Remote) -> None:
    revised, retracted, forgotten = (remote.memory.store(text) for text in ("one", "two", "three"))
    requests = [remote.resolve(fact.id) for fact in (revised, retracted, forgotten)]
    remote.memory.call(ReviseFact(id=revised.id, content="one and a half"))
    remote.memory.call(RetractFact(id=retracted.id))
    remote.memory.call(ForgetFact(id=forgotten.id))

    remote.assert_refused(requests[0], RevisionConflict, "does not match revision 2")
    remote.assert_refused(requests[1], Retracted, "was retracted")
    remote.assert_refused(requests[2], Forgotten, "was forgotten")
    nobodys = "00000000-0000-7000-8000-000000000000"
    remote.assert_refused(remote.resolve(revised.id, fact=nobodys), NotFound, "no such fact")


def test_resolution_of_an_admitted_proposal_scores_its_voters(remote: Remote) -> None:
    fact, digest = admit_voted_proposal(remote.memory, "bob")
    before = remote.memory.call(ShowAgent(name="bob")).reputation

    remote.submit(remote.resolve(fact, fact_digest=digest, truth=-1))

    assert remote.memory.call(ShowAgent(name="bob")).reputation < before
    remote.memory.call(ReviseFact(id=fact, content="Invoices leave on the 5th"))
    remote.assert_refused(remote.resolve(fact, fact_digest=digest), RevisionConflict, "does not match revision 3")


def test_invalid_events_are_refused_with_their_error_kind(remote: Remote, memory: Memory) -> None:
    memory.clock.advance(hours=1)
    late = memory.clock.advance(seconds=121)
    memory.clock.advance(seconds=-121)
    other_log = "cortex/votes/0123456789abcdef/fedcba9876543210"

    remote.assert_refused(remote.agent(ANN, log=other_log), WrongLog, "the event is for the log")
    remote.assert_refused(remote.agent(ANN, at=late), ClockAhead, "dated in the future")
    remote.assert_refused(remote.agent(ANN, agent="bob"), Conflict, "agent bob already exists")
    remote.assert_refused(remote.agent(ANN, agent=".."), Invalid, "invalid agent name")
    remote.assert_refused(remote.agent(ANN, custody="server"), Invalid, "cannot have custody server")
    remote.assert_refused(remote.agent(ANN, trust="trusted"), Invalid, "requires the admin key")
    remote.assert_refused(remote.agent(ANN, EVE, admin=public(EVE), trust="trusted"), KeyNotValid, "not the admin key")
    remote.assert_refused(remote.agent(ANN, EVE), BadSignature, "signatures: expected 1, got 2")
    remote.assert_refused(remote.key(ANN, EVE, agent="bob"), KeyNotValid, "does not belong to agent bob")
    remote.assert_refused(remote.key(ANN, EVE), NotFound, "unknown agent ann")
    remote.assert_refused(
        remote.by_admin("policy", policy=policy.Policy(floor_e6=950_000)),
        Invalid,
        "lower the floor or raise the ceiling",
    )
    remote.assert_refused(
        remote.request("trust", EVE, agent="bob", key=public(EVE), trust="trusted"), KeyNotValid, "admin key"
    )


def test_event_two_minutes_ahead_is_accepted(remote: Remote, memory: Memory) -> None:
    ahead = memory.clock.advance(seconds=120)
    memory.clock.advance(seconds=-120)

    assert remote.submit(remote.agent(ANN, at=ahead)).entry == 2


def test_remote_policy_confirms_a_clock_jump_only_if_unchanged(remote: Remote) -> None:
    remote.memory.clock.advance(days=limits.CLOCK_JUMP_DAYS, microseconds=1)

    remote.assert_refused(remote.by_admin("policy", policy=policy.LINEAR), ClockAhead, "more than 30 days after")
    remote.submit(remote.by_admin("policy", policy=policy.WEIGHTED))
    remote.submit(remote.by_admin("policy", policy=policy.LINEAR))

    assert remote.memory.call(SetPolicy()).policy["rule"] == "linear"


def test_key_cannot_delegate_more_projects_than_it_has(remote: Remote) -> None:
    remote.submit(remote.agent(ANN, projects=["mail"]))

    remote.assert_refused(remote.key(ANN, EVE), Forbidden, "sign the change with the admin key")
    remote.assert_refused(remote.key(ANN, EVE, op="rotate"), Forbidden, "sign the change with the admin key")
    remote.submit(remote.key(remote.admin, EVE))


def test_signatures_by_others_or_for_another_kind_are_refused(remote: Remote) -> None:
    fits = remote.agent(ANN)
    foreign = remote.agent(EVE, key=public(ANN))
    trust = remote.by_admin("trust", agent="bob", trust="trusted")

    remote.assert_refused(foreign, BadSignature, "invalid signature by")
    remote.assert_refused(
        SubmitEvent(kind="agent", event=fits.event | {"agent": "ana"}, sigs=fits.sigs),
        BadSignature,
        "invalid signature by",
    )
    remote.assert_refused(
        SubmitEvent(kind="agent", event=trust.event, sigs=trust.sigs), Invalid, "malformed event of kind agent"
    )
    remote.assert_refused(
        SubmitEvent(kind="agent", event=fits.event, sigs=["0" * 128]), BadSignature, "invalid signature by"
    )
    remote.assert_refused(SubmitEvent(kind="agent", event=fits.event, sigs=["0" * 126]), Invalid, "sigs")


@pytest.mark.parametrize("kind", ["genesis", "restored", "vote", ""])
def test_event_kinds_with_their_own_operation_are_refused(remote: Remote, kind: Any) -> None:
    remote.assert_refused(SubmitEvent(kind=kind, event={}, sigs=["0" * 128]), Invalid, "kind")


def test_reason_requires_a_resolution_and_a_salt(remote: Remote) -> None:
    fact = remote.memory.store("Invoices leave on the 3rd")
    agent = remote.agent(ANN)
    signed = remote.resolve(fact.id)

    def make_submission(request: SubmitEvent, **told: str) -> SubmitEvent:
        return SubmitEvent(kind=request.kind, event=request.event, sigs=request.sigs, **told)

    remote.assert_refused(make_submission(agent, reason="x", salt="00" * 16), Invalid, "of kind resolve")
    remote.assert_refused(make_submission(signed, reason="x"), Invalid, "must be passed together")
    remote.assert_refused(
        make_submission(signed, reason="x", salt="00" * 16), Invalid, "does not match the event's signed reason_digest"
    )


@pytest.mark.parametrize(
    ("reason", "kind"),
    [
        ("a\0b", Invalid),
        ("a\x1b[2J", Invalid),
        ("a\rb", Invalid),
        ("a\x85b", Invalid),
        (" \n", Invalid),
        ("\ud800", Invalid),
        ("x" * (limits.REASON_BYTES_MAX + 1), TooLarge),
    ],
    ids=ascii,
)
def test_reason_must_be_printable_and_within_the_size_limit(
    remote: Remote, reason: str, kind: type[CortexError]
) -> None:
    fact = remote.memory.store("Invoices leave on the 3rd")
    signed = remote.resolve(fact.id)

    with pytest.raises(kind, match="reason"):
        remote.memory.call(
            SubmitEvent(kind="resolve", event=signed.event, sigs=signed.sigs, reason=reason, salt="00" * 16)
        )
    with pytest.raises(kind, match="reason"):
        remote.memory.call(ResolveFact(id=fact.id, truth="true", reason=reason))


def test_a_reason_may_have_lines_and_any_script(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    reason = "seen:\n\tон\u00a0сказал 👩\u200d🔬"

    memory.call(ResolveFact(id=fact.id, truth="true", reason=reason))

    told = memory.call(ReadVotes(id=fact.id)).resolution
    assert told is not None
    assert reason == told.reason


def test_a_salt_of_half_a_byte_is_refused(remote: Remote) -> None:
    signed = remote.resolve(remote.memory.store("Invoices leave on the 3rd").id)

    given = SubmitEvent(kind="resolve", event=signed.event, sigs=signed.sigs, reason="x", salt="0" * 33)

    remote.assert_refused(given, Invalid, "salt")


_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=True) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)


@given(st.data())
@examples(max_examples=150, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_junk_is_refused_and_nothing_is_stored(remote: Remote, data: st.DataObject) -> None:
    event = dict(remote.agent(ANN).event)
    event[data.draw(st.sampled_from([*event, "more"]))] = data.draw(_values)
    before = remote.size()

    with pytest.raises(CortexError) as caught:
        remote.memory.call(SubmitEvent(kind="agent", event=event, sigs=["0" * 128]))

    assert caught.value.kind in {"invalid", "bad_signature", "too_large"}
    assert remote.size() == before


def test_documented_example_gives_the_signed_bytes() -> None:
    text = (Path(__file__).parents[3] / "docs" / "reference" / "stored-formats.md").read_text()
    example = text.partition("```python\n")[2].partition("```")[0]
    printed = text.rpartition("```text\n{")[2].partition("```")[0]

    done = subprocess.run([sys.executable, "-c", example], capture_output=True, check=True, text=True)

    assert done.stdout == "{" + printed
    encoded, signature = done.stdout.splitlines()
    signed = Signed(decode("agent", encoded.encode()), (bytes.fromhex(signature),))
    verify(signed, encoded.encode())
