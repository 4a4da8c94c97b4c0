"""Verification that reuses an earlier run finds the same as a full one. Also covers the earlier design's formats."""

import hashlib

import pytest
from vote_kit import VoteLog, derive_key

from cortex.base import limits
from cortex.ledger import checkpoint
from cortex.requests import CastVote, VerifyVotes
from cortex.trust.ops.verification import votes_log
from web import Web


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr(votes_log, "REUSED_ENTRIES_MIN", 3)
    monkeypatch.setattr(limits, "VOTE_BATCH_LEAVES", 2)


@pytest.fixture
def log(tmp_path):
    made = VoteLog(tmp_path)
    for name in made.agents(3):
        made.vote(name, 1)
    made.seal()
    assert made.verify().ok
    made.vote("a0", 2)
    return made


@pytest.fixture
def voted_memory(memory):
    fact = memory.store("Invoices leave on the 3rd")
    for agent in ("ana", "ben"):
        memory.call(CastVote(id=fact.id, vote=1, agent=agent))
    return memory


def test_only_new_signatures_are_checked_and_every_entry_is_read(log):
    report = log.verify(reuse=True)

    assert report.ok is True
    assert report.reused == 7
    assert report.signatures == 1
    assert report.checked_from == 0


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE vote_ledger SET vote = -1 WHERE id = 5",
        "UPDATE vote_ledger SET signature = zeroblob(64) WHERE id = 5",
        "UPDATE vote_current SET vote = -1 WHERE agent = 'a1'",
        "UPDATE vote_agent SET level = 'trusted' WHERE name = 'a2'",
        "DELETE FROM vote_ledger WHERE id > 5",
    ],
)
def test_changes_to_verified_entries_are_found(log, change):
    log.edit(change)

    assert [] != log.verify(reuse=True).findings == log.verify().findings


def test_a_new_forged_vote_is_found(log):
    log.put(log.sign_event(log.ballot("a1", 3).event, derive_key("stranger")))

    assert [] != log.verify(reuse=True).findings == log.verify().findings


def test_each_pass_is_timed_and_full_reuses_nothing(voted_memory):
    first, again, full = (voted_memory.call(VerifyVotes(full=full)) for full in (False, False, True))

    assert list(again.pass_ms) == ["integrity", "schema", "structure", "signatures", "policy", "text", "outside"]
    assert first.reused == 0
    assert again.reused == first.size
    assert full.reused == 0
    assert again.signatures == 0
    assert full.signatures == first.signatures
    runs = voted_memory.sql().execute("SELECT DISTINCT status, details FROM vote_integrity_checks")
    assert runs.fetchall() == [("ok", "[]")]


def test_a_batch_is_signed_as_soon_as_it_is_complete(voted_memory):
    note, root, vkey = (
        voted_memory.sql().execute("SELECT signature, root_hash, vkey FROM vote_merkle_roots, vote_log").get
    )

    assert checkpoint.verify_text(note, [vkey]).endswith(f"\n{checkpoint.encode_base64(root)}\n")


def test_a_timestamp_reaches_the_batches_that_its_checkpoint_covers(log):
    log.tx.execute("UPDATE vote_checkpoints SET external_proof = x'01'")

    assert log.tx.execute("SELECT external_proof FROM vote_merkle_roots ORDER BY id").get == [b"\1", None]


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({}, "votes.json"),
        ({"json": {"format": "json"}, "headers": {"accept": "application/json"}}, "votes.json"),
        ({"json": {"format": "csv"}}, "votes.csv"),
    ],
)
def test_export_without_a_path_is_returned_in_the_response(voted_memory, options, name):
    answer = Web(voted_memory).ask("POST", "/v1/vote-ledger/export", **options)

    noted = voted_memory.sql().execute("SELECT filename, file_hash, exported_by FROM vote_audit_exports").get
    assert (name, hashlib.sha256(answer.content).hexdigest(), "everything") == noted
    assert answer.headers["content-disposition"].endswith(name)
