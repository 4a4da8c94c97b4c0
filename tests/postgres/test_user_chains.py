"""Each user's chain passes the offline verifier, and verification finds what was changed behind Cortex's back."""

import json
import subprocess
import sys

import pytest

import cortex
from cortex import verify
from cortex.postgres import loading
from postgres_servers import needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

TABLES = ("chain", "entry", "revision", "vector", "pending")


@pytest.fixture
def ana(on_postgres):
    user = on_postgres.for_user("ana")
    first, second, third = user.add(["I like tea", "I live in Oslo", "My sister is Eva"]).facts
    user.revise(first.id, content="I like coffee")
    user.retract(second.id)
    user.forget(third.id)
    return user


def list_codes(report):
    assert report.ok == (not report.findings)
    return {finding.code for finding in report.findings}


def run_verifier(folder, ledger, trust):
    (folder / "ledger.json").write_text(json.dumps(ledger))
    (folder / "trust.txt").write_text(trust)
    command = [sys.executable, "-I", verify.__file__, "ledger.json", "--trust", "trust.txt"]
    return subprocess.run(command, cwd=folder, capture_output=True, check=False).returncode


def test_offline_verifier_accepts_only_the_unchanged_chain(ana, on_postgres, tmp_path):
    bob = on_postgres.for_user("bob")
    bob.add("Hello")
    ledger = ana.export_ledger().to_dict()

    assert "coffee" not in str(ledger)
    assert run_verifier(tmp_path, ledger, ana.checkpoint().trust) == 0
    assert run_verifier(tmp_path, ledger, bob.checkpoint().trust) != 0
    ledger["leaves"][-1] = ledger["leaves"][-1].replace('"erase"', '"retract"')
    assert run_verifier(tmp_path, ledger, ana.checkpoint().trust) == 1


@pytest.mark.parametrize(
    ("edit", "code"),
    [
        ("UPDATE cortex.revision SET content = 'user: I like beer' WHERE number = 2", "FACT_CHANGED"),
        ("UPDATE cortex.revision SET meta = 'no JSON' WHERE number = 2", "FACT_CHANGED"),
        ("UPDATE cortex.revision SET retired_at = NULL, retired_idx = NULL WHERE id = 2", "FACT_CHANGED"),
        ("UPDATE cortex.revision SET rev = 'same' WHERE true", "FACT_CHANGED"),
        ("DELETE FROM cortex.revision WHERE id = 2", "FACT_MISSING"),
        ("UPDATE cortex.entry SET actor = 'eve' WHERE idx = 1", "LEAF_HASH"),
        ("DELETE FROM cortex.entry WHERE kind = 'erase'", "TRUNCATED"),
        ("UPDATE cortex.chain SET checkpoint = '' WHERE true", "CHECKPOINT_SIG"),
        ("DELETE FROM cortex.chain WHERE true", "FACT_CHANGED"),
    ],
)
def test_an_edited_row_is_found(ana, contract_url, edit, code):
    assert list_codes(ana.verify()) == set()
    ana.list_facts()  # caches the intact rows

    run_sql(contract_url, f"{edit} AND project = %s", ana.project)

    assert code in list_codes(ana.verify())


def test_an_image_hides_no_edit(on_postgres, contract_url):
    ana = on_postgres.for_user("ana")
    ana.add([f"Message {number}" for number in range(loading.IMAGE_REVISIONS_MIN)])
    assert on_postgres._lifetime.postgres.indexer.wait_until_idle(60)
    assert run_sql(contract_url, "SELECT 1 FROM cortex.image WHERE project = %s", ana.project)

    run_sql(contract_url, "UPDATE cortex.revision SET content = 'Forged' WHERE id = 1 AND project = %s", ana.project)

    assert list_codes(ana.verify()) == {"FACT_CHANGED"}


def test_a_forged_chain_is_not_signed(ana, contract_url):
    forge = "UPDATE cortex.chain SET stamp = 1, range = overlay(range PLACING sha256('x') FROM 1) WHERE project = %s"
    run_sql(contract_url, forge, ana.project)

    with pytest.raises(cortex.Corrupt, match="signed checkpoint"):
        ana.add("Hello")


def test_an_earlier_checkpoint_shows_a_rollback(open_host, database_url):
    ana, elsewhere = (open_host(embedder=None, embedder_kind="none").for_user("ana") for _ in range(2))
    ana.add("I owe nothing")
    for table in TABLES:
        run_sql(database_url, f"CREATE TABLE saved_{table} AS TABLE cortex.{table}")
    elsewhere.add("I owe 100 euros")
    note = ana.checkpoint().note
    assert ana.verify("\ufeff" + note.strip().replace("\n", "\r\n")).ok

    for table in TABLES:
        run_sql(database_url, f"DELETE FROM cortex.{table}; INSERT INTO cortex.{table} TABLE saved_{table}")

    assert ana.verify().ok
    assert list_codes(ana.verify(note)) == {"ROLLBACK"}
    ana.add(["I owe 1 euro", "Really"])
    assert list_codes(ana.verify(note)) == {"HISTORY_REWRITTEN"}
    assert elsewhere.list_messages() == ana.list_messages()
    for table in TABLES:
        run_sql(database_url, f"DELETE FROM cortex.{table}")
    assert list_codes(ana.verify(note)) == {"ROLLBACK"}


def test_an_erasure_keeps_the_chain(ana, on_postgres):
    note = ana.checkpoint().note
    ana.erase()

    assert ana.verify(note).ok
    with pytest.raises(cortex.Invalid, match="invalid checkpoint for this user"):
        on_postgres.for_user("bob").verify(note)
    with pytest.raises(cortex.NotFound, match="no chain"):
        on_postgres.for_user("bob").checkpoint()


def test_sqlite_points_to_its_ledger():
    with cortex.open(":memory:", embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        for method in (ana.checkpoint, ana.verify, ana.export_ledger):
            with pytest.raises(cortex.Invalid, match="cortex ledger"):
                method()


@pytest.mark.parametrize("verifies", [True, False])
def test_an_image_of_damaged_rows_does_not_outlast_their_repair(open_host, database_url, verifies):
    first, second, third = (open_host(embedder=None, embedder_kind="none") for _ in range(3))
    first.for_user("ana").add(["My secret", "Hello"])
    run_sql(database_url, "CREATE TABLE saved AS SELECT * FROM cortex.revision WHERE id = 1")
    run_sql(database_url, "DELETE FROM cortex.revision WHERE id = 1")
    second.for_user("ana").add([f"Message {number}" for number in range(loading.IMAGE_REVISIONS_MIN)])
    assert second._lifetime.postgres.indexer.wait_until_idle(60)
    run_sql(database_url, "INSERT INTO cortex.revision TABLE saved")
    ana = third.for_user("ana")

    if verifies:
        assert ana.verify().ok
        assert ana.search("secret")
    ana.erase()

    assert run_sql(database_url, "SELECT id FROM cortex.revision") == []
