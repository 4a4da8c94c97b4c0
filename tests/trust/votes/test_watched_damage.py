"""Tampering with the database or the home folder cannot suppress background verification."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from scheduled_checks import INVALID_UTF8, edit, list_alarms, list_runs, run_checks, run_checks_once
from tests.conftest import MemoryFactory

from cortex.admin.database_file import ReadStatus
from cortex.base import times
from cortex.errors import Unavailable
from cortex.ledger import checkpoint
from cortex.ledger import verified_state as outside
from cortex.ledger.checkpoint import Checkpoint
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.verification import facts_log, runner, votes_log
from cortex.trust.ops.verification.schedule import VerificationScheduler
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from memory_harness import Memory

BOTH = [("transactions", 1, 0), ("votes", 1, 0)]


@pytest.fixture
def voted_memory(memory: Memory) -> Memory:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    return memory


# Cells that are no text.


@pytest.mark.parametrize("column", ["passes", "finished_at", "findings", "log"])
def test_runs_with_invalid_text_do_not_count(voted_memory: Memory, column: str) -> None:
    run_checks_once(voted_memory)
    edit(voted_memory, f"UPDATE vote_integrity_checks SET {column} = {INVALID_UTF8}")

    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[2:] == BOTH


@pytest.mark.parametrize("nested", ["[" * 200_000, "[" * 50_000 + "]" * 50_000])
def test_too_deeply_nested_runs_do_not_count(voted_memory: Memory, nested: str) -> None:
    run_checks_once(voted_memory)
    with voted_memory.sql() as connection:
        connection.execute("UPDATE vote_integrity_checks SET passes = ?, findings = ?", (nested, nested))

    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[2:] == BOTH


@pytest.mark.parametrize(
    ("statement", "log"),
    [
        (f"UPDATE vote_log SET origin = {INVALID_UTF8}", "votes"),
        ("DROP TABLE vote_log", "votes"),
        (f"UPDATE ledger_log SET origin = {INVALID_UTF8}", "transactions"),
        ("DROP TABLE ledger_log", "transactions"),
    ],
)
def test_unreadable_state_row_makes_only_its_log_due(
    voted_memory: Memory, statement: str, log: str, caplog: pytest.LogCaptureFixture
) -> None:
    other = "votes" if log == "transactions" else "transactions"
    edit(voted_memory, statement)

    run_checks_once(voted_memory)

    assert (log, 0, 0) in list_runs(voted_memory)
    assert other in {name for name, _, _ in list_runs(voted_memory)}
    assert log in {name for name, _ in list_alarms(caplog)}


@pytest.mark.parametrize("statement", [f"UPDATE vote_log SET origin = {INVALID_UTF8}", "DROP TABLE vote_log"])
def test_state_row_alert_is_not_repeated_on_every_poll(voted_memory: Memory, statement: str) -> None:
    edit(voted_memory, statement)

    run_checks_once(voted_memory)
    first = list_runs(voted_memory)
    run_checks_once(voted_memory)

    assert first == list_runs(voted_memory)


def test_missing_runs_table_is_reported_once(voted_memory: Memory, caplog: pytest.LogCaptureFixture) -> None:
    edit(voted_memory, "DROP TABLE vote_integrity_checks")
    watch = VerificationScheduler(voted_memory.app.context)

    run_checks(voted_memory, watch, 3)
    watch.close()

    assert sorted(set(list_alarms(caplog))) == [("transactions", "SCHEMA"), ("votes", "SCHEMA")]
    assert len(set(list_alarms(caplog))) == len(list_alarms(caplog))


# The own folder.


def _no_json(place: Path) -> None:
    place.write_text("{")


def _a_folder(place: Path) -> None:
    place.unlink()
    place.mkdir()


def _no_folder_above(place: Path) -> None:
    shutil.rmtree(place.parent)
    place.parent.write_text("x")


@pytest.mark.parametrize("damage", [_no_json, _a_folder, _no_folder_above])
def test_unreadable_saved_state_is_recorded_and_reported_once_per_pause(
    voted_memory: Memory, damage: Callable[[Path], None], caplog: pytest.LogCaptureFixture
) -> None:
    voted_memory.call(VerifyLedger())
    voted_memory.call(VerifyVotes())
    damage(outside.get_state_path(voted_memory.home, voted_memory.path))
    watch = VerificationScheduler(voted_memory.app.context)

    run_checks(voted_memory, watch, 3)
    watch.close()

    assert list_alarms(caplog) == [("transactions", "UNFINISHED"), ("votes", "UNFINISHED")]
    assert list_runs(voted_memory)[2:] == [("transactions", 0, 0), ("votes", 0, 0)]
    assert [run.codes for run in voted_memory.call(ReadStatus()).verified] == [["UNFINISHED"]] * 2


def test_retry_delay_of_a_worker_is_propagated(voted_memory: Memory) -> None:
    passing = Unavailable("locked", "try again", 1_000)

    again = runner.decode_error(runner.encode_error(passing))

    assert isinstance(again, Unavailable)
    assert again.retry_after_ms == 1_000


def test_witnesses_are_contacted_even_if_verification_fails(
    memory_factory: MemoryFactory, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    memory.call(InitVoteLog())
    memory.call(MakeVoteCheckpoint(witness=False))
    memory.home.joinpath("verified").mkdir(exist_ok=True)
    outside.get_state_path(memory.home, memory.path).write_text("{")

    run_checks_once(memory)

    assert "note" in (tmp_path / "witness").read_text()
    assert ("votes", "UNFINISHED") in list_alarms(caplog)


# Runs written by hand.


def forge(memory: Memory, at: str, ok: int) -> None:
    with memory.sql() as connection:
        for log, passes in (("transactions", facts_log.PASSES), ("votes", votes_log.PASSES)):
            connection.execute(
                "INSERT INTO vote_integrity_checks (log, started_at, finished_at, ok, incremental, size, votes, passes,"
                " findings) VALUES (?1, ?2, ?2, ?3, 0, 3, 1, ?4, '[]')",
                (log, at, ok, str(sorted(passes)).replace("'", '"')),
            )


def test_claimed_manual_run_with_findings_does_not_delay_the_watch(voted_memory: Memory) -> None:
    forge(voted_memory, voted_memory.clock(), 0)

    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[2:] == BOTH


def test_second_watching_process_does_not_repeat_an_alert(voted_memory: Memory) -> None:
    edit(voted_memory, "UPDATE vote_tally SET sigma_e6 = 1")

    run_checks_once(voted_memory)
    with voted_memory.reopen() as other:
        run_checks_once(other)

    assert list_runs(voted_memory) == [("transactions", 1, 0), ("votes", 0, 0)]


def test_manual_run_with_findings_is_not_repeated_immediately(voted_memory: Memory) -> None:
    edit(voted_memory, "UPDATE vote_tally SET sigma_e6 = 1")
    voted_memory.call(VerifyVotes())

    run_checks_once(voted_memory)

    assert list_runs(voted_memory) == [("votes", 0, 0), ("transactions", 1, 0)]


@pytest.mark.parametrize(
    "trigger",
    [
        "AFTER INSERT ON vote_integrity_checks BEGIN DELETE FROM vote_integrity_checks; END",
        "AFTER INSERT ON vote_integrity_checks BEGIN UPDATE vote_integrity_checks SET finished_at = ''; END",
    ],
)
def test_trigger_that_deletes_runs_does_not_cause_repeated_alerts(
    voted_memory: Memory, trigger: str, caplog: pytest.LogCaptureFixture
) -> None:
    edit(voted_memory, f"CREATE TRIGGER more {trigger}")

    run_checks_once(voted_memory)
    run_checks_once(voted_memory)

    assert list_alarms(caplog) == [("transactions", "SCHEMA"), ("votes", "SCHEMA")]


def test_old_alert_does_not_validate_a_forged_run(voted_memory: Memory) -> None:
    edit(voted_memory, "UPDATE vote_tally SET sigma_e6 = 1")
    run_checks_once(voted_memory)
    place = outside.get_state_path(voted_memory.home, voted_memory.path)
    (mark,) = [found for found in place.parent.iterdir() if found.name.endswith(".alarm-votes")]
    now = times.now()[:4]
    mark.write_text(mark.read_text().replace(f'"{now}', '"2020'))
    forge(voted_memory, voted_memory.clock(), 0)

    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[-1] == ("votes", 0, 0)


def test_witness_note_beyond_the_log_raises_a_rollback_alert(
    memory_factory: MemoryFactory, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    memory.store("one")
    with memory.sql() as connection:
        (origin,) = connection.execute("SELECT origin FROM ledger_log").fetchone()
    forged = checkpoint.sign(Checkpoint(origin, 1_000, bytes(32)), memory.app.context.node_key.load_signer(origin))
    (tmp_path / "witness").write_text(json.dumps({"note": forged}) + "\n")

    run_checks_once(memory)

    assert ("transactions", "ROLLBACK") in list_alarms(caplog)
