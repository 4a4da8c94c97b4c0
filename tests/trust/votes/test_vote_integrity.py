"""Findings for a vote ledger whose rows, tree, batches, checkpoints or state were changed."""

from pathlib import Path
from typing import Any

import apsw
import pytest
from hypothesis import given
from hypothesis import strategies as st
from vote_kit import VoteLog, build_varied_log, codes, fact_id

from cortex.db import migrate
from cortex.ledger import checkpoint, merkle, verified_state
from cortex.ledger.findings import Findings
from cortex.ledger.node_key import NodeKey
from cortex.trust.votes import log as logs
from cortex.trust.votes.verification import entries

# So many votes that a batch of them is complete, and nodes of the tree are stored.
VOTES = 1_040
STORED = {"vote_tree", "vote_merkle_roots"}

# What only this node knows and nothing else tells.
FREE = {
    ("vote_merkle_roots", "external_proof"),
    ("vote_seal", "restored"),
    ("vote_checkpoints", "external_proof"),
    ("vote_log", "id"),
    ("vote_seal", "id"),
}
TABLES = (
    "vote_log", "vote_ledger", "vote_tree", "vote_merkle_roots", "vote_agent", "vote_key", "vote_current", "vote_tally",
    "vote_judged", "vote_seal", "vote_checkpoints",
)  # fmt: skip
REPLAYED = {"vote_agent", "vote_key", "vote_current", "vote_tally", "vote_judged"}


def columns() -> list[tuple[str, str]]:
    connection = apsw.Connection(":memory:")
    migrate.apply(connection, migrate.load_migrations())
    found = [(table, row[1]) for table in TABLES for row in connection.execute(f"PRAGMA table_info({table})")]
    return [column for column in found if column not in FREE]


@pytest.fixture(scope="module")
def original_log(tmp_path_factory: pytest.TempPathFactory) -> VoteLog:
    """Made once; each test changes a copy."""
    return build_varied_log(tmp_path_factory.mktemp("built"), VOTES)


@pytest.fixture(scope="module")
def short(tmp_path_factory: pytest.TempPathFactory) -> VoteLog:
    """The same with few votes."""
    return build_varied_log(tmp_path_factory.mktemp("short"))


@pytest.fixture
def log(original_log: VoteLog, tmp_path: Path) -> VoteLog:
    return original_log.copy(tmp_path)


def check_integrity(log: VoteLog, **options: Any) -> set[str]:
    """What the integrity pass alone finds."""
    return codes(log.verify(signatures=False, policy=False, **options))


@pytest.mark.parametrize("votes", [0, 1, 2, 254, 255, 256, 257, 999, 1_000, 1_001, 2_100])
def test_untouched_log_of_any_size_has_no_findings(tmp_path: Path, votes: int) -> None:
    log = VoteLog(tmp_path)
    log.agent("a0")
    log.put_all(log.ballot("a0", number) for number in range(votes))
    log.seal()

    report = log.verify()

    assert report.findings == []
    assert report.votes == votes
    assert report.merkle_roots == votes // 1_000
    assert report.checkpoints == 1
    assert report.exit_code == 0


def test_log_with_every_event_kind_has_no_findings(log: VoteLog) -> None:
    report = log.verify()

    assert report.findings == []
    assert report.passes == ["schema", "structure", "integrity", "checkpoints", "signatures", "policy"]
    assert report.checkpoint_key == "this node's key"


@pytest.mark.parametrize(("table", "column"), columns(), ids=str)
@pytest.mark.parametrize("place", ["first", "last"])
def test_an_edited_column_is_found(
    original_log: VoteLog, short: VoteLog, tmp_path: Path, table: str, column: str, place: str
) -> None:
    log = (original_log if table in STORED else short).copy(tmp_path)
    names = [row[1] for row in log.tx.execute(f"PRAGMA table_info({table})")]
    order = ", ".join(f"{name} {'DESC' if place == 'last' else 'ASC'}" for name in names)
    row: Any = log.tx.execute(f"SELECT * FROM {table} ORDER BY {order} LIMIT 1").fetchone()
    where = " AND ".join(f"{name} IS ?" for name in names)

    log.edit(f"UPDATE {table} SET {column} = ? WHERE {where}", (other(log, table, column, row), *row))

    assert set() != codes(log.verify(signatures=False, policy=table in REPLAYED))


def other(log: VoteLog, table: str, column: str, row: tuple[Any, ...]) -> Any:
    """Another value of the column's type than the row has."""
    types = {one[1]: (one[2], row[one[0]]) for one in log.tx.execute(f"PRAGMA table_info({table})")}
    kind, value = types[column]
    if kind in {"INTEGER", "REAL"}:
        return 5_000 if value is None else value + 5_000
    if kind == "TEXT":
        return f"{value or ''}0"
    return bytes([(value or b"\x00")[0] ^ 1]) + (value or b"")[1:]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("vote = -vote", "LEAF_HASH"),
        ("vote_weight = vote_weight + 0.5", "WEIGHT_MIRROR"),
        ("timestamp = '2026-03-02T09:00:00.000001Z'", "LEAF_HASH"),
        ("agent_id = 'u0'", "LEAF_HASH"),
        ("signature = zeroblob(64)", "LEAF_HASH"),
        ("fact_digest = zeroblob(32)", "LEAF_HASH"),
        ("fact_id = fact_id || agent_id, agent_id = ''", "LEAF_HASH"),
        ("prev_hash = zeroblob(32)", "CHAIN_LINK"),
        ("hash = zeroblob(32)", "CHAIN_LINK"),
        ("id = 90000", "GAP"),
        ("kind = 'ballot'", "LEAF_FORM"),
        ("v = 2", "LEAF_FORM"),
        ("event = '{}'", "LEAF_FORM"),
        ("event_id = 'x'", "LEAF_HASH"),
    ],
)
def test_each_change_gives_its_finding_code(log: VoteLog, change: str, expected: str) -> None:
    log.edit(f"UPDATE vote_ledger SET {change} WHERE id = 40")

    found = check_integrity(log)

    assert expected in found
    assert found <= {"LEAF_HASH", "LEAF_FORM", "CHAIN_LINK", "GAP", "TREE_NODE", "TREE_STATE", "HISTORY_REWRITTEN",
                     "BATCH_ROOT", "WEIGHT_MIRROR", "TIME_ORDER"}  # fmt: skip


def test_wrong_weight_mirror_is_one_finding_at_its_entry(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET vote_weight = 7.5 WHERE id = 40")

    report = log.verify()

    assert [(finding.code, finding.entry) for finding in report.findings] == [("WEIGHT_MIRROR", 39)]


def test_a_missing_leaf_is_a_gap_and_two_swapped_ones_break_the_chain(original_log: VoteLog, tmp_path: Path) -> None:
    missing = original_log.copy(tmp_path / "missing")
    swapped = original_log.copy(tmp_path / "swapped")
    missing.edit("DELETE FROM vote_ledger WHERE id = 40")
    for old, new in ((40, 90_000), (41, 40), (90_000, 41)):
        swapped.edit("UPDATE vote_ledger SET id = ? WHERE id = ?", (new, old))

    assert {"GAP", "CHAIN_LINK"} <= check_integrity(missing)
    assert {"CHAIN_LINK", "LEAF_HASH"} <= check_integrity(swapped)


def test_an_id_below_the_first_is_a_gap(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET id = -3 WHERE id = 40")

    assert {"GAP"} < check_integrity(log)


def test_checkpoints_reveal_a_removed_tail(log: VoteLog) -> None:
    log.edit("DELETE FROM vote_ledger WHERE id > 500")

    assert {"TRUNCATED", "TREE_STATE"} <= check_integrity(log)


def test_vote_moved_from_columns_to_json_is_found_despite_its_hash(log: VoteLog) -> None:
    row: Any = log.tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger WHERE id = 40").fetchone()
    nothing = "fact_id, agent_id, vote, vote_weight, key, author, fact_digest, reason_digest, at".replace(
        ",", " = NULL,"
    )

    log.edit(
        f"UPDATE vote_ledger SET event = ?, {nothing} = NULL WHERE id = 40",
        (logs.encode_row_event(row, log.origin).decode(),),
    )

    assert "LEAF_FORM" in check_integrity(log)


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("DELETE FROM vote_merkle_roots", {"BATCH_ROOT"}),
        ("UPDATE vote_merkle_roots SET signature = 'junk'", {"BATCH_ROOT"}),
        (
            "INSERT INTO vote_merkle_roots SELECT 7, root_hash, 1, 2, 3, '', NULL, NULL FROM vote_merkle_roots",
            {"BATCH_ROOT"},
        ),
        ("UPDATE vote_merkle_roots SET vote_end_id = vote_end_id - 1", {"BATCH_ROOT"}),
        ("DELETE FROM vote_tree WHERE level = 9", {"TREE_NODE"}),
        ("INSERT INTO vote_tree VALUES (20, 0, x'00')", {"TREE_NODE"}),
        ("UPDATE vote_log SET policy = '{}'", {"TREE_STATE"}),
        ("UPDATE vote_log SET votes = votes - 1", {"TREE_STATE"}),
        ("DELETE FROM vote_checkpoints WHERE id = 1", {"CHECKPOINT_SEQ"}),
        ("DELETE FROM vote_checkpoints WHERE id = 3", {"CHECKPOINT_SEQ"}),
        ("UPDATE vote_checkpoints SET id = 9 WHERE id = 3", {"CHECKPOINT_SEQ"}),
        ("UPDATE vote_checkpoints SET tree_size = tree_size - 1 WHERE id = 2", {"CHECKPOINT_SIG"}),
        ("UPDATE vote_checkpoints SET note = replace(note, '— ', '— x')", {"CHECKPOINT_SIG"}),
        ("UPDATE vote_checkpoints SET note = ''", {"CHECKPOINT_SIG"}),
        ("UPDATE vote_checkpoints SET created_at = '' WHERE id = 1", {"CHECKPOINT_SEQ"}),
        ("DELETE FROM vote_seal", {"CHECKPOINT_SEQ"}),
        ("UPDATE vote_log SET origin = 'cortex/votes/x/y'", None),
    ],
)
def test_changed_derived_data_gives_its_finding_code(log: VoteLog, sql: str, expected: set[str] | None) -> None:
    log.edit(sql)

    found = check_integrity(log)

    assert expected == found if expected is not None else {"ORIGIN", "LEAF_FORM", "LEAF_HASH"} <= found


def test_a_log_without_its_state_row_is_found(log: VoteLog) -> None:
    log.edit("DELETE FROM vote_log")

    report = log.verify()

    assert codes(report) == {"TREE_STATE"}
    assert None is report.origin


def test_missing_log_is_reported_as_not_checked(tmp_path: Path) -> None:
    log = VoteLog(tmp_path)
    for table in TABLES:
        log.edit(f"DELETE FROM {table}")

    assert log.verify().exit_code == 3


def test_checkpoints_count_by_the_key_in_force_at_their_size(log: VoteLog) -> None:
    size = log.value("SELECT size FROM vote_log")
    root = log.value("SELECT tree_root FROM vote_checkpoints WHERE tree_size = ?", (size,))
    first = NodeKey(log.node_key.path.with_name("node.key"))
    note = checkpoint.sign(checkpoint.Checkpoint(log.origin, size, root), first.load_signer(log.origin))

    log.edit("UPDATE vote_checkpoints SET note = ? WHERE tree_size = ?", (note, size))

    assert check_integrity(log) == {"CHECKPOINT_SIG"}


def test_resealed_log_is_rewritten_history_given_saved_state(original_log: VoteLog, tmp_path: Path) -> None:
    log = VoteLog(tmp_path)
    log.agents(2)
    log.put_all(log.ballot("a0", number) for number in range(10))
    log.seal()
    assert log.verify().ok
    forged = VoteLog(tmp_path / "forged")
    forged.agents(2)
    forged.put_all(forged.ballot("a1", number) for number in range(10))
    forged.seal()
    forged.path.replace(log.path)
    log.tx = apsw.Connection(str(log.path))

    assert codes(log.verify()) == {"HISTORY_REWRITTEN"}
    assert log.verify(accept=True).ok
    assert log.verify().ok


def test_shorter_missing_or_replaced_log_is_a_rollback(original_log: VoteLog, tmp_path: Path) -> None:
    log = VoteLog(tmp_path)
    log.agents(2)
    log.seal()
    older = log.copy(tmp_path / "older")
    log.vote("a0", 1)
    log.seal()
    assert log.verify().ok
    other = VoteLog(tmp_path / "other", origin="cortex/votes/x/y")
    other.seal()

    for file, expected in ((older.path, {"ROLLBACK"}), (other.path, {"ROLLBACK"})):
        file.replace(log.path)
        log.tx = apsw.Connection(str(log.path))
        assert codes(log.verify()) == expected
        assert codes(log.verify(incremental=True)) == expected
    for table in TABLES:
        log.edit(f"DELETE FROM {table}")
    assert codes(log.verify()) == {"ROLLBACK"}


def test_incremental_run_reads_new_entries_and_agrees_with_a_full_run(log: VoteLog) -> None:
    first = log.verify(signatures=False, policy=False)
    log.put_all(log.ballot("t0", number % 50) for number in range(1_000))
    log.seal()

    second = log.verify(incremental=True, signatures=False, policy=False)
    full = log.verify(signatures=False, policy=False)

    assert [] == second.findings == full.findings
    assert first.size == second.checked_from
    assert full.root == second.root
    assert full.votes == second.votes
    assert full.merkle_roots == second.merkle_roots
    assert (full.checkpoints == second.checkpoints)  # fmt: skip


def test_incremental_run_checks_only_new_entries(log: VoteLog) -> None:
    assert set() == check_integrity(log)
    log.vote("t0", 1)
    log.edit("UPDATE vote_ledger SET vote = -vote WHERE id = 40")

    assert set() == check_integrity(log, incremental=True)
    newest = log.vote("t0", 2).idx
    log.edit("UPDATE vote_ledger SET vote = -vote WHERE id = ?", (newest + 1,))
    assert check_integrity(log, incremental=True) == {"LEAF_HASH", "TREE_STATE"}


def test_saved_state_is_per_log_and_loads_without_votes(log: VoteLog) -> None:
    assert log.verify().ok
    kept = verified_state.load(log.home, log.path).votes

    assert None is verified_state.save(log.home, log.path, [])

    assert kept is not None
    assert kept == verified_state.load(log.home, log.path).votes
    file = verified_state.get_state_path(log.home, log.path)
    file.write_text('{"path": "x", "logs": []}')
    assert None is verified_state.load(log.home, log.path).votes


@given(
    author=st.text(st.characters(exclude_categories=["Cs"]), min_size=1),
    reason=st.none() | st.binary(min_size=32, max_size=32),
    weight=st.integers(0, 10**7),
    signature=st.binary(min_size=64, max_size=64),
    ts=st.text(st.characters(exclude_categories=["Cs"])),
    v=st.integers(0, 3),
)
def test_verification_encodes_rows_as_their_leaves(
    author: str, reason: bytes | None, weight: int, signature: bytes, ts: str, v: int
) -> None:
    row = (
        8, "vote", fact_id(1), "a", 1, weight, "id", b"k" * 32, author, b"d" * 32, reason, "at", None, ts, signature, v,
        b"p" * 32, b"h" * 32, weight / 1e6,
    )  # fmt: skip

    hashes = entries._hash_rows([row], "origin\n")

    assert [merkle.hash_leaf(logs.encode_row(row, "origin\n"))] == hashes


def test_verification_streams_and_reports_progress(log: VoteLog) -> None:
    seen: list[tuple[int, int]] = []
    state = logs.require_log(log.tx)

    entries.check(
        log.tx,
        state,
        Findings(),
        remembered=None,
        incremental=False,
        progress=lambda done, total, _: seen.append((done, total)),
    )

    assert seen[-1] == (state.size, state.size)
