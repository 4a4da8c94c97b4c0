"""Tampering with the database or the home folder cannot suppress background verification."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.conftest import Opening
from watching import NO_TEXT, alarms, edit, look, looks, runs

from cortex.base import times
from cortex.errors import Unavailable
from cortex.ledger import checkpoint
from cortex.ledger import verified_state as outside
from cortex.ledger.checkpoint import Checkpoint
from cortex.ops.ledger.ledger import VerifyLedger
from cortex.ops.node.database_file import ReadStatus
from cortex.ops.verification import facts_log, runner, votes_log
from cortex.ops.verification.schedule import VerificationScheduler
from cortex.ops.votes.ballots import CastVote
from cortex.ops.votes.log import InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from opened import Memory

BOTH = [("transactions", 1, 0), ("votes", 1, 0)]


@pytest.fixture
def voted(memory: Memory) -> Memory:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    return memory


# Cells that are no text.


@pytest.mark.parametrize("column", ["passes", "finished_at", "findings", "log"])
def test_runs_with_invalid_text_do_not_count(voted: Memory, column: str) -> None:
    look(voted)
    edit(voted, f"UPDATE vote_integrity_checks SET {column} = {NO_TEXT}")

    look(voted)

    assert BOTH == runs(voted)[2:]


@pytest.mark.parametrize("nested", ["[" * 200_000, "[" * 50_000 + "]" * 50_000])
def test_too_deeply_nested_runs_do_not_count(voted: Memory, nested: str) -> None:
    look(voted)
    with voted.sql() as connection:
        connection.execute("UPDATE vote_integrity_checks SET passes = ?, findings = ?", (nested, nested))

    look(voted)

    assert BOTH == runs(voted)[2:]


@pytest.mark.parametrize(
    ("statement", "log"),
    [
        (f"UPDATE vote_log SET origin = {NO_TEXT}", "votes"),
        ("DROP TABLE vote_log", "votes"),
        (f"UPDATE ledger_log SET origin = {NO_TEXT}", "transactions"),
        ("DROP TABLE ledger_log", "transactions"),
    ],
)
def test_unreadable_state_row_makes_only_its_log_due(
    voted: Memory, statement: str, log: str, caplog: pytest.LogCaptureFixture
) -> None:
    other = "votes" if log == "transactions" else "transactions"
    edit(voted, statement)

    look(voted)

    assert (log, 0, 0) in runs(voted)
    assert other in {name for name, _, _ in runs(voted)}
    assert log in {name for name, _ in alarms(caplog)}


@pytest.mark.parametrize("statement", [f"UPDATE vote_log SET origin = {NO_TEXT}", "DROP TABLE vote_log"])
def test_state_row_alert_is_not_repeated_on_every_poll(voted: Memory, statement: str) -> None:
    edit(voted, statement)

    look(voted)
    first = runs(voted)
    look(voted)

    assert first == runs(voted)


def test_missing_runs_table_is_reported_once(voted: Memory, caplog: pytest.LogCaptureFixture) -> None:
    edit(voted, "DROP TABLE vote_integrity_checks")
    watch = VerificationScheduler(voted.app.context)

    looks(voted, watch, 3)
    watch.close()

    assert [("transactions", "SCHEMA"), ("votes", "SCHEMA")] == sorted(set(alarms(caplog)))
    assert len(set(alarms(caplog))) == len(alarms(caplog))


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
    voted: Memory, damage: Callable[[Path], None], caplog: pytest.LogCaptureFixture
) -> None:
    voted.call(VerifyLedger())
    voted.call(VerifyVotes())
    damage(outside.get_state_path(voted.home, voted.path))
    watch = VerificationScheduler(voted.app.context)

    looks(voted, watch, 3)
    watch.close()

    assert [("transactions", "UNFINISHED"), ("votes", "UNFINISHED")] == alarms(caplog)
    assert [("transactions", 0, 0), ("votes", 0, 0)] == runs(voted)[2:]
    assert [["UNFINISHED"]] * 2 == [run.codes for run in voted.call(ReadStatus()).verified]


def test_retry_delay_of_a_worker_is_propagated(voted: Memory) -> None:
    passing = Unavailable("locked", "try again", 1_000)

    again = runner.decode_error(runner.encode_error(passing))

    assert isinstance(again, Unavailable)
    assert 1_000 == again.retry_after_ms


def test_witnesses_are_contacted_even_if_verification_fails(
    opening: Opening, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    memory = opening(witnesses=f"file:{tmp_path / 'witness'}")
    memory.call(InitVoteLog())
    memory.call(MakeVoteCheckpoint(witness=False))
    memory.home.joinpath("verified").mkdir(exist_ok=True)
    outside.get_state_path(memory.home, memory.path).write_text("{")

    look(memory)

    assert "note" in (tmp_path / "witness").read_text()
    assert ("votes", "UNFINISHED") in alarms(caplog)


# Runs written by hand.


def forge(memory: Memory, at: str, ok: int) -> None:
    with memory.sql() as connection:
        for log, passes in (("transactions", facts_log.PASSES), ("votes", votes_log.PASSES)):
            connection.execute(
                "INSERT INTO vote_integrity_checks (log, started_at, finished_at, ok, incremental, size, votes, passes,"
                " findings) VALUES (?1, ?2, ?2, ?3, 0, 3, 1, ?4, '[]')",
                (log, at, ok, str(sorted(passes)).replace("'", '"')),
            )


def test_claimed_manual_run_with_findings_does_not_delay_the_watch(voted: Memory) -> None:
    forge(voted, voted.clock(), 0)

    look(voted)

    assert BOTH == runs(voted)[2:]


def test_second_watching_process_does_not_repeat_an_alert(voted: Memory) -> None:
    edit(voted, "UPDATE vote_tally SET sigma_e6 = 1")

    look(voted)
    with voted.reopen() as other:
        look(other)

    assert [("transactions", 1, 0), ("votes", 0, 0)] == runs(voted)


def test_manual_run_with_findings_is_not_repeated_immediately(voted: Memory) -> None:
    edit(voted, "UPDATE vote_tally SET sigma_e6 = 1")
    voted.call(VerifyVotes())

    look(voted)

    assert [("votes", 0, 0), ("transactions", 1, 0)] == runs(voted)


@pytest.mark.parametrize(
    "trigger",
    [
        "AFTER INSERT ON vote_integrity_checks BEGIN DELETE FROM vote_integrity_checks; END",
        "AFTER INSERT ON vote_integrity_checks BEGIN UPDATE vote_integrity_checks SET finished_at = ''; END",
    ],
)
def test_trigger_that_deletes_runs_does_not_cause_repeated_alerts(
    voted: Memory, trigger: str, caplog: pytest.LogCaptureFixture
) -> None:
    edit(voted, f"CREATE TRIGGER more {trigger}")

    look(voted)
    look(voted)

    assert [("transactions", "SCHEMA"), ("votes", "SCHEMA")] == alarms(caplog)


def test_old_alert_does_not_validate_a_forged_run(voted: Memory) -> None:
    edit(voted, "UPDATE vote_tally SET sigma_e6 = 1")
    look(voted)
    place = outside.get_state_path(voted.home, voted.path)
    (mark,) = [found for found in place.parent.iterdir() if found.name.endswith(".alarm-votes")]
    now = times.now()[:4]
    mark.write_text(mark.read_text().replace(f'"{now}', '"2020'))
    forge(voted, voted.clock(), 0)

    look(voted)

    assert ("votes", 0, 0) == runs(voted)[-1]


def test_witness_note_beyond_the_log_raises_a_rollback_alert(
    opening: Opening, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    memory = opening(witnesses=f"file:{tmp_path / 'witness'}")
    memory.store("one")
    with memory.sql() as connection:
        (origin,) = connection.execute("SELECT origin FROM ledger_log").fetchone()
    forged = checkpoint.sign(Checkpoint(origin, 1_000, bytes(32)), memory.app.context.node_key.load_signer(origin))
    (tmp_path / "witness").write_text(json.dumps({"note": forged}) + "\n")

    look(memory)

    assert ("transactions", "ROLLBACK") in alarms(caplog)
