"""Which recorded runs the background watch trusts, and how it reports unfinished ones."""

import asyncio
from pathlib import Path

import pytest
from scheduled_checks import list_runs, run_checks_once

from cortex.admin.database_file import ReadStatus
from cortex.base import metrics, times
from cortex.base.progress import ignore_progress
from cortex.errors import Internal
from cortex.ledger import verified_state as outside
from cortex.trust.ops.verification import facts_log, run, runner, votes_log
from cortex.trust.ops.verification.run_history import LastRun
from cortex.trust.ops.verification.votes_log import VoteTask
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory


@pytest.fixture
def voted_memory(memory: Memory) -> Memory:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    return memory


def forge(memory: Memory, incremental: int) -> None:
    """Write runs down that never were."""
    with memory.sql() as connection:
        for log, passes in (("transactions", facts_log.PASSES), ("votes", votes_log.PASSES)):
            connection.execute(
                "INSERT INTO vote_integrity_checks (log, started_at, finished_at, ok, incremental, size, votes, passes,"
                " findings) VALUES (?1, ?2, ?2, 1, ?3, 3, 1, ?4, '[]')",
                (log, memory.clock(), incremental, str(sorted(passes)).replace("'", '"')),
            )


@pytest.mark.parametrize("incremental", [0, 1])
def test_run_without_a_mark_outside_the_database_is_ignored(voted_memory: Memory, incremental: int) -> None:
    forge(voted_memory, incremental)

    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[2:] == [("transactions", 1, 0), ("votes", 1, 0)]


def test_incremental_mark_cannot_forge_a_full_run(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)
    forge(voted_memory, 0)
    home = voted_memory.home
    database = voted_memory.path
    longer_ago = times.to_stored("2020-01-01T00:00:00Z")

    def change(kept: outside.VerifiedState) -> outside.VerifiedState:
        logs = [outside.structs.replace(log, whole_at=longer_ago) for log in kept.logs]
        return outside.structs.replace(kept, logs=logs)

    assert outside.update(home, database, change) is None
    run_checks_once(voted_memory)

    assert list_runs(voted_memory)[4:] == [("transactions", 1, 0)]


def test_unfinished_verification_is_recorded_and_reported(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)
    voted_memory.clock.advance(days=2)
    before = count_unfinished("votes")
    # The verifier cannot open a database with two links, but the open connections still work.
    link = voted_memory.path.with_name("link.db")
    link.hardlink_to(voted_memory.path)

    run_checks_once(voted_memory)

    assert before + 1 == count_unfinished("votes")
    link.unlink()
    assert list_runs(voted_memory)[2:] == [("transactions", 0, 0), ("votes", 0, 0)]
    assert [run.codes for run in voted_memory.call(ReadStatus()).verified] == [["UNFINISHED"], ["UNFINISHED"]]


def count_unfinished(log: str) -> float:
    return metrics.VERIFICATION_FINDINGS.labels(log, "UNFINISHED").value


def test_worker_without_a_result_raises_a_cortex_error(voted_memory: Memory, tmp_path: Path) -> None:
    task = run.build_task(voted_memory.app.context, VoteTask, incremental=False)

    with pytest.raises(Internal, match="without a result"):
        asyncio.run(runner.run_in_worker("cortex.base.plurals", task, LastRun, ignore_progress))
