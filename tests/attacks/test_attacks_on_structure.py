"""Attacks on parts that no hash covers: forged indexes, objects with reserved names, and malformed content."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest
from attack_kit import AttackedLedger, codes

from cortex.errors import Corrupt
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import ForgetFact
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.log import AcceptVotes, MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.vote_checker import NewVote
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]


@pytest.fixture
def voted_fact(memory: Memory) -> StoredFact:
    """A fact that an agent voted for."""
    fact = memory.store("the contract ends in 2027")
    memory.store("another")
    memory.call(AddAgent(name="auditor"))
    memory.call(CastVote(id=fact.id, vote=1, agent="auditor", reason="the contract says so"))
    memory.call(MakeVoteCheckpoint())
    return fact


@contextmanager
def open_unguarded(memory: Memory) -> Iterator[apsw.Connection]:
    """A connection of an attacker, without the triggers and without foreign keys."""
    connection = memory.sql()
    connection.execute("PRAGMA foreign_keys = OFF").fetchall()
    triggers: list[Any] = connection.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'trigger'").fetchall()
    for name, _ in triggers:
        connection.execute(f"DROP TRIGGER {name}")
    yield connection
    for _, text in triggers:
        connection.execute(text)
    connection.close()


@contextmanager
def schema_written(connection: apsw.Connection) -> Iterator[None]:
    """The schema table as a table like others, and everybody made to read it anew."""
    connection.execute("PRAGMA writable_schema = ON").fetchall()
    yield
    version: Any = connection.execute("PRAGMA schema_version").fetchone()
    connection.execute(f"PRAGMA schema_version = {version[0] + 1}").fetchall()
    connection.execute("PRAGMA writable_schema = RESET").fetchall()


def swap(connection: apsw.Connection, table: str, index: str) -> None:
    """Let an index be what was put into a table, and the table what was in the index."""
    roots = dict(
        connection.execute("SELECT name, rootpage FROM sqlite_schema WHERE name IN (?, ?)", (table, index)).fetchall()
    )
    with schema_written(connection):
        for name, root in ((table, roots[index]), (index, roots[table])):
            connection.execute("UPDATE sqlite_schema SET rootpage = ? WHERE name = ?", (root, name))


def verify_both_logs(memory: Memory) -> tuple[set[str], set[str]]:
    """What the owner is told of the vote ledger and of the ledger."""
    with memory.reopen() as again:
        votes = again.call(VerifyVotes())
        ledger = again.call(VerifyLedger())
    return {finding.code for finding in votes.findings}, codes(ledger)


# Indexes.


def test_forged_erasure_index_does_not_hide_a_missing_fact(memory: Memory, voted_fact: StoredFact) -> None:
    forgotten = memory.store("forgotten")
    memory.call(ForgetFact(id=forgotten.id))
    memory.close()
    with open_unguarded(memory) as connection:
        connection.execute("DELETE FROM revision WHERE fact_id = ?", (voted_fact.id,))
        connection.execute("DELETE FROM fact WHERE id = ?", (voted_fact.id,))
        connection.execute("CREATE TABLE h (subject, log, idx, PRIMARY KEY (subject, log, idx)) WITHOUT ROWID")
        connection.execute("INSERT INTO h SELECT subject, log, idx FROM transactions WHERE subject IS NOT NULL")
        connection.execute("INSERT INTO h SELECT ?, log, idx FROM transactions WHERE kind = 'erase'", (voted_fact.id,))
        swap(connection, "h", "transactions_subject")
    memory.sql().execute("DROP TABLE h")

    assert verify_both_logs(memory) == ({"SCHEMA", "FACT_MISSING"}, {"SCHEMA", "FACT_MISSING"})


def test_index_that_omits_an_unused_row_is_found(memory: Memory, voted_fact: StoredFact) -> None:
    memory.close()
    with open_unguarded(memory) as connection:
        connection.execute("CREATE TABLE h (id, PRIMARY KEY (id)) WITHOUT ROWID")
        connection.execute("INSERT INTO h SELECT id FROM fact WHERE id <> ?", (voted_fact.id,))
        swap(connection, "h", "fact_recent")
    memory.sql().execute("DROP TABLE h")

    assert verify_both_logs(memory) == (set(), {"SCHEMA"})


def test_two_indexes_sharing_storage_are_found(memory: Memory, voted_fact: StoredFact) -> None:
    memory.close()
    with open_unguarded(memory) as connection, schema_written(connection):
        root = "(SELECT rootpage FROM sqlite_schema WHERE name = 'entity')"
        connection.execute(f"UPDATE sqlite_schema SET rootpage = {root} WHERE name = 'entity_form'")

    assert verify_both_logs(memory) == ({"SCHEMA"}, {"SCHEMA"})


def test_database_with_a_forged_index_is_not_accepted(memory: Memory, voted_fact: StoredFact) -> None:
    memory.close()
    with open_unguarded(memory) as connection:
        connection.execute("CREATE TABLE h (name, PRIMARY KEY (name)) WITHOUT ROWID")
        swap(connection, "h", "vote_agent_name")

    with memory.reopen() as again:
        assert "SCHEMA" in {finding.code for finding in again.call(AcceptVotes()).findings}


# The schema.


@pytest.mark.parametrize("name", ["sqlite_stat1", "sqlite_stat4"])
def test_trigger_named_like_sqlite_statistics_is_found(memory: Memory, voted_fact: StoredFact, name: str) -> None:
    text = f"CREATE TRIGGER {name} AFTER DELETE ON vote_reason BEGIN SELECT 1; END"
    with open_unguarded(memory) as connection, schema_written(connection):
        connection.execute("INSERT INTO sqlite_schema VALUES ('trigger', ?, 'vote_reason', 0, ?)", (name, text))
    memory.close()

    assert verify_both_logs(memory) == ({"SCHEMA"}, {"SCHEMA"})


def test_sqlite_statistics_tables_are_allowed(memory: Memory, voted_fact: StoredFact) -> None:
    memory.sql().execute("ANALYZE")

    assert verify_both_logs(memory) == (set(), set())


# Content that none of the checks expects.


@pytest.mark.parametrize("at", ["2026-W10-1", "2026-03-02", "20260302T090000Z", "", "2026-03-02T09:00:00+00:00"])
def test_malformed_time_does_not_abort_verification(memory: Memory, voted_fact: StoredFact, at: str) -> None:
    with open_unguarded(memory) as connection:
        connection.execute("UPDATE vote_ledger SET timestamp = ? WHERE id = 3", (at,))
        connection.execute("UPDATE transactions SET ts = ? WHERE idx = 2", (at,))

    votes, ledger = verify_both_logs(memory)

    assert "LEAF_FORM" in votes
    assert "LEAF_FORM" in ledger


def test_invalid_text_is_a_finding(memory: Memory, voted_fact: StoredFact) -> None:
    with open_unguarded(memory) as connection:
        connection.execute("UPDATE vote_ledger SET author = CAST(x'ff' AS TEXT) WHERE id = 3")
        connection.execute("UPDATE transactions SET actor = CAST(x'ff' AS TEXT) WHERE idx = 2")

    assert verify_both_logs(memory) == ({"LEAF_FORM", "PROMISE_BROKEN"}, {"LEAF_FORM"})


@pytest.mark.parametrize("origin", ["", "x", "a name\n"])
def test_invalid_origin_is_a_finding(memory: Memory, voted_fact: StoredFact, origin: str) -> None:
    with open_unguarded(memory) as connection:
        connection.execute("UPDATE vote_log SET origin = ?", (origin,))
        connection.execute("UPDATE ledger_log SET origin = ?", (origin,))

    votes, ledger = verify_both_logs(memory)

    assert "ORIGIN" in votes
    assert "ORIGIN" in ledger


def test_maximum_entry_index_is_reported_as_a_gap(memory: Memory, voted_fact: StoredFact) -> None:
    with open_unguarded(memory) as connection:
        connection.execute("UPDATE transactions SET idx = 9223372036854775807 WHERE idx = 2")

    assert "GAP" in verify_both_logs(memory)[1]


@pytest.mark.parametrize("number", [-(1 << 63), -1, 0])
def test_checkpoint_numbered_below_the_first_is_verified(memory: Memory, voted_fact: StoredFact, number: int) -> None:
    with open_unguarded(memory) as connection:
        row = "?, 999999999, tree_root, 'junk', NULL, created_at"
        connection.execute(f"INSERT INTO vote_checkpoints SELECT {row} FROM vote_checkpoints LIMIT 1", (number,))
        connection.execute(f"INSERT INTO ledger_checkpoint SELECT log, {row} FROM ledger_checkpoint LIMIT 1", (number,))

    votes, ledger = verify_both_logs(memory)

    assert {"CHECKPOINT_SEQ", "CHECKPOINT_SIG", "TRUNCATED"} == votes
    assert {"CHECKPOINT_SEQ", "CHECKPOINT_SIG"} == ledger


# The ledger's own row, and what ended a belief.

EDITS = {
    "UPDATE ledger_log SET sealed_at = 'x'": {"CHECKPOINT_SEQ"},
    "UPDATE ledger_log SET sealed_at = NULL": {"CHECKPOINT_SEQ"},
    "UPDATE ledger_log SET clock = clock + 1": {"TREE_STATE"},
    "UPDATE ledger_log SET clock = -1": {"TREE_STATE"},
    "UPDATE ledger_checkpoint SET created_at = '' WHERE seq = 1": {"CHECKPOINT_SEQ"},
    "UPDATE ledger_checkpoint SET tree_size = 0 WHERE seq = 1": {"CHECKPOINT_SEQ", "CHECKPOINT_SIG"},
    "UPDATE ledger_checkpoint SET tree_size = -5 WHERE seq = 1": {"CHECKPOINT_SEQ", "CHECKPOINT_SIG"},
    "UPDATE revision SET retired_log = 1, retired_idx = 0 WHERE retired_at IS NULL AND idx = 13": {"FACT_CHANGED"},
    "UPDATE revision SET retired_idx = 6 WHERE retired_at IS NULL AND idx = 13": {"FACT_CHANGED"},
}


@pytest.mark.parametrize("sql", EDITS)
def test_every_significant_column_is_compared(facts_ledger: Path, tmp_path: Path, sql: str) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path)

    attacked.edit(sql)

    assert EDITS[sql] == codes(attacked.verify())


@pytest.mark.parametrize("edit", ["sealed_at = 'x'", "sealed_at = '2026-03-02'", "ts = 'x'", "clock = -1"])
def test_storing_reports_an_edited_state_row(memory: Memory, edit: str) -> None:
    memory.store("one")
    memory.sql().execute(f"UPDATE ledger_log SET {edit}")

    with pytest.raises(Corrupt) as raised:
        memory.store("two")

    assert "ledger verify" in raised.value.hint


# Reasons.


def test_reason_shared_with_another_vote_is_not_residue(memory: Memory) -> None:
    one = memory.store("the sky is green")
    other = memory.store("the grass is blue, in another text")
    memory.call(AddAgent(name="auditor"))
    votes = [NewVote(id=fact.id, vote=1, agent="auditor", reason="the contract says so") for fact in (one, other)]
    memory.call(CastVotes(votes=votes))

    receipt = memory.call(ForgetFact(id=one.id))

    assert receipt.state == "scrubbed"
    assert receipt.residue == 0


def test_missing_reason_is_counted_but_is_not_a_finding(memory: Memory, voted_fact: StoredFact) -> None:
    before = memory.call(VerifyVotes())
    with open_unguarded(memory) as connection:
        connection.execute("DELETE FROM vote_reason")

    after = memory.call(VerifyVotes())

    assert before.ok is True
    assert before.reasons == 1
    assert before.reasons_given == 1
    assert after.ok is True
    assert after.reasons == 0
    assert after.reasons_given == 1
