"""External evidence for the offline verifier: saved checkpoints, witness files, and receipts with reasons."""

import json
from pathlib import Path

import pytest

from cortex import verify
from cortex.trust.witnesses import file_witness
from vote_logs import VotesLog, key_of, reason_digest, vkey

OTHER = "cortex/votes/0123456789abcdef/0000000000000000"


def make_voted_log(votes: int = 3, origin: str | None = None) -> VotesLog:
    """An agent and so many votes of it; two leaves stand before these."""
    log = VotesLog().genesis() if origin is None else VotesLog(origin=origin).genesis()
    log.agent("a0")
    for number in range(votes):
        log.wait(seconds=1).vote("a0", number)
    return log


@pytest.fixture
def trust(tmp_path: Path) -> Path:
    path = tmp_path / "believed"
    path.write_text(f"log {vkey(key_of('log'))}\n")
    return path


def write_witness_file(path: Path, *notes: str) -> Path:
    """The file of a witness that has seen these notes."""
    for note in notes:
        file_witness.store_note(path, note.partition("\n")[0], note, lambda _: True)
    return path


def test_checkpoint_newer_than_the_export_is_explained(tmp_path: Path, trust: Path) -> None:
    path = make_voted_log(3).seal().directory(tmp_path / "bundle")
    (tmp_path / "kept").write_text(make_voted_log(5).note())

    report = verify.verify_path(path, trust, [tmp_path / "kept"])

    told = "the saved checkpoint covers 7 leaves, but the export ends at 5: it is older, or truncated"
    assert [(one["code"], one["id"], one["what"]) for one in report.findings] == [("ROLLBACK", "7", told)]


def test_witness_file_is_accepted_as_checkpoints(tmp_path: Path, trust: Path) -> None:
    log = make_voted_log(3)
    path = log.seal().directory(tmp_path / "bundle")
    seen = write_witness_file(tmp_path / "witness", log.note(3), log.note())
    longer = write_witness_file(tmp_path / "longer", log.note(3), make_voted_log(5).note())

    report = verify.verify_path(path, trust, [seen])

    assert report.exit_code == 0
    assert "ok  outside evidence: 2 checkpoints" in str(report)
    assert [one["code"] for one in verify.verify_path(path, trust, [longer]).findings] == ["ROLLBACK"]


def test_another_history_in_the_file_of_a_witness_is_found(tmp_path: Path) -> None:
    log = make_voted_log(3)
    other = make_voted_log(3)
    other.rows[-1]["event"]["vote"] = -1
    seen = write_witness_file(tmp_path / "witness", other.note())

    report = verify.verify_path(log.seal().directory(tmp_path / "bundle"), None, [seen])

    assert {one["code"] for one in report.findings} == {"HISTORY_REWRITTEN", "SPLIT_VIEW"}


def test_witness_notes_of_other_logs_are_skipped_and_reported(tmp_path: Path, trust: Path) -> None:
    log = make_voted_log(3)
    other = make_voted_log(9, OTHER)
    path = log.seal(4).directory(tmp_path / "bundle")
    seen = write_witness_file(tmp_path / "witness", other.note(), log.note(4))
    (tmp_path / "single").write_text(other.note())

    report = verify.verify_path(path, None, [seen])

    assert report.exit_code == 0
    assert report.findings == []
    assert "--  skipped the witnesses' 1 checkpoint of other logs" in report.notes
    assert "--  leaves under a checkpoint: 4 of 5" in report.notes
    assert [one["code"] for one in verify.verify_path(path, trust, [seen]).findings] == ["UNSIGNED"]
    assert [one["code"] for one in verify.verify_path(path, None, [tmp_path / "single"]).findings] == ["ORIGIN"]


def test_witness_file_can_anchor_a_proof(tmp_path: Path) -> None:
    log = make_voted_log(3)
    other = make_voted_log(3, OTHER)
    path = tmp_path / "proof.json"
    told = {"format": "cortex-proof/v1", "leaf": log.lines[3].decode(), "proof": log.proof(3), "disclosure": None}
    path.write_text(json.dumps(told))

    known = verify.verify_path(path, None, [write_witness_file(tmp_path / "seen", other.note(), log.note())])
    unknown = verify.verify_path(path, None, [write_witness_file(tmp_path / "others", other.note())])

    assert known.exit_code == 0
    assert unknown.exit_code == 3
    assert log.rows[3]["event"]["fact_digest"] == known.disclosed["fact_digest"]


@pytest.mark.parametrize("line", ["{}", '{"note":1}', '{"note":"x"}', '{"note":"x","note":"y"}', "{", "[" * 9])
def test_damaged_witness_file_is_an_error(tmp_path: Path, line: str) -> None:
    log = make_voted_log(3)
    seen = write_witness_file(tmp_path / "witness", log.note())
    seen.write_text(f"{seen.read_text()}{line}\n")

    report = verify.verify_path(log.seal().directory(tmp_path / "bundle"), None, [seen])

    assert report.exit_code in {1, 3}
    assert "invalid checkpoint in line 2" in report.error


def test_torn_last_line_of_a_witness_file_is_ignored(tmp_path: Path) -> None:
    log = make_voted_log(3)
    seen = write_witness_file(tmp_path / "witness", log.note())
    seen.write_text(f"{seen.read_text()}\n{seen.read_text()[:40]}")

    report = verify.verify_path(log.seal().directory(tmp_path / "bundle"), None, [seen])

    assert report.exit_code == 0
    assert "ok  outside evidence: 1 checkpoint" in str(report)


def test_receipts_with_reason_and_salt_are_accepted(tmp_path: Path) -> None:
    log = make_voted_log(2)
    salt = b"s" * 16
    log.vote("a0", 7, reason_digest=reason_digest(salt, "seen it"))
    path = log.seal().directory(tmp_path / "bundle")
    kept = tmp_path / "kept"
    kept.write_text(log.receipt(4, promise=log.promise(4), reason="seen it", salt=salt.hex()) + log.receipt(3))

    report = verify.verify_path(path, receipts=[kept])

    assert report.exit_code == 0
    assert "0 checkpoints, 2 receipts" in str(report)
