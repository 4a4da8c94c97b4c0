"""Vote ledger commands: output, exit codes and the witness process."""

import hashlib
import json
from pathlib import Path
from typing import Any

import apsw
import pytest
from tests.cli import argv

from cortex.trust.witnesses import client
from witness_process import run_witness


@pytest.fixture
def db(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file with a fact and three votes."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    path = tmp_path / "memory.db"
    fact = argv.run(["--json", f"--db={path}", "store", "Invoices leave on the 3rd"]).body["id"]
    for name in ("ann", "bob", "cid"):
        assert argv.run(["--json", f"--db={path}", "vote", fact, "1", "--agent", name]).exit_code == 0
    return path


def run_command(db: Path, *words: str) -> tuple[int, str, str]:
    code, out, err = argv.drive([f"--db={db}", *words])
    return code, out.decode(), err.decode()


def alter_vote(db: Path) -> None:
    connection = apsw.Connection(str(db))
    connection.execute("DROP TRIGGER vote_ledger_keep")
    connection.execute("UPDATE vote_ledger SET vote = -1 WHERE agent_id = 'bob' AND vote = 1")
    connection.close()


def test_verify_lists_its_checks_and_ends_with_the_verdict(db: Path) -> None:
    code, out, _ = run_command(db, "vote-ledger", "verify")

    assert code == 0
    assert out.splitlines()[-1] == "✓ chain valid (3 votes)"
    assert "compared with an earlier run: none" in out
    assert "receipts: none" in out
    assert "signatures of agents and admins: 7 checked" in out


def test_verdict_mentions_unreadable_parts(db: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "witness").write_text("junk\n")
    monkeypatch.setenv("CORTEX_WITNESSES", f"file:{tmp_path / 'witness'}")

    code, out, _ = run_command(db, "vote-ledger", "verify")

    last = out.splitlines()[-1]
    assert code == 3
    assert last.startswith("could not check everything: no problems in what was read (3 votes")
    assert "witness: cannot be read" in last


def test_verdict_mentions_skipped_checks(db: Path) -> None:
    _, out, _ = run_command(db, "vote-ledger", "verify", "--no-signatures", "--no-policy", "--no-text")

    assert "not checked: signatures, weights, texts" in out.splitlines()[-1]


def test_incremental_verify_reports_its_scope(db: Path) -> None:
    run_command(db, "vote-ledger", "verify")

    code, out, _ = run_command(db, "vote-ledger", "verify", "--incremental")

    assert code == 0
    assert out.splitlines()[-1].startswith("✓ no problems in the new entries (0 entries of 7")


def test_tampering_is_reported_with_exit_code_1(db: Path) -> None:
    alter_vote(db)

    code, out, _ = run_command(db, "vote-ledger", "verify")

    assert code == 1
    assert "FAIL LEAF_HASH id=4 " in out
    assert out.splitlines()[-1].startswith("✗ NOT valid")


def test_database_without_votes_exits_with_3(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    argv.run(["--json", f"--db={tmp_path / 'a.db'}", "store", "a fact"])

    code, out, _ = run_command(tmp_path / "a.db", "vote-ledger", "verify")

    assert code == 3
    assert "nothing was checked" in out


def test_checkpoint_goes_to_stdout_and_trust_lines_to_stderr(db: Path) -> None:
    code, out, err = run_command(db, "vote-ledger", "checkpoint")

    assert code == 0
    assert out.startswith("cortex/votes/")
    assert "\nlog cortex/votes/" in err
    assert "\ngenesis " in err


def test_init_prints_the_trust_file_lines(db: Path) -> None:
    _, out, _ = run_command(db, "init")
    _, _, beside = run_command(db, "vote-ledger", "init")

    lines = [line for line in out.splitlines() if line.startswith(("log ", "genesis "))]
    assert [line.split()[0] for line in lines] == ["log", "log", "genesis"]
    assert set(lines[1:]) <= set(beside.splitlines())


def test_init_is_idempotent(db: Path) -> None:
    assert [run_command(db, "vote-ledger", "init")[0] for _ in range(2)] == [0, 0]


def test_history_proofs_and_exports_have_text_output(db: Path, tmp_path: Path) -> None:
    fact = argv.run(["--json", f"--db={db}", "list", "--all-projects"]).body["facts"][0]["id"]

    _, history, _ = run_command(db, "vote-ledger", "history", fact)
    _, proof, _ = run_command(db, "vote-ledger", "prove", "2")
    _, exported, _ = run_command(db, "vote-ledger", "export", str(tmp_path / "votes.zip"))
    _, listed, _ = run_command(db, "vote-ledger", "exports")

    assert sum("+1 by " in line and "signed by the server" in line for line in history.splitlines()) == 3
    assert proof.startswith("c2sp.org/tlog-proof@v1\n")
    assert "genesis " in exported
    assert str(tmp_path / "votes.zip") in listed


def test_export_is_verified_without_a_database(db: Path, tmp_path: Path) -> None:
    trust = argv.run(["--json", f"--db={db}", "vote-ledger", "export", str(tmp_path / "votes.zip")]).body["trust"]
    (tmp_path / "trust").write_text("\n".join(trust))

    code, out, _ = run_command(
        tmp_path / "none.db", "vote-ledger", "verify-external", str(tmp_path / "votes.zip"),
        "--trust", str(tmp_path / "trust"),
    )  # fmt: skip

    assert code == 0
    assert "✓ valid" in out
    assert not (tmp_path / "none.db").exists()


def test_resubmit_reports_that_there_are_no_receipts(db: Path) -> None:
    code, out, _ = run_command(db, "vote-ledger", "resubmit")

    assert code == 0
    assert "no vote receipts found on this machine" in out


# The witness.


def test_witness_prints_its_key_cosigns_and_stops(db: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    vkey = argv.run(["--json", f"--db={db}", "vote-ledger", "init"]).body["vkey"]

    with run_witness(tmp_path / "witness", vkey) as target:
        monkeypatch.setenv("CORTEX_WITNESSES", target)
        code, out, err = run_command(db, "vote-ledger", "checkpoint", "--witness")

    assert client.parse_target(target).kind == "http"
    assert code == 0
    assert "✓ cosigned by http://127.0.0.1:" in err
    assert out.count("— ") == 2


def test_witness_that_does_not_know_the_log_exits_with_3(
    db: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with run_witness(tmp_path / "witness") as target:
        monkeypatch.setenv("CORTEX_WITNESSES", target)
        code, out, err = run_command(db, "vote-ledger", "checkpoint")

    assert code == 3
    assert "– failed: http://127.0.0.1:" in err
    assert out.startswith("cortex/votes/")


def test_witness_reports_a_missing_log_list(tmp_path: Path) -> None:
    code, _, err = argv.drive(["witness", "serve", "--state", str(tmp_path / "s.db"), "--logs", str(tmp_path / "no")])

    assert code == 3
    assert str(tmp_path / "no") in err.decode()


def test_witness_prints_json_on_request(tmp_path: Path) -> None:
    with run_witness(tmp_path / "witness", options=("--json", "--name", "w.example"), fresh=True) as told:
        found = json.loads(told)

    assert found["vkey"].startswith("w.example+")


def test_history_shows_vote_revisions_and_withdrawals(db: Path) -> None:
    fact = argv.run(["--json", f"--db={db}", "list", "--all-projects"]).body["facts"][0]["id"]
    run_command(db, "revise", fact, "Invoices leave on the 4th")
    run_command(db, "vote", fact, "1", "--agent", "ann")
    run_command(db, "vote", fact, "0", "--agent", "ann")
    run_command(db, "resolve", fact, "true")
    run_command(db, "resolve", fact, "open")

    lines = run_command(db, "vote-ledger", "history", fact)[1].splitlines()

    assert "  +1 by ann  on r1  weight 0.000" in lines[0]
    assert "  +1 by ann  on r2  weight 0.000" in lines[3]
    assert "  withdrawn by ann  on r2  signed by the server  " in lines[4]
    assert "  resolved as true by the admin key  on r2  " in lines[5]
    assert "  reopened for voting by the admin key  on r2  " in lines[6]


def test_proof_written_to_a_file_is_not_printed(db: Path, tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.chdir(tmp_path)
    fact = argv.run(["--json", f"--db={db}", "list", "--all-projects"]).body["facts"][0]["id"]

    votes = run_command(db, "vote-ledger", "prove", "2", "--output", "vote.json")
    facts = run_command(db, "ledger", "prove", fact, "--output", "fact.json")

    for name, (code, out, _) in (("vote.json", votes), ("fact.json", facts)):
        assert code == 0
        assert len(out.splitlines()) == 1
        assert out.startswith(f"wrote the proof to {tmp_path / name}; ")
        assert json.loads((tmp_path / name).read_bytes()).keys() == {"format", "leaf", "proof", "disclosure"}


def test_both_exports_print_their_hash_and_path(db: Path, tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.chdir(tmp_path)

    for log in ("ledger", "vote-ledger"):
        code, out, _ = run_command(db, log, "export", f"{log}.zip")

        lines = {line.partition("  ")[0]: line.partition("  ")[2].strip() for line in out.splitlines()}
        assert code == 0
        assert lines["exported"] == f"{tmp_path / log}.zip (zip)"
        assert hashlib.sha256((tmp_path / f"{log}.zip").read_bytes()).hexdigest() == lines["sha256"]
