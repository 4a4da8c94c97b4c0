"""Casting votes: counting, error kinds, and the explanations in responses."""

import hashlib
import hmac
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from nacl.signing import SigningKey
from tests.memory_harness import Clock, Memory

from cortex.base.ids import uuid7
from cortex.errors import CortexError, Forbidden
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.permissions import Permissions
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.agents.keys import AddAgentKey
from cortex.trust.ops.agents.signing import read_admin_key
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import events, policy
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AgentRegistered, Ballot, KeyChanged, PolicySet, TrustSet
from cortex.trust.votes.keys.agent_keys import get_receipts_path
from cortex.trust.votes.keys.keyring import EventSigner, sign
from cortex.trust.votes.receipts import receipt_file


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Memory]:
    with Memory(tmp_path / "cortex.db", tmp_path / "home", Clock(), embedder_kind="none") as opened:
        yield opened


class Remote:
    """An agent on another machine, with its key: it signs ballots there."""

    def __init__(self, memory: Memory, name: str, trust: str = "standard", projects: tuple[str, ...] = ("*",)) -> None:
        self.memory = memory
        self.name = name
        memory.call(ReadVotes(id=memory.store(f"for {name}").id))
        self.key = SigningKey(hashlib.sha256(name.encode()).digest())
        self.signer = EventSigner(name, bytes(self.key.verify_key).hex(), "agent", self.key)
        self.register(trust, projects)

    def register(self, trust: str, projects: tuple[str, ...]) -> None:
        context = self.memory.app.context
        log = state(self.memory)
        admin_key = read_admin_key(context, log)
        event = AgentRegistered(
            admin=admin_key.public, agent=self.name, at=self.memory.clock(), custody="agent", id=context.new_id(),
            key=self.signer.public, log=log.origin, projects=sorted(projects), trust=trust, v=1,  # type: ignore[arg-type]
        )  # fmt: skip
        order(self.memory, sign(event, self.signer, admin_key))

    def ballot(self, fact: StoredFact, vote: int = 1, **changes: Any) -> dict[str, Any]:
        shown = self.memory.call(ShowFact(id=fact.id))
        return {
            "agent": self.name,
            "at": self.memory.clock(),
            "author": shown.actor,
            "fact": fact.id,
            "fact_digest": shown.entry.digest,
            "id": self.memory.app.context.new_id(),
            "key": self.signer.public,
            "log": state(self.memory).origin,
            "reason_digest": None,
            "v": 1,
            "vote": vote,
            **changes,
        }

    def vote(self, fact: StoredFact, vote: int = 1, **changes: Any) -> CastVote:
        ballot = self.ballot(fact, vote, **changes)
        told = (
            b"cortex-ballot/v1\n"
            + json.dumps(ballot, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()
        )
        return CastVote(id=fact.id, vote=vote, ballot=ballot, sig=self.key.sign(told).signature.hex())  # type: ignore[arg-type]


def state(memory: Memory) -> logs.Log:
    found = memory._runner.run(memory.app.context.database.read(logs.read_state))
    if found is None:
        first = memory.store("the first of all")
        memory.call(CastVote(id=first.id, vote=0, agent="opener"))
        return state(memory)
    return found


def order(memory: Memory, *signed: events.Signed) -> None:
    at = memory.clock()
    journal = memory.app.context.journal
    memory._runner.run(
        journal.commit_events(lambda tx: Proposal(EventsOrdered(at=at, events=signed), lambda tx, done: None))
    )


def vouch_for(memory: Memory, *names: str, trust: str = "standard") -> None:
    """Let agents whose keys the server keeps be vouched for."""
    context = memory.app.context
    fact = memory.store("to be registered by")
    for name in names:
        memory.call(CastVote(id=fact.id, vote=0, agent=name))
        log = state(memory)
        key = read_admin_key(context, log)
        event = TrustSet(
            agent=name,
            at=memory.clock(),
            id=context.new_id(),
            key=key.public,
            log=log.origin,
            trust=trust,
            v=1,  # type: ignore[arg-type]
        )
        order(memory, sign(event, key))


def read_state(memory: Memory) -> tuple[int, bytes, int]:
    """Everything that a refused vote must leave as it is."""
    log = state(memory)
    reasons = memory.sql().execute("SELECT count(*) FROM vote_reason").fetchone()
    return log.size, log.head, reasons[0]  # type: ignore[index]


def catch_refusal(memory: Memory, request: CastVote) -> str:
    before = read_state(memory)
    with pytest.raises(CortexError) as caught:
        memory.call(request)
    assert read_state(memory) == before
    assert caught.value.hint
    return caught.value.kind


def test_three_vouched_agents_verify_a_fact(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann", "bob", "cas")

    answers = [memory.call(CastVote(id=fact.id, vote=1, agent=name)) for name in ("ann", "bob", "cas")]

    assert [answer.verdict for answer in answers] == ["none", "none", "verified"]
    assert [answer.weight for answer in answers] == [1.098612] * 3
    assert answers[-1].sigma == 3.295836
    assert memory.call(ShowFact(id=fact.id)).verdict == "verified"
    assert round(answers[-1].consensus_score, 6) == 1.928571
    assert answers[-1].missing == []
    assert (answers[0].missing) == [
        "2 more vouched agents of positive weight (3 needed)",
        "1.846 more weight on one side (2.944 needed)",
    ]


def test_disputed_fact_is_found_but_not_recalled(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann", "bob", "cas")
    for name in ("ann", "bob", "cas"):
        memory.call(CastVote(id=fact.id, vote=-1, agent=name, reason=f"{name} saw another date"))

    hit = memory.call(SearchFacts(query="invoices")).hits[0].fact
    briefing = memory.call(Recall(query="invoices"))
    shown = memory.call(ShowFact(id=fact.id))

    assert hit.verdict == "disputed"
    assert hit.consensus_score == 0.071429
    assert briefing.facts == []
    assert [v.reason for v in shown.votes] == ["ann saw another date", "bob saw another date", "cas saw another date"]


def test_resolution_overrides_votes(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann", "bob", "cas")
    for name in ("ann", "bob", "cas"):
        memory.call(CastVote(id=fact.id, vote=1, agent=name))

    settled = memory.call(ResolveFact(id=fact.id, truth="false", reason="the contract says the 5th"))
    opened = memory.call(ResolveFact(id=fact.id, truth="open"))

    assert settled.verdict == "disputed"
    assert settled.resolved is True
    assert settled.consensus_score == 0.0
    assert settled.judged == 3
    assert opened.verdict == "verified"
    assert opened.resolved is False
    assert opened.judged == 0


def test_votes_of_unknown_agents_have_no_weight_and_explain_why(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")

    answer = memory.call(CastVote(id=fact.id, vote=1, agent="stranger"))
    shown = memory.call(ReadVotes(id=fact.id)).votes[0]

    assert answer.weight == 0.0
    assert answer.contribution == 0.0
    assert answer.level == "untrusted"
    assert answer.custody == "server"
    assert answer.why_zero is not None
    assert "the agent is untrusted" in answer.why_zero
    assert shown.why_zero == answer.why_zero
    assert shown.vote_id == answer.vote_id
    assert shown.custody == "server"


def test_hundred_concurrent_votes_score_eleven_under_the_linear_rule(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    log = state(memory)
    context = memory.app.context
    key = read_admin_key(context, log)
    event = PolicySet(memory.clock(), context.new_id(), key.public, log.origin, policy.LINEAR, 1)
    order(memory, sign(event, key))

    answers = memory.call_concurrently([CastVote(id=fact.id, vote=1, agent=f"agent-{number}") for number in range(100)])

    assert [max(answer.consensus_score for answer in answers), len({a.entry for a in answers})] == [11.0, 100]
    assert memory.call(ReadVotes(id=fact.id)).consensus_score == 11.0
    assert memory.call(ReadVotes(id=fact.id)).verdict == "verified"


def test_a_vote_replaces_the_one_before_and_the_ledger_keeps_both(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann")
    size = state(memory).size

    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(CastVote(id=fact.id, vote=-1, agent="ann"))
    withdrawn = memory.call(CastVote(id=fact.id, vote=0, agent="ann"))

    assert state(memory).size == size + 3
    assert withdrawn.sigma == 0.0
    assert withdrawn.why_zero == "the vote was withdrawn"
    assert [vote.vote for vote in memory.call(ReadVotes(id=fact.id)).votes] == [0]


def test_repeated_vote_id_is_idempotent(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann")
    request = CastVote(id=fact.id, vote=1, agent="ann", reason="seen", vote_id=uuid7(1_000_000))

    first = memory.call(request)
    size = state(memory).size
    memory.clock.advance(hours=1)
    memory.call(ReviseFact(id=fact.id, content="Invoices are sent on the 4th"))
    again = memory.call(request)

    assert state(memory).size == size
    assert again.entry == first.entry
    assert again.hash == first.hash
    assert again.repeated is True
    assert "that vote was on an earlier revision; the score is for the newest revision" in again.notes


CHANGES: list[dict[str, Any]] = [
    {"vote": -1},
    {"agent": "bob"},
    {"reason": "another"},
    {"reason": None},
    {"id": "other"},
]


@pytest.mark.parametrize("change", CHANGES)
def test_the_same_vote_id_with_other_content_is_a_conflict(memory: Memory, change: dict[str, Any]) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    other = memory.store("another one")
    vouch_for(memory, "ann", "bob")
    request = {"id": fact.id, "vote": 1, "agent": "ann", "reason": "seen", "vote_id": uuid7(1_000_000)}
    memory.call(CastVote(**request))  # type: ignore[arg-type]

    kind = catch_refusal(memory, CastVote(**(request | {k: other.id if k == "id" else v for k, v in change.items()})))  # type: ignore[arg-type]

    assert kind == "id_conflict"


def test_two_requests_with_one_vote_id_at_once_are_one_vote(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann")
    size = state(memory).size
    vote_id = uuid7(1_000_000)

    answers = memory.call_concurrently([CastVote(id=fact.id, vote=1, agent="ann", vote_id=vote_id) for _ in range(8)])

    assert state(memory).size == size + 1
    assert len({answer.entry for answer in answers}) == 1
    assert sorted(answer.repeated for answer in answers) == [False] + [True] * 7


def test_unvotable_facts_have_distinct_error_kinds(memory: Memory) -> None:
    forgotten, retracted, kept = (memory.store(f"fact number {number}") for number in range(3))
    vouch_for(memory, "ann")
    memory.call(ForgetFact(id=forgotten.id))
    memory.call(RetractFact(id=retracted.id))

    kinds = [
        catch_refusal(memory, CastVote(id=forgotten.id, vote=1, agent="ann")),
        catch_refusal(memory, CastVote(id=retracted.id, vote=1, agent="ann")),
        catch_refusal(memory, CastVote(id="01999999-9999-7999-8999-999999999999", vote=1, agent="ann")),
        catch_refusal(memory, CastVote(id=kept.id, vote=1, agent="ann", revision=2)),
    ]

    assert kinds == ["forgotten", "retracted", "not_found", "revision_conflict"]


def test_a_signed_ballot_is_counted_with_a_promise(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    remote = Remote(memory, "ann")

    answer = memory.call(remote.vote(fact))

    assert answer.weight == 1.098612
    assert answer.custody == "agent"
    assert answer.repeated is False
    assert answer.promise is not None
    assert answer.promise.startswith(f"cortex-promise/v1\n{answer.origin}\n{answer.entry}\n")


def test_resent_ballot_returns_its_original_entry(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    request = Remote(memory, "ann").vote(fact)

    first = memory.call(request)
    memory.call(ReviseFact(id=fact.id, content="Invoices are sent on the 4th"))
    again = memory.call(request)

    assert again.entry == first.entry
    assert again.hash == first.hash
    assert again.repeated is True


def test_invalid_ballots_have_distinct_error_kinds(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    ann = Remote(memory, "ann")
    bob = Remote(memory, "bob", projects=("billing-*",))
    good = ann.vote(fact)
    assert good.ballot is not None
    first = memory.call(ann.vote(fact, id=uuid7(1_000_000)))
    later = "2026-03-02T09:02:01.000000Z"

    kinds = {
        "another log": catch_refusal(memory, ann.vote(fact, log="cortex/votes/0000000000000000/0000000000000000")),
        "a clock ahead": catch_refusal(memory, ann.vote(fact, at=later)),
        "another author": catch_refusal(memory, ann.vote(fact, author="somebody")),
        "another text": catch_refusal(memory, ann.vote(fact, fact_digest="ab" * 32)),
        "another agent's key": catch_refusal(memory, ann.vote(fact, agent="bob")),
        "no agent": catch_refusal(memory, ann.vote(fact, agent="nobody")),
        "a changed ballot": catch_refusal(memory, CastVote(id=fact.id, vote=1, ballot=good.ballot | {"v": 1, "id": uuid7(5)}, sig=good.sig)),
        "another project": catch_refusal(memory, bob.vote(fact)),
        "an id that was taken": catch_refusal(memory, ann.vote(fact, -1, id=first.vote_id)),
        "a member too many": catch_refusal(memory, ann.vote(fact, extra=1)),
        "a vote of two": catch_refusal(memory, CastVote(id=fact.id, vote=1, ballot=good.ballot | {"vote": 2}, sig=good.sig)),
    }  # fmt: skip

    assert kinds == {
        "another log": "wrong_log",
        "a clock ahead": "clock_ahead",
        "another author": "invalid",
        "another text": "revision_conflict",
        "another agent's key": "key_not_valid",
        "no agent": "not_found",
        "a changed ballot": "bad_signature",
        "another project": "forbidden",
        "an id that was taken": "id_conflict",
        "a member too many": "invalid",
        "a vote of two": "invalid",
    }


def test_clock_two_minutes_ahead_is_accepted(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")

    answer = memory.call(Remote(memory, "ann").vote(fact, at="2026-03-02T09:02:00.000000Z"))

    assert memory.clock() == answer.at


def test_an_outdated_ballot_is_a_revision_conflict(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    request = Remote(memory, "ann").vote(fact)
    memory.call(ReviseFact(id=fact.id, content="Invoices are sent on the 4th"))

    assert catch_refusal(memory, request) == "revision_conflict"


def test_revoked_and_rotated_keys_sign_nothing_any_more(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    ann = Remote(memory, "ann")
    bob = Remote(memory, "bob")
    context = memory.app.context
    log = state(memory)
    key = read_admin_key(context, log)
    new = SigningKey(b"n" * 32)
    fresh = EventSigner("bob", bytes(new.verify_key).hex(), "agent", new)
    revoked = KeyChanged(
        "ann", memory.clock(), key.public, None, context.new_id(), ann.signer.public, log.origin, "revoke", None, 1
    )
    rotated = KeyChanged(
        "bob",
        memory.clock(),
        bob.signer.public,
        "agent",
        context.new_id(),
        fresh.public,
        log.origin,
        "rotate",
        ["*"],
        1,
    )
    order(memory, sign(revoked, key), sign(rotated, bob.signer, fresh))

    kinds = [catch_refusal(memory, ann.vote(fact)), catch_refusal(memory, bob.vote(fact))]
    bob.key = new
    bob.signer = fresh

    assert kinds == ["key_not_valid", "key_not_valid"]
    assert memory.call(bob.vote(fact)).weight == 1.098612


def test_month_long_clock_jump_needs_admin_confirmation(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann")
    memory.clock.advance(days=31)

    kind = catch_refusal(memory, CastVote(id=fact.id, vote=1, agent="ann"))
    log = state(memory)
    context = memory.app.context
    key = read_admin_key(context, log)
    order(memory, sign(PolicySet(memory.clock(), context.new_id(), key.public, log.origin, policy.WEIGHTED, 1), key))

    assert kind == "clock_ahead"
    assert memory.call(CastVote(id=fact.id, vote=1, agent="ann")).weight == 1.098612


def test_batch_is_atomic(memory: Memory) -> None:
    facts = [memory.store(f"fact number {number}") for number in range(3)]
    vouch_for(memory, "ann")
    memory.call(RetractFact(id=facts[1].id))
    before = read_state(memory)

    with pytest.raises(CortexError, match=r"votes\[1\]: fact") as caught:
        memory.call(CastVotes(votes=[NewVote(id=fact.id, vote=1, agent="ann") for fact in facts]))
    counted = memory.call(CastVotes(votes=[NewVote(id=fact.id, vote=1, agent="ann") for fact in (facts[0], facts[2])]))

    assert caught.value.kind == "retracted"
    assert [vote.entry for vote in counted.votes] == [before[0], before[0] + 1]


def test_reasons_are_forgotten_with_the_fact(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    memory.call(CastVote(id=fact.id, vote=-1, agent="ann", reason="the ledger of accounts says the fifth of the month"))

    receipt = memory.call(ForgetFact(id=fact.id))

    assert [(receipt.state, receipt.residue)] == [("scrubbed", 0)]
    assert memory.sql().execute("SELECT count(*) FROM vote_reason").fetchone() == (0,)
    assert b"ledger of accounts" not in memory.path.read_bytes()


def test_a_reason_is_bound_by_a_salted_digest(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    remote = Remote(memory, "ann")
    salt = b"s" * 16
    digest = hmac.new(salt, b"cortex-reason/v1\nseen it", hashlib.sha256).hexdigest()
    request = remote.vote(fact, reason_digest=digest)
    assert request.ballot is not None

    wrong = catch_refusal(
        memory, CastVote(id=fact.id, vote=1, ballot=request.ballot, sig=request.sig, reason="another", salt=salt.hex())
    )
    memory.call(CastVote(id=fact.id, vote=1, ballot=request.ballot, sig=request.sig, reason="seen it", salt=salt.hex()))

    assert wrong == "invalid"
    assert [vote.reason for vote in memory.call(ReadVotes(id=fact.id)).votes] == ["seen it"]


def test_vote_on_ones_own_fact_notes_that_it_earns_nothing(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "tester")

    answer = memory.call(CastVote(id=fact.id, vote=1, agent="tester"))

    assert answer.notes == ["an author earns no reputation by voting on its own fact"]


def test_cannot_vote_as_an_agent_whose_key_is_elsewhere(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    Remote(memory, "ann")

    with pytest.raises(Forbidden, match="no key of agent ann is on this machine"):
        memory.call(CastVote(id=fact.id, vote=1, agent="ann"))


def test_an_agents_own_key_leaves_it_a_receipt(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    remote = Remote(memory, "ann")
    file = tmp_path / "ann.key"
    log = state(memory)
    file.write_text(remote.key.encode().hex())
    file.chmod(0o600)

    answer = memory.call(CastVote(id=fact.id, vote=1, agent="ann", key=str(file)))
    kept = list(receipt_file.read(get_receipts_path(memory.home, log.origin, "ann")))

    assert [(one.id, one.idx, one.promise) for one in kept] == [(answer.vote_id, answer.entry, answer.promise)]
    event = events.decode("vote", json.dumps(kept[0].ballot, separators=(",", ":"), sort_keys=True).encode())
    assert isinstance(event, Ballot)
    events.verify(events.Signed(event, (bytes.fromhex(kept[0].sig),)))


def test_concurrent_votes_are_each_stored_once(memory: Memory) -> None:
    facts = [memory.store(f"fact number {number}") for number in range(10)]
    vouch_for(memory, *(f"agent-{number}" for number in range(8)))
    size = state(memory).size
    requests = [CastVote(id=facts[n % 10].id, vote=1, agent=f"agent-{n % 8}") for n in range(400)]

    answers = memory.call_concurrently(requests)

    assert sorted(answer.entry for answer in answers) == list(range(size, size + 400))
    assert state(memory).size == size + 400
    assert len({answer.vote_id for answer in answers}) == 400


def test_duplicate_id_in_a_batch_is_refused(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    before = read_state(memory)

    with pytest.raises(CortexError, match="duplicate vote_id in the batch"):
        memory.call(CastVotes(votes=[NewVote(id=fact.id, vote=1, vote_id=uuid7(5, b"1" * 10)) for _ in range(2)]))

    assert read_state(memory) == before


def test_older_ballot_does_not_replace_a_newer_one(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    remote = Remote(memory, "ann")
    withheld = remote.vote(fact, 1)
    memory.clock.advance(minutes=1)
    memory.call(remote.vote(fact, -1))

    assert catch_refusal(memory, withheld) == "conflict"
    assert [vote.vote for vote in memory.call(ReadVotes(id=fact.id)).votes] == [-1]


def test_batch_detects_id_conflicts_like_a_single_vote(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    other = memory.store("another one")
    remote = Remote(memory, "ann")
    first = remote.vote(fact)
    memory.call(first)
    assert first.ballot is not None
    memory.clock.advance(seconds=1)
    second = remote.vote(fact, id=first.ballot["id"])
    before = read_state(memory)

    with pytest.raises(CortexError) as caught:
        memory.call(
            CastVotes(
                votes=[
                    NewVote(id=fact.id, vote=1, ballot=second.ballot, sig=second.sig),
                    NewVote(id=other.id, vote=1, agent="bob"),
                ]
            )
        )

    assert caught.value.kind == "id_conflict"
    assert read_state(memory) == before


def test_client_claimed_name_cannot_use_an_agents_own_key(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    memory.call(AddAgent(name="auditor"))
    before = read_state(memory)

    with pytest.raises(Forbidden, match="the client's claim to that name is unverified"):
        memory.call(CastVote(id=fact.id, vote=1), actor="auditor", claimed=True)
    counted = memory.call(CastVote(id=fact.id, vote=1), actor="some-client", claimed=True)

    assert state(memory).size == before[0] + 2
    assert counted.custody == "server"


def test_general_api_key_cannot_use_an_agents_own_key(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    memory.call(AddAgent(name="auditor"))
    caller = {"actor": "team", "face": "rest", "claimed": True, "grant": Permissions("write", key="k")}
    before = read_state(memory)

    for request in (
        CastVote(id=fact.id, vote=1, agent="auditor"),
        CastVotes(votes=[NewVote(id=fact.id, vote=1), NewVote(id=fact.id, vote=1, agent="auditor")]),
    ):
        with pytest.raises(Forbidden, match="cannot vote as agent auditor: it has its own key") as caught:
            memory.call(request, **caller)
        assert caught.value.hint == "use an API key of that agent: `cortex key create --name auditor --agent auditor`"

    assert read_state(memory) == before


def test_agent_api_key_votes_only_as_that_agent(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    memory.call(AddAgent(name="auditor"))
    eve = Remote(memory, "eve")
    caller = {"actor": "auditor", "face": "rest", "grant": Permissions("write", agent="auditor", key="k")}
    before = read_state(memory)

    for request in (
        CastVote(id=fact.id, vote=1, agent="eve"),
        eve.vote(fact),
        CastVotes(votes=[NewVote(id=fact.id, vote=1), NewVote(id=fact.id, vote=1, agent="eve")]),
    ):
        with pytest.raises(Forbidden, match="cannot act as 'eve': this API key is bound to the agent 'auditor'"):
            memory.call(request, **caller)
    assert read_state(memory) == before
    counted = memory.call(CastVote(id=fact.id, vote=1), **caller)

    assert counted.agent == "auditor"
    assert counted.custody == "agent"


def test_a_revoked_agent_gets_no_key_until_it_has_a_level_again(memory: Memory, tmp_path: Path) -> None:
    memory.call(AddAgent(name="ann"))
    memory.call(RevokeAgent(name="ann"))

    with pytest.raises(CortexError, match="was revoked") as caught:
        memory.call(AddAgentKey(name="ann", out=str(tmp_path / "ann.key")))
    memory.call(TrustAgent(name="ann", level="untrusted"))
    memory.call(AddAgentKey(name="ann", out=str(tmp_path / "more.key")))

    assert caught.value.kind == "conflict"


def test_names_that_differ_by_case_alone_are_one_name(memory: Memory) -> None:
    memory.call(AddAgent(name="Auditor"))

    with pytest.raises(CortexError, match="agent Auditor already exists"):
        memory.call(AddAgent(name="auditor"))


def test_name_in_another_letter_case_suggests_the_registered_agent(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    memory.call(AddAgent(name="reviewer"))
    keys = sorted(memory.home.rglob("*.key"))

    with pytest.raises(CortexError, match="unknown agent Reviewer; the existing agent is spelled reviewer") as caught:
        memory.call(CastVote(id=fact.id, vote=1, agent="Reviewer"))

    assert caught.value.kind == "not_found"
    assert caught.value.hint == "vote with `--agent reviewer`"
    assert keys == sorted(memory.home.rglob("*.key"))


def test_repeated_resolution_does_not_rescore_voters(memory: Memory) -> None:
    fact = memory.store("Invoices are sent on the 3rd")
    vouch_for(memory, "ann")
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))

    judged = [memory.call(ResolveFact(id=fact.id, truth=truth)).judged for truth in ("true", "true", "false")]

    assert judged == [1, 0, 1]


def test_policy_change_does_not_confirm_the_clock(memory: Memory) -> None:
    state(memory)
    memory.clock.advance(days=31)

    with pytest.raises(CortexError, match="confirm-clock") as caught:
        memory.call(SetPolicy(rule="linear"))

    assert caught.value.kind == "clock_ahead"
