"""A backup reports success only if a restore would accept it."""

from contextlib import closing
from pathlib import Path

import apsw
import pytest
from tests.promises.restoring import ask, set_up_machine, store

from cortex.base import limits
from cortex.db import litestream, migrate
from cortex.db.database import Database

LITESTREAM_TABLES = "; ".join(litestream.TABLES.values())
FOREIGN_TABLE = "CREATE TABLE foreign_notes (text)"


@pytest.fixture(autouse=True)
def database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    home = set_up_machine(tmp_path, monkeypatch)
    store("older")
    return home / "cortex.db"


def execute(database: Path | str, script: str) -> None:
    with closing(apsw.Connection(str(database))) as connection:
        connection.execute(script).fetchall()


@pytest.mark.parametrize("options", [(), ("--all",)])
@pytest.mark.parametrize("ending", ["", ".private"])
def test_backup_that_restore_refuses_fails(database: Path, ending: str, options: tuple[str, ...]) -> None:
    store("mine", "--private")
    execute(f"{database}{ending}", FOREIGN_TABLE)

    result = ask("backup", "copy", *options, code=1)

    assert f"{database}{ending} failed verification: SCHEMA table foreign_notes" in result["restore_error"]
    assert "foreign_notes" in ask("restore", "copy", code=1)["error"]["message"]


@pytest.mark.parametrize("inline_entries", [0, 1_000])
def test_edited_text_fails_the_backup(database: Path, monkeypatch: pytest.MonkeyPatch, inline_entries: int) -> None:
    monkeypatch.setattr(limits, "VERIFY_INLINE_LEAVES", inline_entries)
    ask("ledger", "verify")
    assert ask("backup", "good")["restore_error"] is None
    with closing(apsw.Connection(str(database))) as connection:
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_TRIGGER, 0)
        connection.execute("UPDATE revision SET content = 'edited'")

    assert "will refuse this backup" in ask("backup", "bad", code=1)["restore_error"]


def test_invalid_backup_deletes_no_older_one(database: Path) -> None:
    Path("series").mkdir()
    good = ask("backup", "series/", "--keep", "1")
    execute(database, FOREIGN_TABLE)

    assert ask("backup", "series/", "--keep", "1", code=1)["deleted"] == []
    assert Path(good["path"]).exists()
    assert "will refuse this backup" in ask("status")["backup"]["error"]


def test_older_schema_is_verified_without_migrating_it(tmp_path: Path) -> None:
    old = tmp_path / "old.db"
    Database.open(old, migrations=migrate.load_migrations()[:-1]).close()
    before = old.read_bytes()

    assert ask("--db", str(old), "backup", "good", "--all")["restore_error"] is None
    assert old.read_bytes() == before
    execute(old, FOREIGN_TABLE)
    assert "foreign_notes" in ask("--db", str(old), "backup", "bad", "--all", code=1)["restore_error"]


def test_empty_database_is_not_backed_up(tmp_path: Path) -> None:
    (tmp_path / "empty.db").touch()

    result = ask("--db", str(tmp_path / "empty.db"), "backup", "copy", "--all", code=2)

    assert "empty.db is empty" in result["error"]["message"]
    assert not Path("copy").exists()


def test_tables_of_litestream_are_accepted(database: Path) -> None:
    execute(database, LITESTREAM_TABLES)

    assert ask("backup", "copy")["restore_error"] is None
    assert ask("restore", "copy")["facts"] == 1


@pytest.mark.parametrize(
    "script",
    [
        f"{LITESTREAM_TABLES}; CREATE TRIGGER t AFTER UPDATE ON _litestream_seq BEGIN DELETE FROM api_key; END",
        f"{LITESTREAM_TABLES}; CREATE INDEX i ON _litestream_lock (id)",
        "CREATE TRIGGER _litestream_seq AFTER INSERT ON fact BEGIN DELETE FROM api_key; END",
        "CREATE VIEW _litestream_lock AS SELECT 1 AS id",
        "CREATE TABLE _litestream_seq (id INTEGER PRIMARY KEY, seq INTEGER, copy TEXT)",
        "CREATE TABLE _litestream_other (id INTEGER)",
    ],
)
def test_names_of_litestream_hide_nothing(database: Path, script: str) -> None:
    execute(database, script)

    assert [finding["code"] for finding in ask("ledger", "verify", code=1)["findings"]] == ["SCHEMA"]
    assert "SCHEMA" in ask("backup", "copy", code=1)["restore_error"]
    assert "SCHEMA" in ask("restore", "copy", code=1)["error"]["message"]
