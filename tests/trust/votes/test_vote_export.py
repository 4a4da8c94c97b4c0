"""Exports of the vote ledger: their content, offline verification, and the export history."""

import csv
import hashlib
import json
import zipfile
from pathlib import Path

import apsw
import pytest

from cortex import verify
from cortex.admin.database_file import InitNode
from cortex.errors import Conflict, CortexError, Invalid, NotFound, Unavailable
from cortex.trust.ops.ledger.ledger import ProveFact
from cortex.trust.ops.ledger.verify_external import VerifyExternal
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.exports import ExportedVotes, ExportVotes, ListVoteExports
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.log import InitVoteLog, MakeVoteCheckpoint
from cortex.trust.votes.keys import agent_keys
from memory_harness import Memory


@pytest.fixture
def voted_memory(memory: Memory) -> Memory:
    """Three votes by two agents, one of which keeps receipts."""
    fact = memory.store("one")
    origin = memory.call(InitVoteLog()).origin
    agent_keys.make(agent_keys.get_agent_path(memory.home, origin, "ann"), "ann", origin)
    memory.call(CastVote(id=fact.id, vote=1, agent="ann", reason="a reason that stays here"))
    memory.call(CastVote(id=fact.id, vote=-1, agent="bob"))
    memory.call(CastVote(id=fact.id, vote=0, agent="ann"))
    return memory


def export_votes(memory: Memory, path: Path) -> ExportedVotes:
    return memory.call(ExportVotes(path=str(path)))


@pytest.mark.parametrize("name", ["votes", "votes.zip", "votes.json"])
def test_an_export_is_found_valid_by_the_offline_verifier(voted_memory: Memory, tmp_path: Path, name: str) -> None:
    made = export_votes(voted_memory, tmp_path / name)
    (tmp_path / "trust").write_text("\n".join(made.trust) + "\n")
    origin = made.origin
    kept = agent_keys.get_receipts_path(voted_memory.home, origin, "ann")

    report = voted_memory.call(
        VerifyExternal(path=str(tmp_path / name), trust=str(tmp_path / "trust"), receipts=[str(kept)])
    )

    assert report.status == "valid"
    assert report.entries == 6
    assert report.origin == origin


def test_tampered_export_is_detected(voted_memory: Memory, tmp_path: Path) -> None:
    export_votes(voted_memory, tmp_path / "votes.json")
    text = (tmp_path / "votes.json").read_text()
    (tmp_path / "votes.json").write_text(text.replace('\\"vote\\":-1', '\\"vote\\":1'))

    report = voted_memory.call(VerifyExternal(path=str(tmp_path / "votes.json")))

    assert "AGENT_SIG" in {finding["code"] for finding in report.findings}


def test_no_reason_is_in_an_export(voted_memory: Memory, tmp_path: Path) -> None:
    for name in ("votes", "votes.json", "votes.csv"):
        export_votes(voted_memory, tmp_path / name)

    files = [path for path in tmp_path.rglob("votes*") if path.is_file()] + list((tmp_path / "votes").iterdir())
    assert not any(b"stays here" in path.read_bytes() for path in files)


def test_a_table_has_a_row_for_each_entry_and_no_formulas(voted_memory: Memory, tmp_path: Path) -> None:
    export_votes(voted_memory, tmp_path / "votes.csv")

    with (tmp_path / "votes.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    assert [row["kind"] for row in rows] == ["genesis", "agent", "vote", "agent", "vote", "vote"]
    assert [row["vote"] for row in rows if row["kind"] == "vote"] == ["1", "-1", "0"]
    assert [(str(at), str(at + 1)) for at in range(6)] == [(row["idx"], row["id"]) for row in rows]
    assert not any(value.startswith(("=", "+", "@")) for row in rows for value in row.values())


def test_each_export_is_recorded_with_its_hash(voted_memory: Memory, tmp_path: Path) -> None:
    made = [export_votes(voted_memory, tmp_path / name) for name in ("votes.zip", "folder")]

    listed = voted_memory.call(ListVoteExports())

    whole = hashlib.sha256((tmp_path / "votes.zip").read_bytes()).hexdigest()
    parts = [(tmp_path / "folder" / name).read_bytes() for name in ("leaves.jsonl", "checkpoints.jsonl")]
    assert [whole, hashlib.sha256(b"".join(parts)).hexdigest()] == [each.digest for each in made]
    assert [each.digest for each in reversed(made)] == [each.digest for each in listed.exports]
    assert {(each.actor, each.entries, each.root) for each in listed.exports} == {("tester", 6, made[0].root)}
    assert voted_memory.call(ListVoteExports(limit=1)).more == 1


def test_export_to_an_existing_file_is_refused_and_not_recorded(voted_memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "votes.zip").write_text("mine")

    with pytest.raises(Conflict):
        export_votes(voted_memory, tmp_path / "votes.zip")

    assert (tmp_path / "votes.zip").read_text() == "mine"
    assert voted_memory.call(ListVoteExports()).exports == []


def test_interrupted_export_is_listed_as_unfinished(voted_memory: Memory, tmp_path: Path) -> None:
    export_votes(voted_memory, tmp_path / "votes.zip")
    with voted_memory.sql() as connection:
        connection.execute(
            "CREATE TRIGGER fails BEFORE UPDATE ON vote_audit_exports BEGIN SELECT raise(ABORT, 'no'); END"
        )

    with pytest.raises((CortexError, apsw.Error)):
        export_votes(voted_memory, tmp_path / "other.zip")

    assert (tmp_path / "other.zip").exists()
    listed = voted_memory.call(ListVoteExports()).exports
    assert [(each.path, each.digest is None) for each in listed] == [
        (str(tmp_path / "other.zip"), True),
        (str(tmp_path / "votes.zip"), False),
    ]


def test_an_export_that_could_not_be_written_is_not_listed(voted_memory: Memory, tmp_path: Path) -> None:
    with pytest.raises(Unavailable):
        export_votes(voted_memory, tmp_path / "nowhere" / "votes.zip")

    assert voted_memory.call(ListVoteExports()).exports == []


def test_unknown_export_format_is_refused(voted_memory: Memory, tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"unknown export format \.odt"):
        export_votes(voted_memory, tmp_path / "votes.odt")


def test_a_file_without_votes_has_nothing_to_export(memory: Memory, tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="no vote ledger"):
        export_votes(memory, tmp_path / "votes.zip")

    assert not (tmp_path / "votes.zip").exists()


def test_the_same_state_gives_the_same_document(voted_memory: Memory, tmp_path: Path) -> None:
    first = export_votes(voted_memory, tmp_path / "one.json")

    second = export_votes(voted_memory, tmp_path / "two.json")

    assert first.digest == second.digest
    document = json.loads((tmp_path / "one.json").read_text())
    assert document["format"] == "cortex-ledger/v2"
    assert document["log"] == "votes"
    assert len(document["leaves"]) == 6


def test_an_archive_holds_the_leaves_and_checkpoints_alone(voted_memory: Memory, tmp_path: Path) -> None:
    export_votes(voted_memory, tmp_path / "votes.zip")

    with zipfile.ZipFile(tmp_path / "votes.zip") as archive:
        assert set(archive.namelist()) == {"README.md", "format", "leaves.jsonl", "checkpoints.jsonl"}
        assert "for a vote ledger also `genesis <hash>`" in " ".join(archive.read("README.md").decode().split())


def test_a_proof_of_a_vote_is_found_valid_by_the_offline_verifier(voted_memory: Memory, tmp_path: Path) -> None:
    head = voted_memory.call(MakeVoteCheckpoint())
    (tmp_path / "trust").write_text(f"log {head.vkey}\n")
    for number, entry in enumerate(("2", "4")):
        voted_memory.call(ProveVote(vote=entry, output=str(tmp_path / f"{number}.json")))

    reports = [
        voted_memory.call(VerifyExternal(path=str(tmp_path / f"{number}.json"), trust=str(tmp_path / "trust")))
        for number in range(2)
    ]

    assert [report.status for report in reports] == ["valid", "valid"]


def test_fact_proof_and_vote_proof_share_disclosed_fields(voted_memory: Memory, tmp_path: Path) -> None:
    trust = tmp_path / "trust"
    trust.write_text("\n".join(voted_memory.call(InitNode()).trust))
    vote = voted_memory.call(ProveVote(vote="2", output=str(tmp_path / "vote.json")))
    voted_memory.call(ProveFact(id=json.loads(vote.leaf)["event"]["fact"], output=str(tmp_path / "fact.json")))

    told = [verify.verify_path(tmp_path / f"{name}.json", trust).disclosed for name in ("fact", "vote")]

    same = [{name: each[name] for name in ("fact", "fact_digest", "author")} for each in told]
    assert same[0] == same[1]


def test_a_proof_with_another_reason_is_refused(voted_memory: Memory, tmp_path: Path) -> None:
    voted_memory.call(ProveVote(vote="2", output=str(tmp_path / "proof.json")))
    text = (tmp_path / "proof.json").read_text()
    (tmp_path / "proof.json").write_text(text.replace("stays here", "was put there"))

    report = voted_memory.call(VerifyExternal(path=str(tmp_path / "proof.json")))

    assert {finding["code"] for finding in report.findings} == {"REASON_CHANGED"}
