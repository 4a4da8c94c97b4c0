"""The output of `cortex import` for a legacy database: ledger, agents and votes."""

from pathlib import Path

import apsw
import pytest
from argv import drive, run

# The hashes are SHA-256 of the columns before them with NUL between.
SCHEMA = """
CREATE TABLE facts (id INTEGER PRIMARY KEY, content TEXT, fact_type TEXT);
CREATE TABLE consensus_votes (fact_id INTEGER, agent TEXT, vote INTEGER, timestamp TEXT);
CREATE TABLE transactions (
    id INTEGER PRIMARY KEY, project TEXT, action TEXT, detail TEXT, timestamp TEXT, prev_hash TEXT, hash TEXT
);
INSERT INTO facts VALUES (1, 'the sky is blue', 'knowledge');
INSERT INTO consensus_votes VALUES (1, 'ann b', 1, '2025-11-01 09:00:00'), (7, 'ann b', 1, '2025-11-01 09:00:00');
INSERT INTO transactions VALUES
    (1, 'p', 'store', '{}', '2025-11-01T09:00:00Z', 'GENESIS',
     '295d93941c8625fc6d6fc6c1fcf79a9575aa2cf9aab44dfe6fb0a5379e7d6345'),
    (2, 'p', 'store', '{}', '2025-11-01T10:00:00Z',
     '295d93941c8625fc6d6fc6c1fcf79a9575aa2cf9aab44dfe6fb0a5379e7d6345',
     'd05d2028560762d98b9aef9d79be105900328b1478449a5f4c66d8c788005033');
"""


@pytest.fixture
def old() -> Path:
    path = Path("old.db").absolute()
    apsw.Connection(str(path)).execute(SCHEMA).connection.close()
    return path


def test_import_reports_legacy_agents_and_votes(old: Path) -> None:
    code, out, _ = drive(["import", str(old)])

    assert code == 0
    sound = "every row matches its hash and links to the previous row (format 2, with NUL)"
    assert out.decode().splitlines() == [
        f"{old}  cortex4  1 stored, 0 already stored, 0 skipped",
        f"  ledger transactions: ok, 2 rows checked: {sound}",
        "  agents: 1 imported, 0 already known; votes: 1 imported, 0 already known; 1 skipped",
        "  the agent 'ann b' was imported as 'ann-b'",
        "  skipped consensus_votes, ann-b on fact 7: its fact was not imported",
        "here: 1 stored, 0 already stored, 0 skipped",
        "  Only this machine has it.",
    ]


def test_tampered_legacy_ledger_is_reported_with_exit_code_1(old: Path) -> None:
    apsw.Connection(str(old)).execute("UPDATE transactions SET detail = 'x' WHERE id = 2").connection.close()

    code, out, _ = drive(["import", str(old)])
    again = run(["import", str(old), "--json"])

    assert code == 1
    assert "  ledger transactions: WRONG, 2 rows checked: row 2 failed the check" in out.decode()
    assert "  WARNING: the source database's ledger" in out.decode()
    (file,) = again.body["files"]
    assert again.exit_code == 1
    assert file["duplicates"] == 1
    assert file["trust"]["votes_known"] == 1
    assert [finding["first_bad"] for finding in file["trust"]["findings"]] == ["row 2"]
