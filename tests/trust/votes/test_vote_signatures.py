"""Every event must be signed by keys that were valid at its position, and may appear only once."""

from pathlib import Path
from typing import Any

import pytest
import vote_replay
from nacl.signing import SigningKey
from vote_kit import VoteLog, build_varied_log, codes, derive_key, digest_of, forge, public, relink

from cortex.base.progress import ignore_progress
from cortex.ledger.findings import Findings
from cortex.trust.votes import events
from cortex.trust.votes.events import Signed
from cortex.trust.votes.policy import LINEAR
from cortex.trust.votes.verification import key_validity, replay, replay_copy, signatures


@pytest.fixture(scope="module")
def original_log(tmp_path_factory: pytest.TempPathFactory) -> VoteLog:
    return build_varied_log(tmp_path_factory.mktemp("built"))


@pytest.fixture
def log(original_log: VoteLog, tmp_path: Path) -> VoteLog:
    return original_log.copy(tmp_path)


def signed_by(log: VoteLog, **options: Any) -> list[tuple[str, int | None]]:
    """What the integrity and signature passes find, and where."""
    report = log.verify(policy=False, **options)
    return [(finding.code, finding.entry) for finding in report.findings]


def test_each_signature_of_each_event_is_checked(log: VoteLog) -> None:
    report = log.verify()

    # An agent vouched for, a key that another one adds, a new admin key: two signatures each.
    assert report.size + 8 == report.signatures
    assert report.ok


def test_an_edited_signature_is_found_at_its_vote_and_at_its_event(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET signature = zeroblob(64) WHERE id = 20")
    log.edit("UPDATE vote_ledger SET signature = zeroblob(128) WHERE id = 21")
    log.edit("UPDATE vote_ledger SET signature = substr(signature, 2) WHERE id = 22")
    log.edit("UPDATE vote_ledger SET signature = zeroblob(128) WHERE id = 3")
    relink(log, 2)

    found = signed_by(log)

    assert {("EVENT_SIG", 2), ("AGENT_SIG", 19), ("AGENT_SIG", 20), ("AGENT_SIG", 21)} < set(found)
    # The agent of entry 2 was never registered then, and none of its votes count.
    assert {code for code, _ in found} == {"EVENT_SIG", "AGENT_SIG", "KEY_NOT_VALID"}


def test_vote_forged_with_an_unregistered_key_is_found(log: VoteLog) -> None:
    ballot = log.ballot("t0", 1).event
    own = derive_key("mallory")
    told = events.build_message(ballot)

    one = forge(log, Signed(ballot, (own.sign(told).signature,)))
    other = events.Ballot(**{**_members(ballot), "id": _members(log.ballot("t0", 1).event)["id"], "key": public(own)})
    two = forge(log, Signed(other, (own.sign(events.build_message(other)).signature,)))

    assert signed_by(log) == [("AGENT_SIG", one), ("KEY_NOT_VALID", two)]


def _members(event: Any) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__}


def test_a_vote_of_another_agent_with_ones_own_key_is_not_valid(log: VoteLog) -> None:
    ballot = log.ballot("t0", 1, agent="a1")

    idx = forge(log, ballot)

    assert signed_by(log) == [("KEY_NOT_VALID", idx)]


@pytest.mark.parametrize(("name", "number"), [("a1", 0), ("a2", 0), ("u1", 0)], ids=["rotated", "revoked", "all"])
def test_ended_key_is_valid_only_for_earlier_entries(log: VoteLog, name: str, number: int) -> None:
    assert signed_by(log) == []
    log.keys[name] = derive_key(name, number)

    idx = forge(log, log.ballot(name, 3))

    assert signed_by(log) == [("KEY_NOT_VALID", idx)]
    assert signed_by(log, incremental=True) == [("KEY_NOT_VALID", idx)]


@pytest.mark.parametrize(
    "kind",
    [
        "genesis",
        "agent",
        "again",
        "vouched",
        "add",
        "rotate",
        "revoke",
        "known key",
        "trust",
        "admin",
        "policy",
        "resolve",
    ],
)
def test_unauthorized_event_is_not_valid(log: VoteLog, kind: str) -> None:
    own = derive_key("mallory")
    old = derive_key("admin")
    mine = public(own)
    before = public(old)
    change = {"agent": "t0", "by": mine, "custody": "agent", "key": public(derive_key("x")), "projects": ["*"]}
    new = {"agent": "m", "custody": "agent", "projects": ["*"], "admin": None, "trust": "untrusted", "key": mine}
    made: dict[str, tuple[Any, tuple[SigningKey, ...]]] = {
        "genesis": (log.event(events.Genesis, key=mine, policy=LINEAR, vkey="x"), (own,)),
        "agent": (log.event(events.AgentRegistered, **new | {"key": before}), (old,)),
        "again": (log.event(events.AgentRegistered, **new | {"agent": "t0"}), (own,)),
        "vouched": (log.event(events.AgentRegistered, **new | {"admin": before, "trust": "trusted"}), (own, old)),
        "add": (log.event(events.KeyChanged, **change, op="add"), (own, derive_key("x"))),
        "rotate": (log.event(events.KeyChanged, **change | {"by": public(log.admin)}, op="rotate"),
                   (log.admin, derive_key("x"))),
        "revoke": (log.event(events.KeyChanged, **change | {"by": before, "key": public(log.keys["t0"]),
                                                            "custody": None, "projects": None}, op="revoke"), (old,)),
        "known key": (log.event(events.KeyChanged, **change | {"by": public(log.keys["t0"]), "key": before}, op="add"),
                      (log.keys["t0"], old)),
        "trust": (log.event(events.TrustSet, agent="u1", key=before, trust="trusted"), (old,)),
        "admin": (log.event(events.AdminRotated, key=before, new=mine), (old, own)),
        "policy": (log.event(events.PolicySet, key=mine, policy=LINEAR), (own,)),
        "resolve": (log.event(events.FactResolved, fact=log.ballot("t0", 1).event.fact, fact_digest=digest_of(1),
                              key=before, reason_digest=None, truth=1), (old,)),
    }  # fmt: skip
    event, keys = made[kind]

    idx = forge(log, log.sign_event(event, *keys))

    found = {(code, entry) for code, entry in signed_by(log)}
    expected = ("LEAF_FORM", idx) if kind == "genesis" else ("KEY_NOT_VALID", idx)
    # The state row names the admin key and the policy of the last such event.
    assert {one for one in found if one[0] != "TREE_STATE"} == {expected}


def test_key_swapped_in_its_registration_event_fails_the_signature(log: VoteLog) -> None:
    swapped = public(derive_key("mallory"))
    log.edit("UPDATE vote_ledger SET event = replace(event, ?, ?) WHERE id = 2", (public(derive_key("a0")), swapped))
    relink(log, 1)

    assert signed_by(log)[0] == ("EVENT_SIG", 1)


@pytest.mark.parametrize("incremental", [False, True])
def test_replayed_vote_or_event_is_found(log: VoteLog, incremental: bool) -> None:
    assert signed_by(log) == []
    kept = [(signed.event.id, signed) for signed, _ in vote_replay.read_events(log.tx, log.origin)]
    text = log.value("SELECT sql FROM sqlite_schema WHERE name = 'vote_ledger_event'")
    log.tx.execute("DROP INDEX vote_ledger_event")
    vote = next(signed for _, signed in reversed(kept) if isinstance(signed.event, events.Ballot))

    idx = forge(log, vote)
    log.tx.execute(text.replace("UNIQUE ", ""))

    report = log.verify(incremental=incremental, policy=False)
    assert codes(report) == {"SCHEMA", "EVENT_TWICE"}
    assert [finding.entry for finding in report.findings if finding.code == "EVENT_TWICE"] == [idx]


def test_keys_from_the_copy_match_the_leaves_at_every_size(log: VoteLog) -> None:
    tx = log.tx
    origin = log.origin
    size = log.value("SELECT size FROM vote_log")

    with replay_copy.open_copy(None, tx, origin, size, b"", resume=False) as copy:
        replay.check(tx, origin, Findings(), copy, size=size, void=set(), progress=ignore_progress)
        for at in range(1, size + 1):
            assert key_validity.load_keys_at(tx, None, origin, at) == key_validity.load_keys_at(tx, copy.tx, origin, at)


def test_keys_from_an_older_copy_are_updated_from_the_leaves(original_log: VoteLog, tmp_path: Path) -> None:
    log = VoteLog(tmp_path)
    log.agents(2)
    assert log.verify().ok
    log.rotate("a0")
    log.vote("a0", 1)
    assert log.verify(incremental=True, policy=False).ok
    log.vote("a0", 2)

    report = log.verify(incremental=True)

    assert report.findings == []
    assert report.signatures == 1


def test_row_without_a_valid_event_is_skipped(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET event = '[]' WHERE id = 3")
    log.edit("UPDATE vote_ledger SET key = NULL WHERE id = 20")
    log.edit("UPDATE vote_ledger SET fact_id = 'x' WHERE id = 2")
    origin = log.origin
    findings = Findings()

    done = signatures.check(
        log.tx,
        origin,
        findings,
        start=0,
        keys=key_validity.load_keys_at(log.tx, None, origin, 0),
        progress=ignore_progress,
    )

    assert {1, 2, 19} <= done.void
