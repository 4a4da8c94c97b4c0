"""Operations on the whole vote ledger: init, checkpoints, witnesses, verification, restore and proofs."""

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import structs
from tests.trust.witnesses.test_timestamp import made_authority
from vote_backups import restore_backup

from cortex import backup as maintenance
from cortex.admin.database_file import Backup, ReadStatus
from cortex.base import limits, times
from cortex.base.ids import uuid7
from cortex.base.progress import ignore_progress
from cortex.errors import Corrupt, Forbidden, Invalid, NotFound, Unavailable
from cortex.ledger import checkpoint
from cortex.ledger import verified_state as remembered
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.exports import ExportVotes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote, ReadVoteHistory
from cortex.trust.ops.votes.log import AcceptVotes, InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.witnesses import cosignature
from memory_harness import Memory

__all__ = ["made_authority"]

MemoryFactory = Callable[..., Memory]


def agent(memory: Memory, name: str = "ann") -> None:
    """An agent whose key lies on this machine, so that it keeps receipts."""
    origin = memory.call(InitVoteLog()).origin
    agent_keys.make(agent_keys.get_agent_path(memory.home, origin, name), name, origin)


def read_receipts(memory: Memory, name: str = "ann") -> dict[str, receipt_file.AgentReceipt]:
    origin = memory.call(InitVoteLog()).origin
    return receipt_file.read_latest(agent_keys.get_receipts_path(memory.home, origin, name))


# Beginning and signing.


def test_init_creates_the_admin_key_and_a_checkpoint(memory: Memory) -> None:
    head = memory.call(InitVoteLog())

    assert head.size == 1
    assert head.restored is False
    assert agent_keys.get_admin_path(memory.home, head.origin).exists()
    assert head.size == checkpoint.verify(head.note, [head.vkey], origin=head.origin).size


def test_init_is_idempotent(memory: Memory) -> None:
    first = memory.call(InitVoteLog())

    again = memory.call(InitVoteLog())

    assert structs.replace(first, notes=[]) == again
    assert str(agent_keys.get_admin_path(memory.home, first.origin)) in first.notes[0]


def test_a_checkpoint_needs_a_log(memory: Memory) -> None:
    with pytest.raises(NotFound, match="no vote ledger"):
        memory.call(MakeVoteCheckpoint())


def test_unchanged_log_reuses_its_checkpoint(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))

    first = memory.call(MakeVoteCheckpoint())
    second = memory.call(MakeVoteCheckpoint())

    assert first == second
    assert first.size == 3


def test_truncated_log_is_not_signed(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    early = tmp_path / "early.db"
    memory.call(CastVote(id=fact.id, vote=1))
    memory.call(Backup(target=str(early)))
    for vote in (-1, 1):
        memory.call(CastVote(id=fact.id, vote=vote))
    memory.call(MakeVoteCheckpoint())
    with memory.sql() as connection:
        connection.execute("ATTACH ? AS early", (str(early),))
        connection.execute("DROP TRIGGER vote_ledger_stay")
        connection.execute("DELETE FROM vote_ledger WHERE id > 3")
        connection.execute("REPLACE INTO vote_log SELECT * FROM early.vote_log")

    for refused in (MakeVoteCheckpoint(), CastVote(id=fact.id, vote=-1)):
        with pytest.raises(Corrupt, match="has only 3 entries, but its last checkpoint covers 5"):
            memory.call(refused)
    assert memory.call(ExportVotes(path=str(tmp_path / "bundle"))).entries == 5


def test_truncated_and_regrown_log_is_not_signed(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    early = tmp_path / "early.db"
    memory.call(CastVote(id=fact.id, vote=1))
    memory.call(Backup(target=str(early)))
    memory.call(CastVote(id=fact.id, vote=-1))
    memory.call(MakeVoteCheckpoint())
    with memory.sql() as connection:
        connection.execute("ATTACH ? AS early", (str(early),))
        connection.execute("DROP TRIGGER vote_ledger_stay")
        connection.execute("DELETE FROM vote_ledger WHERE id > 3")
        connection.execute("REPLACE INTO vote_log SELECT * FROM early.vote_log")
        connection.execute("UPDATE vote_seal SET sealed_size = 3")

    for vote in (0, 1):
        memory.call(CastVote(id=fact.id, vote=vote))
        with pytest.raises(Corrupt, match="the first 4 entries of the vote ledger do not match the signed root"):
            memory.call(MakeVoteCheckpoint())


def test_invalid_origin_is_reported_before_signing(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    with memory.sql() as connection:
        connection.execute("UPDATE vote_log SET origin = 'cortex/votes/../..'")

    with memory.reopen() as other:
        for refused in (CastVote(id=fact.id, vote=-1), AddAgent(name="ann")):
            with pytest.raises(Corrupt, match="invalid vote ledger origin"):
                other.call(refused)
        assert {"ORIGIN"} <= {finding.code for finding in other.call(VerifyVotes()).findings}


def test_running_process_recreates_the_log_after_restoring_an_older_backup(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    memory.call(Backup(target=str(tmp_path / "early.bak")))
    first = memory.call(CastVote(id=fact.id, vote=1))
    maintenance.restore(memory.app.context.settings, tmp_path / "early.bak", ignore_progress)

    again = memory.call(CastVote(id=fact.id, vote=1))

    assert again.entry == first.entry
    assert first.origin != again.origin
    assert memory.call(VerifyVotes()).size == again.entry + 1


def test_admin_key_authorizes_a_new_node_key(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    before = memory.call(InitVoteLog())
    memory.close()
    (tmp_path / "memory.db.key").unlink()

    with memory.reopen() as other:
        with pytest.raises(Unavailable, match="is not the signing key"):
            other.call(CastVote(id=fact.id, vote=1))
        head = other.call(InitVoteLog())
        other.call(CastVote(id=fact.id, vote=1))

        assert head.restored
        assert before.vkey != head.vkey
        assert before.size + 1 == head.size
        assert other.call(MakeVoteCheckpoint()).size == 4


def test_new_node_key_is_refused_without_the_admin_key(memory: Memory, tmp_path: Path) -> None:
    head = memory.call(InitVoteLog())
    memory.close()
    (tmp_path / "memory.db.key").unlink()
    agent_keys.get_admin_path(memory.home, head.origin).unlink()

    with memory.reopen() as other, pytest.raises(Forbidden, match="admin key of this log is not on this machine"):
        other.call(InitVoteLog())


# Witnesses.


def test_a_file_witness_keeps_each_checkpoint(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    memory.call(InitVoteLog())

    head = memory.call(MakeVoteCheckpoint())

    assert [(each.outcome, each.told) for each in head.witnesses] == [("kept", None)]
    assert head.note == json.loads((tmp_path / "witness").read_text())["note"]
    assert head.exit_code == 0


def test_witness_with_a_larger_log_is_a_rollback(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    fact = memory.store("one")
    memory.call(InitVoteLog())
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1))
    memory.call(MakeVoteCheckpoint())
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        head = again.call(MakeVoteCheckpoint())

    assert [each.code for each in head.witnesses] == ["ROLLBACK"]
    assert head.exit_code == 1


def test_unavailable_witness_is_reported_and_the_checkpoint_is_created(memory_factory: MemoryFactory) -> None:
    key = cosignature.WitnessSigner("w", b"\1" * 32)
    memory = memory_factory(witnesses=f"http://127.0.0.1:9/ {key.vkey}")
    memory.call(InitVoteLog())

    head = memory.call(MakeVoteCheckpoint())

    assert [each.outcome for each in head.witnesses] == ["failed"]
    assert head.size == 1
    assert head.exit_code == 3


def test_witnessing_without_configured_witnesses_is_refused(memory: Memory) -> None:
    memory.call(InitVoteLog())

    with pytest.raises(Invalid, match="no witnesses are configured"):
        memory.call(MakeVoteCheckpoint(witness=True))


def test_asking_for_a_timestamp_without_an_authority_is_refused(memory: Memory) -> None:
    memory.call(InitVoteLog())

    with pytest.raises(Invalid, match="no timestamp authority"):
        memory.call(MakeVoteCheckpoint(timestamp=True))


# Verifying.


def codes(report: VotesReport) -> set[str]:
    return {finding.code for finding in report.findings}


def test_clean_log_verifies_fully_then_incrementally(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    whole = memory.call(VerifyVotes())
    memory.call(CastVote(id=fact.id, vote=-1))

    partial = memory.call(VerifyVotes(incremental=True))

    assert whole.ok is True
    assert whole.checked_from == 0
    assert whole.size == 3
    assert partial.ok is True
    assert partial.checked_from == 3
    assert partial.size == 4
    assert set(whole.passes) == {"schema", "structure", "integrity", "checkpoints", "signatures", "policy", "text"}


def test_without_a_log_nothing_is_checked(memory: Memory) -> None:
    report = memory.call(VerifyVotes())

    assert report.ok is True
    assert report.exit_code == 3


def test_report_reflects_skipped_passes(memory: Memory) -> None:
    memory.call(InitVoteLog())

    report = memory.call(VerifyVotes(signatures=False, policy=False, text=False))

    assert report.passes == ["schema", "structure", "integrity", "checkpoints"]


def test_each_run_is_recorded(memory: Memory) -> None:
    memory.store("one")
    memory.call(InitVoteLog())
    memory.call(VerifyVotes())
    memory.call(VerifyVotes(incremental=True))
    memory.call(VerifyLedger())

    with memory.sql() as connection:
        rows = connection.execute("SELECT log, ok, incremental, size FROM vote_integrity_checks ORDER BY id").fetchall()

    assert rows == [("votes", 1, 0, 1), ("votes", 1, 1, 1), ("transactions", 1, 0, 2)]


def test_unrecordable_run_is_still_reported(memory: Memory) -> None:
    memory.call(InitVoteLog())
    with memory.sql() as connection:
        connection.execute("DROP TABLE vote_integrity_checks")

    report = memory.call(VerifyVotes())

    assert codes(report) == {"SCHEMA"}
    assert "cannot record the run" in (report.not_remembered or "")


def test_junk_in_the_runs_table_does_not_break_status(memory: Memory) -> None:
    memory.call(InitVoteLog())
    memory.call(VerifyVotes())
    with memory.sql() as connection:
        connection.execute("UPDATE vote_integrity_checks SET findings = 'junk', finished_at = 'junk'")

    assert [(run.log, run.at, run.codes) for run in memory.call(ReadStatus()).verified] == [("votes", "junk", [])]


def test_receipts_reveal_a_removed_vote(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        promised = again.call(VerifyVotes())
        again.call(CastVote(id=fact.id, vote=-1, agent="bob"))
        replaced = again.call(VerifyVotes())

    assert codes(promised) == {"PROMISE_BROKEN"}
    assert codes(replaced) == {"PROMISE_BROKEN"}
    assert replaced.exit_code == 1


def test_removed_proved_vote_is_receipt_missing(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    counted = memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(ProveVote(vote=counted.vote_id))
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        report = again.call(VerifyVotes())

    assert codes(report) == {"RECEIPT_MISSING"}


def test_foreign_receipts_beyond_the_log_are_not_a_finding(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    elsewhere = tmp_path / "receipts"
    agent_keys.get_receipts_path(memory.home, origin, "ann").rename(elsewhere)
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        report = again.call(VerifyVotes(receipts=[str(elsewhere)]))

    assert report.ok
    assert any("for future entries" in told for told in report.outside)


def test_accept_sets_aside_receipts_that_do_not_match(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(VerifyVotes())
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        assert codes(again.call(VerifyVotes())) == {"ROLLBACK", "PROMISE_BROKEN"}
        accepted = again.call(AcceptVotes())
        after = again.call(VerifyVotes())

    assert accepted.ok
    assert after.ok
    assert any("that this log lacks from" in told for told in accepted.outside)


def test_witness_reveals_a_rewritten_log(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    fact = memory.store("one")
    memory.call(InitVoteLog())
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(MakeVoteCheckpoint())
    older(memory, tmp_path / "backup.db")
    shutil.rmtree(memory.home / "verified", ignore_errors=True)

    with memory.reopen() as again:
        rolled_back = again.call(VerifyVotes())
        for number in range(2):
            again.call(CastVote(id=fact.id, vote=-1, agent=f"a{number}"))
        rewritten = again.call(VerifyVotes())

    assert codes(rolled_back) == {"ROLLBACK"}
    assert codes(rewritten) == {"HISTORY_REWRITTEN"}


def test_two_histories_of_one_size_are_a_split_view(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    fact = memory.store("one")
    memory.call(InitVoteLog())
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(MakeVoteCheckpoint())
    older(memory, tmp_path / "backup.db")
    shutil.rmtree(memory.home / "verified", ignore_errors=True)

    with memory.reopen() as again:
        again.call(CastVote(id=fact.id, vote=-1, agent="bob"))
        signed = again.call(MakeVoteCheckpoint())
        report = again.call(VerifyVotes())

    assert [each.code for each in signed.witnesses] == ["SPLIT_VIEW"]
    assert codes(report) == {"SPLIT_VIEW"}


def test_damaged_receipts_are_reported_and_refused_if_explicitly_passed(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    place.write_text("junk\n" + place.read_text())

    report = memory.call(VerifyVotes())

    assert report.ok is True
    assert report.exit_code == 3
    assert [told.split(" (")[0] for told in report.unchecked] == ["receipts ann.receipts: cannot be read"]
    assert set(report.unchecked) <= set(report.outside)
    with pytest.raises(Corrupt):
        memory.call(VerifyVotes(receipts=[str(place)]))
    with pytest.raises(NotFound):
        memory.call(VerifyVotes(receipts=[f"{place}.not"]))


def test_unreadable_witness_is_unchecked_but_findings_take_precedence(
    memory_factory: MemoryFactory, tmp_path: Path
) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    (tmp_path / "witness").write_text("junk\n")

    unread = memory.call(VerifyVotes())
    with memory.sql() as connection:
        connection.execute("UPDATE vote_tally SET sigma_e6 = 1")
    found = memory.call(VerifyVotes())

    assert unread.ok is True
    assert unread.exit_code == 3
    assert len(unread.unchecked) == 1
    assert found.ok is False
    assert found.exit_code == 1
    assert len(found.unchecked) == 1


@pytest.mark.skipif(os.name == "nt" or os.geteuid() == 0, reason="needs a folder that may not be read")
def test_unreadable_receipts_folder_leaves_the_log_unchecked(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    folder = agent_keys.get_receipts_path(memory.home, origin, "ann").parent
    folder.chmod(0o300)

    report = memory.call(VerifyVotes())
    folder.chmod(0o700)

    assert report.exit_code == 3


# What is remembered of it.


def test_state_contradicted_by_receipts_is_not_saved(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    memory.call(VerifyVotes())
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    older(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        again.call(CastVote(id=fact.id, vote=-1, agent="bob"))
        found = again.call(VerifyVotes())
        kept = remembered.load(memory.home, memory.path).votes

    assert codes(found) == {"PROMISE_BROKEN"}
    assert kept is not None
    assert kept.size == 1


def test_incremental_run_compares_only_new_receipts(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    for vote in (1, -1):
        memory.call(CastVote(id=fact.id, vote=vote, agent="ann"))
    whole = memory.call(VerifyVotes())
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))

    partial = memory.call(VerifyVotes(incremental=True))
    nothing = memory.call(VerifyVotes(incremental=True))
    again = memory.call(VerifyVotes())

    assert [count_compared(report) for report in (whole, partial, nothing, again)] == [2, 1, 0, 3]


def count_compared(report: VotesReport) -> int:
    """How many receipts a report says were compared."""
    return next(int(told.split()[1]) for told in report.outside if told.startswith("receipts: "))


def test_receipt_file_changed_before_the_mark_is_reread(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    for vote in (1, -1, 0):
        memory.call(CastVote(id=fact.id, vote=vote, agent="ann"))
    memory.call(VerifyVotes())
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    lines = place.read_bytes().splitlines(keepends=True)

    place.write_bytes(b"".join(lines[1:]))
    shorter = memory.call(VerifyVotes(incremental=True))
    place.write_bytes(b"".join([*reversed(lines), lines[0]]))
    other = memory.call(VerifyVotes(incremental=True))
    place.unlink()
    gone = memory.call(VerifyVotes(incremental=True))

    assert [count_compared(shorter), count_compared(other)] == [2, 4]
    assert "receipts: none" in gone.outside


def test_unmatched_receipts_are_reported_by_every_later_run(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    memory.call(VerifyVotes())
    ((vote_id, kept),) = read_receipts(memory).items()
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    receipt_file.append(place, structs.replace(kept, idx=0, promise=None))

    found = [memory.call(VerifyVotes(incremental=True)) for _ in range(2)]

    assert [codes(report) for report in found] == [{"RECEIPT_MISSING"}] * 2
    assert all(vote_id in report.findings[0].what for report in found)


def test_receipts_of_future_entries_are_rechecked_by_every_run(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    ((_, kept),) = read_receipts(memory).items()
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    receipt_file.append(place, structs.replace(kept, ballot={**kept.ballot, "id": "later"}, idx=3, promise=None))

    before = [memory.call(VerifyVotes(incremental=True)) for _ in range(2)]
    memory.call(CastVote(id=fact.id, vote=-1, agent="bob"))
    after = memory.call(VerifyVotes(incremental=True))

    assert [report.ok for report in before] == [True, True]
    assert all(any("for future entries" in told for told in report.outside) for report in before)
    assert codes(after) == {"RECEIPT_MISSING"}


def test_resubmitted_ballot_is_not_a_finding_in_incremental_runs(
    memory: Memory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RECEIPTS_PART", 1)
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    for vote in (1, -1, 0):
        memory.call(CastVote(id=fact.id, vote=vote, agent="ann"))
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    lines = place.read_bytes().splitlines(keepends=True)
    first = next(iter(read_receipts(memory).values()))
    place.unlink()
    receipt_file.append(place, structs.replace(first, idx=0))
    place.write_bytes(place.read_bytes() + b"".join(lines))

    report = memory.call(VerifyVotes())

    assert report.ok is True
    assert count_compared(report) == 4


# Showing to others.


def test_fact_history_pages_through_all_events_in_order(memory: Memory) -> None:
    fact = memory.store("one")
    for number, vote in enumerate((1, -1, 0)):
        memory.call(CastVote(id=fact.id, vote=vote, agent=f"a{number}", reason=f"because {number}"))
    memory.call(ReviseFact(id=fact.id, content="one, revised"))
    memory.call(ResolveFact(id=fact.id, truth="true"))

    first = memory.call(ReadVoteHistory(fact=fact.id, limit=3))
    second = memory.call(ReadVoteHistory(fact=fact.id, limit=3, cursor=first.next))

    assert [entry.vote for entry in first.entries] == [1, -1, 0]
    assert [entry.reason for entry in first.entries] == ["because 0", "because 1", "because 2"]
    assert [entry.custody for entry in first.entries] == ["server"] * 3
    assert [(entry.kind, entry.truth) for entry in second.entries] == [("resolve", 1)]
    assert second.next is None


def test_invalid_cursor_is_refused(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))

    for junk in ("-1", "x", "²", "9" * 17):
        with pytest.raises(Invalid, match="invalid cursor"):
            memory.call(ReadVoteHistory(fact=fact.id, cursor=junk))


def test_proving_by_id_or_number_completes_the_receipt(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("one")
    agent(memory)
    counted = memory.call(CastVote(id=fact.id, vote=1, agent="ann", reason="seen it"))
    assert read_receipts(memory)[counted.vote_id].proof is None

    proved = memory.call(ProveVote(vote=counted.vote_id, output=str(tmp_path / "proof.json")))
    again = memory.call(ProveVote(vote=str(counted.entry), text=False))

    assert proved.leaf == again.leaf
    assert (proved.disclosure or {})["fields"] == {"reason": "seen it"}
    assert again.disclosure is None
    assert proved.proof == read_receipts(memory)[counted.vote_id].proof
    assert set(json.loads((tmp_path / "proof.json").read_text())) == {"format", "leaf", "proof", "disclosure"}


def test_proving_recreates_an_unsaved_receipt_if_the_agent_key_is_local(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    counted = memory.call(CastVote(id=fact.id, vote=1, agent="ann", reason="seen it"))
    other = memory.call(CastVote(id=fact.id, vote=1, agent="bob"))
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    place.unlink()

    proved = [memory.call(ProveVote(vote=vote.vote_id)) for vote in (counted, other)]

    made = read_receipts(memory)[counted.vote_id]
    assert made.proof == proved[0].proof
    assert made.leaf == proved[0].leaf
    assert made.reason == "seen it"
    assert memory.call(VerifyVotes()).ok
    assert read_receipts(memory, "bob") == {}


def test_repeating_a_vote_recreates_an_unsaved_receipt(memory: Memory) -> None:
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    vote = CastVote(id=fact.id, vote=1, agent="ann", reason="seen it", vote_id=uuid7(7_000_000))
    first = memory.call(vote)
    before = read_receipts(memory)
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    place.unlink()

    again = [memory.call(vote) for _ in range(2)]
    bob = memory.call(CastVote(id=fact.id, vote=1, agent="bob", vote_id=uuid7(8_000_000)))
    memory.call(CastVote(id=fact.id, vote=1, agent="bob", vote_id=bob.vote_id))

    assert [(one.entry, one.repeated, one.notes) for one in again] == [(first.entry, True, [])] * 2
    assert read_receipts(memory) == before
    assert len(place.read_bytes().splitlines()) == 1
    assert read_receipts(memory, "bob") == {}


def test_proving_a_non_vote_is_refused(memory: Memory) -> None:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))

    for name in ("0", "99", "nothing", fact.id):
        with pytest.raises(NotFound):
            memory.call(ProveVote(vote=name))


def test_the_reason_of_a_forgotten_fact_is_in_no_proof(memory: Memory) -> None:
    fact = memory.store("one")
    counted = memory.call(CastVote(id=fact.id, vote=1, reason="a secret"))
    memory.call(ForgetFact(id=fact.id))

    proved = memory.call(ProveVote(vote=counted.vote_id))

    assert proved.disclosure is None


# Backups.


def older(memory: Memory, backup: Path) -> None:
    """Put an old copy in the place of the file, as somebody does who owns it; the memory is closed first."""
    memory.close()
    for ending in ("", "-wal", "-shm"):
        Path(f"{memory.path}{ending}").unlink(missing_ok=True)
    shutil.copy(backup, memory.path)


def test_restored_log_resumes_immediately_with_the_admin_key(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=-1, agent="bob"))

    told = restore_backup(memory, tmp_path / "backup.db")

    assert told.votes_note is not None
    assert "was resumed" in told.votes_note
    with memory.reopen() as again:
        assert again.call(MakeVoteCheckpoint()).size == 4
        assert again.call(CastVote(id=fact.id, vote=1, agent="tester")).entry == 4


def test_restored_log_refuses_votes_until_the_admin_key_is_available(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    fact = memory.store("one")
    origin = memory.call(InitVoteLog()).origin
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    admin = agent_keys.get_admin_path(memory.home, origin)
    admin.rename(tmp_path / "admin")

    told = restore_backup(memory, tmp_path / "backup.db")

    assert told.votes_note is not None
    assert "vote-ledger init" in told.votes_note
    with memory.reopen() as again:
        with pytest.raises(Unavailable, match="restored from a backup"):
            again.call(CastVote(id=fact.id, vote=1))
        (tmp_path / "admin").rename(admin)
        assert again.call(InitVoteLog()).restored
        assert again.call(CastVote(id=fact.id, vote=1)).entry == 3


def test_votes_missing_from_a_backup_are_resubmitted_from_receipts(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    one = memory.store("one")
    two = memory.store("two")
    agent(memory)
    memory.call(CastVote(id=one.id, vote=1, agent="ann"))
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    second = memory.call(CastVote(id=two.id, vote=-1, agent="ann"))
    restore_backup(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        done = again.call(ResubmitVotes())
        twice = again.call(ResubmitVotes())

        assert done.present == 1
        assert done.taken == 1
        assert done.outdated == []
        assert done.refused == []
        assert twice.present == 2
        assert twice.taken == 0
        assert [vote.vote for vote in again.call(ReadVotes(id=two.id)).votes] == [-1]
        assert second.entry != read_receipts(again)[second.vote_id].idx


def test_interrupted_resubmit_is_finished_by_the_next(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    fact = memory.store("one")
    agent(memory)
    origin = memory.call(InitVoteLog()).origin
    memory.call(CastVote(id=fact.id, vote=-1, agent="ann"))
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    counted = memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    restore_backup(memory, tmp_path / "backup.db")
    place = agent_keys.get_receipts_path(memory.home, origin, "ann")
    before = place.read_bytes()

    with memory.reopen() as again:
        again.call(ResubmitVotes())
        place.write_bytes(before)
        assert not again.call(VerifyVotes()).ok
        done = again.call(ResubmitVotes())

        assert done.present == 2
        assert done.taken == 0
        assert counted.entry != read_receipts(again)[counted.vote_id].idx
        assert again.call(VerifyVotes()).ok


def test_agent_missing_from_the_backup_must_be_registered_first(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    fact = memory.store("one")
    agent(memory)
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    restore_backup(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        refused = again.call(ResubmitVotes()).refused
        again.call(AddAgent(name="ann"))
        done = again.call(ResubmitVotes())

    assert [left.kind for left in refused] == ["not_found"]
    assert "cortex agent add" in refused[0].told
    assert done.taken == 1


def test_outdated_ballots_are_reported_separately(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())  # restoring goes by the clock of the machine
    one = memory.store("one")
    two = memory.store("two")
    agent(memory)
    memory.call(CastVote(id=one.id, vote=1, agent="ann"))
    memory.call(Backup(target=str(tmp_path / "backup.db")))
    later = memory.store("three")
    for fact in (two, later):
        memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    restore_backup(memory, tmp_path / "backup.db")

    with memory.reopen() as again:
        again.call(ReviseFact(id=two.id, content="another text"))
        done = again.call(ResubmitVotes())

        report = again.call(VerifyVotes())

    assert done.present == 1
    assert done.taken == 0
    assert [left.kind for left in done.outdated] == ["revision_conflict"]
    assert [left.kind for left in done.refused] == ["not_found"]
    assert done.exit_code == 1
    assert codes(report) == {"PROMISE_BROKEN"}


def test_missing_receipt_file_resubmits_nothing(memory: Memory, tmp_path: Path) -> None:
    memory.call(InitVoteLog())

    done = memory.call(ResubmitVotes(receipts=[str(tmp_path / "none")]))

    assert done.present == 0
    assert done.taken == 0
