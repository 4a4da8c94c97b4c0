"""Unreadable receipts and damaged run records are reported in alerts, status and doctor."""

from pathlib import Path

import pytest
from scheduled_checks import INVALID_UTF8, edit, list_alarms, list_runs, run_checks, run_checks_once
from tests.conftest import MemoryFactory

from cortex.admin.database_file import ReadStatus, Status
from cortex.admin.doctor import Check, Diagnose
from cortex.base.times import parse
from cortex.cli.output import reports
from cortex.cli.terminal import Screen
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.verification.run_history import LastRun
from cortex.trust.ops.verification.schedule import VerificationScheduler
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import VerifyVotes
from memory_harness import START, Memory


@pytest.fixture
def voted_memory(memory_factory: MemoryFactory) -> Memory:
    return cast(memory_factory(embedder_kind="none"))


def cast(memory: Memory) -> Memory:
    """Let an agent with a key of its own, and so with receipts, vote."""
    memory.call(AddAgent(name="ann"))
    memory.call(CastVote(id=memory.store("one").id, vote=1, agent="ann"))
    return memory


def spoil_receipts(memory: Memory) -> None:
    next((memory.home / "agents").rglob("*.receipts")).write_bytes(b"junk\n")


def last(memory: Memory, log: str = "votes") -> LastRun:
    return next(run for run in memory.call(ReadStatus()).verified if run.log == log)


def read_status_lines(memory: Memory) -> list[str]:
    found: Status = memory.call(ReadStatus())
    lines = reports.render_status(found, Screen(width=None, color=False, now=parse(START)), [], "facts")
    return [line for line in lines if "verified" in line or "verification records" in line]


def check(memory: Memory, name: str) -> Check:
    return next(one for one in memory.call(Diagnose()).checks if one.name == name)


# What could not be read.


def test_unreadable_receipts_are_recorded_with_the_run_and_shown(voted_memory: Memory) -> None:
    spoil_receipts(voted_memory)

    report = voted_memory.call(VerifyVotes())

    assert report.exit_code == 3
    run = last(voted_memory)
    assert run.ok is True
    assert run.codes == []
    assert run.unchecked == report.unchecked
    assert run.damaged is None
    (line,) = [line for line in read_status_lines(voted_memory) if line.startswith("vote ledger verified")]
    assert "not everything could be read" in line
    assert "ann.receipts" in line
    assert ", valid" not in line


def test_watch_warns_of_unreadable_receipts_and_retries(
    voted_memory: Memory, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    spoil_receipts(voted_memory)
    watch = VerificationScheduler(voted_memory.app.context)

    run_checks(voted_memory, watch, 3)

    assert list_alarms(caplog) == [("votes", "UNCHECKED")]
    monkeypatch.setattr("cortex.trust.ops.verification.schedule.time.monotonic", lambda: 1e12)
    run_checks(voted_memory, watch, 1)
    watch.close()
    assert list_alarms(caplog) == [("votes", "UNCHECKED")] * 2
    assert last(voted_memory).incremental


def test_retry_is_a_full_run_if_incremental_runs_are_off(memory_factory: MemoryFactory) -> None:
    memory = cast(memory_factory(verify_every_seconds=0, embedder_kind="none"))
    spoil_receipts(memory)
    run_checks_once(memory)

    run_checks_once(memory)

    tries = [part for log, _, part in list_runs(memory) if log == "votes"]
    assert tries == [0, 0]


def test_retries_stop_once_receipts_are_readable(voted_memory: Memory) -> None:
    place = next((voted_memory.home / "agents").rglob("*.receipts"))
    content = place.read_bytes()
    spoil_receipts(voted_memory)
    run_checks_once(voted_memory)
    place.write_bytes(content)

    run_checks_once(voted_memory)
    after = last(voted_memory)
    run_checks_once(voted_memory)

    assert after.unchecked == []
    assert after.incremental is True
    assert after == last(voted_memory)


# A record that somebody edited.


@pytest.mark.parametrize(
    ("change", "told"),
    [
        (f"findings = {INVALID_UTF8}", "findings"),
        ("findings = 'junk'", "findings"),
        (f"finished_at = {INVALID_UTF8}", "time"),
        ("finished_at = 'x'", "time"),
        ("finished_at = '2026-02-30T09:00:00.000000Z'", "time"),
        ("ok = 0", "ok"),
        ("ok = 7", "ok"),
        ('findings = \'[{"code":"GAP","origin":null,"entry":null,"what":"x"}]\'', "ok"),
    ],
)
def test_edited_run_record_is_reported_as_damaged(voted_memory: Memory, change: str, told: str) -> None:
    voted_memory.call(VerifyVotes())
    edit(voted_memory, f"UPDATE vote_integrity_checks SET {change}")

    run = last(voted_memory)

    assert run.damaged is not None
    assert told in run.damaged
    (line,) = [line for line in read_status_lines(voted_memory) if line.startswith("vote ledger verified")]
    assert "damaged" in line
    assert "cortex vote-ledger verify" in line
    assert not check(voted_memory, "votes verified").ok


def test_too_deeply_nested_findings_are_reported_as_damaged(voted_memory: Memory) -> None:
    voted_memory.call(VerifyVotes())
    with voted_memory.sql() as connection:
        connection.execute("UPDATE vote_integrity_checks SET findings = ?", ("[" * 50_000 + "]" * 50_000,))

    assert last(voted_memory).damaged is not None


def test_run_of_an_unknown_log_is_damaged_and_does_not_count(voted_memory: Memory) -> None:
    voted_memory.call(VerifyVotes())
    edit(voted_memory, f"UPDATE vote_integrity_checks SET log = {INVALID_UTF8}")

    lines = read_status_lines(voted_memory)

    assert any("never" in line for line in lines if line.startswith("vote ledger verified"))
    assert any("damaged" in line for line in lines if "verification records" in line)


def test_missing_runs_table_does_not_break_status(voted_memory: Memory) -> None:
    edit(voted_memory, "DROP TABLE vote_integrity_checks")

    assert {run.damaged is not None for run in voted_memory.call(ReadStatus()).verified} == {True}


# The doctor.


def test_invalid_last_time_breaks_neither_status_nor_doctor(voted_memory: Memory) -> None:
    edit(voted_memory, "UPDATE vote_log SET ts = 'x'", "UPDATE ledger_log SET ts = 'x'")

    found = voted_memory.call(ReadStatus()).votes_log

    assert found is not None
    assert not found.takes_votes
    assert check(voted_memory, "votes").ok is False
    assert check(voted_memory, "clock").ok is False


def test_doctor_suggests_verify_if_nothing_was_verified(voted_memory: Memory) -> None:
    votes = check(voted_memory, "votes verified")
    ledger = check(voted_memory, "ledger verified")

    assert votes.ok is True
    assert "never" in votes.found
    assert "`cortex vote-ledger verify`" in votes.found
    assert "`cortex ledger verify`" in ledger.found


def test_doctor_reports_a_run_with_findings(voted_memory: Memory) -> None:
    edit(voted_memory, "UPDATE vote_tally SET sigma_e6 = 1")
    voted_memory.call(VerifyVotes())

    votes = check(voted_memory, "votes verified")

    assert votes.ok is False
    assert "STATE_POLICY" in votes.found
    assert START in votes.found
    assert "cortex vote-ledger verify" in votes.hint
    assert check(voted_memory, "ledger verified").ok


def test_doctor_reports_unreadable_receipts(voted_memory: Memory) -> None:
    spoil_receipts(voted_memory)
    voted_memory.call(VerifyVotes())

    votes = check(voted_memory, "votes verified")

    assert votes.ok is False
    assert "ann.receipts" in votes.found


def test_doctor_accepts_a_clean_run(voted_memory: Memory) -> None:
    voted_memory.call(VerifyVotes())

    votes = check(voted_memory, "votes verified")

    assert votes.ok is True
    assert START in votes.found


def test_unencodable_text_is_still_recorded(voted_memory: Memory) -> None:
    folder: Path = next((voted_memory.home / "agents").rglob("*.receipts")).parent
    try:
        (folder / "odd\udcff.receipts").write_bytes(b"junk\n")
    except OSError:
        pytest.skip("needs names that are no text")

    report = voted_memory.call(VerifyVotes())

    assert any("odd" in each for each in report.unchecked)
    assert last(voted_memory).unchecked == report.unchecked
