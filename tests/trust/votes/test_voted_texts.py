"""Voted texts are checked against the stored facts: tampering is found, and legitimate changes pass."""

import hashlib
import hmac
from pathlib import Path
from typing import Any

import pytest
from tests.conftest import MemoryFactory

from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.trust.ops.verification import run, run_history, runner, votes_log
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.verification.run_history import VerificationRun, record_run
from cortex.trust.ops.verification.votes_log import VoteTask
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import VerifyVotes
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.votes.verification.replay_copy import open_blank
from memory_harness import Memory


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    return memory_factory(embedder_kind="none")


def vote(memory: Memory, fact: StoredFact, agent: str = "a", cast: Any = 1, reason: str | None = None) -> str:
    """The id of a vote."""
    memory.clock.advance(seconds=1)
    return memory.call(CastVote(id=fact.id, vote=cast, agent=agent, reason=reason)).vote_id


def verify_votes(memory: Memory, **options: Any) -> VotesReport:
    return memory.call(VerifyVotes(**options))


def list_finding_codes(memory: Memory, **options: Any) -> list[str]:
    return [finding.code for finding in verify_votes(memory, **options).findings]


def edit(memory: Memory, sql: str, *bindings: Any) -> None:
    """Change rows of any table behind the triggers, which are back afterwards."""
    connection = memory.sql()
    triggers: list[Any] = connection.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'trigger'").fetchall()
    with connection:
        for name, _ in triggers:
            connection.execute(f"DROP TRIGGER {name}")
        connection.execute(sql, bindings)
        for _, text in triggers:
            connection.execute(text)
    connection.close()


def test_votes_on_unchanged_facts_have_no_findings(memory: Memory) -> None:
    facts = [memory.store(f"fact {number}", seq=number, thread="t", tags=["x"]) for number in range(3)]
    for fact in facts:
        for agent in ("a", "b"):
            vote(memory, fact, agent, reason="seen it: ütf-8" if agent == "a" else None)

    report = verify_votes(memory)

    assert report.findings == []
    assert report.texts == 3
    assert report.reasons == 3
    assert "text" in report.passes


def test_revise_retract_forget_and_rename_give_no_findings(memory: Memory) -> None:
    facts = [memory.store(f"fact {number}", project="second") for number in range(3)]
    for fact in facts:
        vote(memory, fact, reason="because")
    memory.call(ReviseFact(id=facts[0].id, content="another text"))
    vote(memory, facts[0], "b", -1)
    memory.call(RetractFact(id=facts[1].id))
    memory.call(ForgetFact(id=facts[2].id))
    memory.call(RenameProject(old="second", new="renamed"))

    report = verify_votes(memory)

    assert report.findings == []
    assert report.texts == 3
    assert report.reasons == 2
    assert list_finding_codes(memory, incremental=True) == []


def test_each_existing_text_is_counted_once(memory: Memory) -> None:
    kept = memory.store("kept")
    gone = memory.store("gone")
    for fact in (kept, gone):
        vote(memory, fact)
        vote(memory, fact, "b", -1)
        memory.call(ResolveFact(id=fact.id, truth="true"))
    memory.call(ForgetFact(id=gone.id))

    report = verify_votes(memory)

    assert report.texts == 1
    assert report.findings == []


@pytest.mark.parametrize(
    "change", ["content = 'edited'", "tags = '[]'", "confidence = 'stated'", "source = 'elsewhere'", "salt = x'00'",
               "seq = 8", "valid_from = '2020-01-01T00:00:00.000000Z'"]
)  # fmt: skip
def test_a_text_or_field_that_was_edited_in_the_file_is_found(memory: Memory, change: str) -> None:
    fact = memory.store("as it was", tags=["x"], thread="t", seq=7, confidence="inferred")
    vote(memory, fact)
    vote(memory, fact, "b")

    edit(memory, f"UPDATE revision SET {change}")

    assert list_finding_codes(memory) == ["FACT_CHANGED"]


def test_an_old_revision_counts_too(memory: Memory) -> None:
    fact = memory.store("as it was")
    vote(memory, fact)
    memory.call(ReviseFact(id=fact.id, content="another text"))

    edit(memory, "UPDATE revision SET content = 'edited' WHERE number = 1")

    assert list_finding_codes(memory) == ["FACT_CHANGED"]


def test_fact_deleted_without_forgetting_is_found(memory: Memory) -> None:
    fact = memory.store("goes")
    other = memory.store("stays")
    vote(memory, fact)
    vote(memory, other)

    edit(memory, "DELETE FROM revision WHERE fact_id = ?", fact.id)

    assert list_finding_codes(memory) == ["FACT_MISSING"]


def test_votes_on_unrecorded_facts_or_texts_are_found(memory: Memory) -> None:
    fact = memory.store("one")
    other = memory.store("two")
    vote(memory, fact)
    vote(memory, other)

    edit(memory, "UPDATE transactions SET subject = 'x' WHERE subject = ?", fact.id)
    edit(memory, "UPDATE transactions SET digest = zeroblob(32) WHERE subject = ?", other.id)

    assert sorted(list_finding_codes(memory)) == ["FACT_CHANGED", "FACT_MISSING"]


def test_author_that_differs_from_the_ledger_is_found(memory: Memory) -> None:
    vote(memory, memory.store("one"))

    edit(memory, "UPDATE transactions SET actor = 'somebody else' WHERE kind = 'fact'")

    assert list_finding_codes(memory) == ["FACT_CHANGED"]


@pytest.mark.parametrize("change", ["reason = 'edited'", "salt = x'00'", "fact = 'x'"])
def test_a_reason_that_was_edited_is_found(memory: Memory, change: str) -> None:
    vote(memory, memory.store("one"), reason="because")

    edit(memory, f"UPDATE vote_reason SET {change}")

    assert list_finding_codes(memory) == ["REASON_CHANGED"]


def test_the_reason_of_a_resolution_is_checked_as_well(memory: Memory) -> None:
    fact = memory.store("one")
    vote(memory, fact)
    memory.call(ResolveFact(id=fact.id, truth="true", reason="asked the author"))

    assert verify_votes(memory).reasons == 1
    edit(memory, "UPDATE vote_reason SET reason = 'edited'")
    assert list_finding_codes(memory) == ["REASON_CHANGED"]


def test_orphaned_reason_and_reason_of_a_forgotten_fact_are_found(memory: Memory) -> None:
    kept = memory.store("kept")
    gone = memory.store("gone")
    plain = vote(memory, kept)
    vote_id = vote(memory, gone, reason="because")
    (salt, reason) = memory.sql().execute("SELECT salt, reason FROM vote_reason").fetchone()
    memory.call(ForgetFact(id=gone.id))

    for event_id, fact in ((vote_id, gone.id), ("00000000-0000-7000-8000-000000000000", kept.id), (plain, kept.id)):
        edit(memory, "INSERT INTO vote_reason VALUES (?, ?, ?, ?)", event_id, fact, salt, reason)

    report = verify_votes(memory)
    assert [finding.code for finding in report.findings] == ["REASON_CHANGED"] * 3
    assert "was forgotten" in report.findings[0].what


def test_missing_reason_is_not_a_finding(memory: Memory) -> None:
    vote(memory, memory.store("one"), reason="because")

    edit(memory, "DELETE FROM vote_reason")

    assert list_finding_codes(memory) == []


def test_the_digest_of_a_reason_is_its_hmac_under_the_prefix(memory: Memory) -> None:
    vote(memory, memory.store("one"), reason="because")
    row: Any = (
        memory.sql()
        .execute(
            "SELECT r.salt, l.reason_digest FROM vote_reason AS r JOIN vote_ledger AS l ON l.event_id = r.event_id"
        )
        .fetchone()
    )

    assert row[1] == hmac.new(row[0], b"cortex-reason/v1\nbecause", hashlib.sha256).digest()


def test_incremental_run_checks_only_texts_not_yet_checked(
    memory: Memory,
) -> None:
    one = memory.store("one")
    two = memory.store("two")
    vote(memory, one)
    assert verify_votes(memory).ok
    vote(memory, two)

    assert verify_votes(memory, incremental=True, text=False).texts == 0
    assert verify_votes(memory, incremental=True).ok is True
    vote(memory, one, "b")
    report = verify_votes(memory, incremental=True)

    assert report.texts == 1
    assert report.findings == []
    edit(memory, "UPDATE revision SET content = 'edited'")
    vote(memory, two, "b")
    assert list_finding_codes(memory, incremental=True) == ["FACT_CHANGED"]
    assert list_finding_codes(memory) == ["FACT_CHANGED"] * 2


# The operation around the passes.


def test_each_run_is_recorded_with_its_findings(memory: Memory) -> None:
    vote(memory, memory.store("one"))
    assert verify_votes(memory).ok
    edit(memory, "UPDATE revision SET content = 'edited'")
    verify_votes(memory, incremental=True)
    verify_votes(memory)

    rows = memory.sql().execute(
        "SELECT log, ok, incremental, size, votes, passes LIKE '%\"text\"%', findings LIKE '%FACT_CHANGED%'"
        " FROM vote_integrity_checks ORDER BY id"
    )  # fmt: skip

    assert list(rows) == [("votes", 1, 0, 3, 1, 1, 0), ("votes", 1, 1, 3, 1, 1, 0), ("votes", 0, 0, 3, 1, 1, 1)]


def test_worker_process_gives_the_same_report(memory: Memory) -> None:
    vote(memory, memory.store("one"))
    here = verify_votes(memory)
    task = run.build_task(memory.app.context, VoteTask, incremental=False)
    seen: list[tuple[int, int, str]] = []

    there = memory._runner.run(
        runner.run_in_worker(
            "cortex.trust.ops.verification.votes_log", task, votes_log.VotesExamined, lambda *at: seen.append(at)
        )
    ).report

    assert here.root == there.root
    assert here.passes == there.passes
    assert here.findings == there.findings
    assert {what for _, _, what in seen} == {"entries", "signatures", "rules", "voted facts"}


def test_database_without_votes_is_reported_as_not_checked(memory: Memory) -> None:
    memory.store("one")

    report = verify_votes(memory)

    assert report.ok is True
    assert report.exit_code == 3
    assert report.origin is None


def test_the_record_of_runs_keeps_the_newest(tmp_path: Path) -> None:
    tx = open_blank(str(tmp_path / "x.db"))
    run = VerificationRun(
        log="transactions", started_at="", finished_at="", incremental=False, size=1, votes=0, ok=True, passes=[],
        findings=[],
    )  # fmt: skip
    tx.execute("INSERT INTO vote_integrity_checks VALUES (?, '', '', '', 1, 1, 1, 1, '', '')", (5,))
    tx.execute(
        "INSERT INTO vote_integrity_checks VALUES (?, '', '', '', 1, 1, 1, 1, '', '')",
        (run_history.INTEGRITY_CHECKS_MAX + 4,),
    )

    record_run(tx, run)

    ids = [number for (number,) in tx.execute("SELECT id FROM vote_integrity_checks ORDER BY id")]
    assert ids == [run_history.INTEGRITY_CHECKS_MAX + 4, run_history.INTEGRITY_CHECKS_MAX + 5]


def test_run_with_the_maximum_id_does_not_stay_the_newest(tmp_path: Path) -> None:
    tx = open_blank(str(tmp_path / "x.db"))
    run = VerificationRun(
        log="votes", started_at="a", finished_at="b", incremental=False, size=1, votes=0, ok=True, passes=[],
        findings=[],
    )  # fmt: skip
    record_run(tx, run)
    tx.execute("INSERT INTO vote_integrity_checks VALUES (?, 'votes', '', '', 1, 0, 1, 1, '', '[]')", ((1 << 63) - 1,))

    record_run(tx, run)

    assert tx.execute("SELECT id FROM vote_integrity_checks ORDER BY id").fetchall() == [(1,), (2,)]
    assert [last.at for last in run_history.list_last_runs(tx)] == ["b"]
