"""Restore and migration: verified before and after, lossless, and visible to other processes."""

import asyncio
import json
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import apsw
import pytest

import cortex
import forked
from cortex import backup as maintenance
from cortex import settings
from cortex.admin import restore_diff
from cortex.base.progress import ignore_progress
from cortex.db import migrate
from cortex.db.database import Database
from cortex.settings import Settings


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    return tmp_path


def load_settings(path: Path) -> Settings:
    return settings.load(flags={"db": path})


def contents(path: Path) -> list[str]:
    with cortex.open(path) as memory:
        return sorted(fact.content for fact in memory.list_facts(all_projects=True, limit=1000))


def backed_up(path: Path, target: Path, *facts: str) -> None:
    with cortex.open(path) as memory:
        for fact in facts:
            memory.store(fact)
        memory.backup(str(target))


def test_backup_is_one_complete_private_file(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one", "two")

    shutil.copy(home / "b.bak", home / "copy.db")

    assert (home / "b.bak").stat().st_mode & 0o777 == 0o600
    assert contents(home / "copy.db") == ["one", "two"]
    assert not (home / "b.bak-wal").exists()


def test_restore_loads_the_backup_and_saves_the_replaced_database(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    with cortex.open(home / "a.db") as memory:
        memory.store("two")

    restored = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    assert contents(home / "a.db") == ["one"]
    assert restored.before is not None
    assert contents(Path(restored.before)) == ["one", "two"]


def test_restored_database_starts_a_linked_origin(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    with cortex.open(home / "a.db") as memory:
        before = memory.status().origin

    maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    with cortex.open(home / "a.db") as memory:
        after = memory.status().origin
        report = memory.verify()
    connection = apsw.Connection(str(home / "a.db"))
    parents = connection.execute("SELECT parent FROM transactions WHERE kind = 'origin' ORDER BY log").fetchall()
    connection.close()
    assert before != after
    assert report.ok
    assert [log.origin for log in report.logs] == [before, after]
    assert parents[1][0].startswith(f"{before} 2 ")


def test_repeated_restores_verify(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")

    for number in range(3):
        maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)
        with cortex.open(home / "a.db") as memory:
            memory.store(f"after {number}")
            assert memory.verify().ok


def test_restore_creates_a_missing_database(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")

    restored = maintenance.restore(load_settings(home / "new.db"), home / "b.bak", ignore_progress)

    assert restored.before is None
    assert contents(home / "new.db") == ["one"]
    assert (home / "new.db").stat().st_mode & 0o777 == 0o600


def test_a_damaged_file_is_put_aside_and_replaced(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", *(f"fact {n}" for n in range(200)))
    with (home / "a.db").open("r+b") as file:
        file.seek(0)
        file.write(b"SQLite format 3\0" + b"\xff" * 8000)

    restored = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    assert restored.before is not None
    assert ".damaged-" in restored.before
    assert len(contents(home / "a.db")) == 200


def alter_content(connection: apsw.Connection) -> None:
    connection.execute("UPDATE revision SET content = 'another text'")


def delete_entries(connection: apsw.Connection) -> None:
    connection.execute("DROP TRIGGER transactions_stay")
    connection.execute("DELETE FROM transactions WHERE idx > 1")


@pytest.mark.parametrize("attack", [alter_content, delete_entries])
def test_tampered_backup_is_refused_without_changes(home: Path, attack: Callable[[apsw.Connection], None]) -> None:
    backed_up(home / "a.db", home / "b.bak", "one", "two")
    connection = apsw.Connection(str(home / "b.bak"))
    attack(connection)
    connection.close()

    with pytest.raises(cortex.Corrupt, match="failed verification"):
        maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    assert contents(home / "a.db") == ["one", "two"]


def test_file_that_is_not_a_backup_is_refused(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    (home / "text").write_text("no database")
    sqlite3.connect(home / "foreign.db").execute("CREATE TABLE t (a)").connection.close()
    (home / "empty").touch()

    for name, kind in (
        ("text", cortex.Invalid), ("foreign.db", cortex.Invalid), ("empty", cortex.Invalid),
        ("missing", cortex.Unavailable), ("a.db", cortex.Conflict),
    ):  # fmt: skip
        with pytest.raises(kind):
            maintenance.restore(load_settings(home / "a.db"), home / name, ignore_progress)
    assert contents(home / "a.db") == ["one"]


def test_running_process_can_read_and_write_after_a_restore(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    code = (
        "import cortex, sys\n"
        "with cortex.open(sys.argv[1]) as memory:\n"
        "    memory.store('two'); print('open', flush=True); sys.stdin.readline()\n"
        "    print(sorted(f.content for f in memory.list_facts(all_projects=True)), flush=True)\n"
        "    memory.store('three')\n"
    )
    with forked.Popen(
        [sys.executable, "-c", code, str(home / "a.db")], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as other:
        assert other.stdin is not None
        assert other.stdout is not None
        assert other.stdout.readline() == "open\n"

        maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)
        other.stdin.write("\n")
        other.stdin.flush()

        assert other.stdout.readline() == "['one']\n"
    assert contents(home / "a.db") == ["one", "three"]
    with cortex.open(home / "a.db") as memory:
        assert memory.verify().ok


def test_migrating_a_current_file_changes_nothing(home: Path) -> None:
    with cortex.open(home / "a.db") as memory:
        memory.store("one")

    done = maintenance.migrate_file(load_settings(home / "a.db"))

    assert len(migrate.load_migrations()) == done.schema == done.schema_before
    assert done.backup is None


def test_migrating_an_older_file_keeps_a_copy_of_it(home: Path) -> None:
    older = migrate.load_migrations()[:1]
    Database.open(home / "a.db", migrations=older).close()

    done = maintenance.migrate_file(load_settings(home / "a.db"))

    assert done.schema_before == 1
    assert done.schema == len(migrate.load_migrations())
    assert done.backup is not None
    assert Path(done.backup).exists()
    assert contents(home / "a.db") == []


def older(path: Path, *facts: str) -> None:
    """A file of the first schema, which had no ledger."""
    database = Database.open(path, migrations=migrate.load_migrations()[:1])
    asyncio.run(database.write(lambda tx: [_insert_unrecorded(tx, fact) for fact in facts]))
    database.close()


def _insert_unrecorded(tx: apsw.Connection, content: str) -> None:
    tx.execute("INSERT INTO project (id, name) VALUES (1, 'here')")
    tx.execute("INSERT INTO fact VALUES ('a', 'a', 1, NULL, NULL)")
    tx.execute(
        "INSERT INTO revision (fact_id, project_id, number, rev, content, type, tags, confidence, valid_from, actor,"
        " recorded_at, salt, log, idx, fingerprint) VALUES ('a', 1, 1, 'r', ?, 'knowledge', '', 'stated', ?1, 'x', ?1,"
        " x'00', 1, 0, 1)",
        (content,),
    )


def test_restore_migrates_an_older_backup(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    older(home / "old.bak")
    before = (home / "old.bak").read_bytes()

    maintenance.restore(load_settings(home / "a.db"), home / "old.bak", ignore_progress)

    assert contents(home / "a.db") == []
    assert (home / "old.bak").read_bytes() == before
    assert [file.name for file in home.iterdir() if file.is_dir() and file.name != "home"] == []


def test_tampered_older_backup_is_refused_without_changes(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    older(home / "old.bak", "a fact that no entry recorded")
    before = sorted(home.iterdir())

    with pytest.raises(cortex.Corrupt, match="failed verification"):
        maintenance.restore(load_settings(home / "a.db"), home / "old.bak", ignore_progress)

    assert contents(home / "a.db") == ["one"]
    assert sorted(home.iterdir()) == before


def test_missing_backup_is_reported(home: Path) -> None:
    with pytest.raises(cortex.Unavailable, match="backup file not found") as refused:
        maintenance.restore(load_settings(home / "a.db"), home / "missing", ignore_progress)

    assert "backup" in refused.value.hint


def test_restore_reports_failure_to_save_verification_state(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    (home / "file").touch()
    chosen = settings.load(flags={"db": home / "a.db", "home": home / "file"}, environ={}, cwd=home)

    restored = maintenance.restore(chosen, home / "b.bak", ignore_progress)

    assert restored.note is not None
    assert "cannot save the verified state" in restored.note
    assert contents(home / "a.db") == ["one"]


def test_migration_respects_the_lock_timeout(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    other = apsw.Connection(str(home / "b.bak"))
    other.execute("BEGIN EXCLUSIVE")
    chosen = settings.load(flags={"db": home / "b.bak", "busy_timeout_ms": 100})
    waits = []

    def connect(path: Path, *, busy_timeout_ms: int) -> apsw.Connection:
        waits.append(busy_timeout_ms)
        return connected(path, busy_timeout_ms=busy_timeout_ms)

    connected = maintenance.migration.connect
    monkeypatch.setattr(maintenance.migration, "connect", connect)

    with pytest.raises(cortex.Unavailable, match="locked"):
        maintenance.migrate_file(chosen)
    other.close()

    assert waits == [100]


def test_commits_during_a_restore_are_not_lost(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", *(f"fact {number}" for number in range(300)))
    code = (
        "import cortex, sys\n"
        "with cortex.open(sys.argv[1]) as memory:\n"
        "    for number in range(400):\n"
        "        memory.store(f'{sys.argv[2]} {number}'); print(f'{sys.argv[2]} {number}', flush=True)\n"
    )
    writers = [
        forked.Popen([sys.executable, "-c", code, str(home / "a.db"), name], stdout=subprocess.PIPE, text=True)
        for name in ("one", "two")
    ]
    for writer in writers:
        assert writer.stdout is not None
        writer.stdout.readline()

    restored = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    stored = [line.strip() for writer in writers for line in [f"{writer.args[-1]} 0", *(writer.stdout or [])]]
    assert [writer.wait() for writer in writers] == [0, 0]
    for writer in writers:
        assert writer.stdout is not None
        writer.stdout.close()
    assert restored.before is not None
    kept = set(contents(Path(restored.before)))
    now = set(contents(home / "a.db"))
    assert set() == set(stored) - kept - now
    with cortex.open(home / "a.db") as memory:
        assert memory.verify().ok


def test_symlinked_database_shares_key_and_origin(home: Path) -> None:
    (home / "link.db").symlink_to(home / "real.db")
    for name in ("real.db", "link.db", "real.db", "link.db"):
        with cortex.open(home / name) as memory:
            memory.store(f"by {name} {len(memory.list_facts())}")

    with cortex.open(home / "link.db") as memory:
        logs = memory.verify().logs

    assert len(logs) == 1
    assert not (home / "link.db.key").exists()


def test_hard_linked_database_is_refused(home: Path) -> None:
    with cortex.open(home / "a.db") as memory:
        memory.store("one")
    (home / "b.db").hardlink_to(home / "a.db")

    with pytest.raises(cortex.Unavailable, match="2 hard links"), cortex.open(home / "b.db"):
        pass


# What is told of the file that was replaced.


def test_restore_and_status_count_the_same_facts(home: Path) -> None:
    with cortex.open(home / "a.db") as memory:
        memory.revise(memory.store("one").id, content="one and a half")
        memory.retract(memory.store("two").id)
        memory.backup(str(home / "b.bak"))

    restored = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    with cortex.open(home / "a.db") as memory:
        assert 1 == memory.status().facts == restored.facts


def test_restore_lists_facts_forgotten_since_the_backup(home: Path) -> None:
    with cortex.open(home / "a.db") as memory:
        early, kept, late = (memory.store(text).id for text in ("early", "kept", "late"))
        memory.forget(early)
        memory.backup(str(home / "b.bak"))
        memory.forget(memory.store("stored and forgotten since").id)
        memory.forget(late)

    restored = maintenance.restore(
        load_settings(home / "a.db"), home / "b.bak", ignore_progress, restore_forgotten=True
    )

    assert restored.forgotten == 1
    assert restored.forgotten_ids == [late]
    assert restored.untold == []
    with cortex.open(home / "a.db") as memory:
        assert sorted(fact.id for fact in memory.list_facts()) == [kept, late]
        memory.forget(late)
        assert [fact.id for fact in memory.list_facts()] == [kept]


def test_restore_report_is_empty_if_nothing_was_undone(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")

    over = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)
    new = maintenance.restore(load_settings(home / "new.db"), home / "b.bak", ignore_progress)

    for restored in (over, new):
        assert restored.forgotten == 0
        assert restored.forgotten_ids == []
        assert restored.undone == []
        assert restored.undone_more == 0
        assert (restored.untold == [])  # fmt: skip


@pytest.mark.parametrize("bound", [2, 3])
def test_forgotten_fact_list_is_truncated_at_limit(home: Path, monkeypatch: pytest.MonkeyPatch, bound: int) -> None:
    with cortex.open(home / "a.db") as memory:
        ids = sorted(memory.store(f"fact {number}").id for number in range(3))
        memory.backup(str(home / "b.bak"))
        for each in ids:
            memory.forget(each)
    monkeypatch.setattr(restore_diff, "RESTORE_REPORTED_MAX", bound)

    restored = maintenance.restore(
        load_settings(home / "a.db"), home / "b.bak", ignore_progress, restore_forgotten=True
    )

    assert restored.forgotten == 3
    assert restored.forgotten_ids == ids[:bound]


def test_restore_reports_that_a_damaged_database_was_not_compared(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    with (home / "a.db").open("r+b") as file:
        file.write(b"SQLite format 3\0" + b"\xff" * 8000)

    restored = maintenance.restore(load_settings(home / "a.db"), home / "b.bak", ignore_progress)

    assert restored.forgotten is None
    assert restored.forgotten_ids == []
    assert len(restored.untold) == 1
    assert "damaged" in restored.untold[0]


def test_replaced_database_with_an_older_schema_is_compared(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")
    older(home / "old.db")

    restored = maintenance.restore(load_settings(home / "old.db"), home / "b.bak", ignore_progress)

    assert restored.forgotten == 0
    assert restored.untold == []


def test_database_with_uri_characters_in_its_name_is_compared(home: Path) -> None:
    (home / "a?mode=memory#%41").mkdir()
    path = home / "a?mode=memory#%41" / "a.db"
    with cortex.open(path) as memory:
        fact = memory.store("one").id
        memory.backup(str(home / "b.bak"))
        memory.forget(fact)

    restored = maintenance.restore(load_settings(path), home / "b.bak", ignore_progress, restore_forgotten=True)

    assert restored.forgotten_ids == [fact]


def run_restore_command(home: Path, *words: str) -> str:
    argv = [sys.executable, "-m", "cortex", "--db", str(home / "a.db"), "restore", str(home / "b.bak"), *words]
    return forked.run(argv, capture_output=True, text=True, check=True, cwd=home).stdout


def test_command_lists_undone_changes_and_how_to_redo_them(home: Path) -> None:
    with cortex.open(home / "a.db", agent="tester") as memory:
        fact = memory.store("one").id
        memory.add_agent("bob")
        memory.backup(str(home / "b.bak"))
        memory.revoke_agent("bob")
        memory.forget(fact)

    told = run_restore_command(home, "--restore-forgotten")

    lines = told.splitlines()
    assert "1 forgotten fact is back after the restore; run `cortex forget ID` to erase it again:" in lines
    assert f"  {fact}" in lines
    assert "  agent bob stays revoked" in lines
    assert lines[5].split()[0] == "facts"


def test_command_lists_undone_changes_in_json(home: Path) -> None:
    with cortex.open(home / "a.db", agent="tester") as memory:
        fact = memory.store("one").id
        memory.add_agent("bob")
        memory.backup(str(home / "b.bak"))
        memory.revoke_agent("bob")
        memory.forget(fact)

    told = json.loads(run_restore_command(home, "--json", "--restore-forgotten"))

    assert told["facts"] == 1
    assert told["forgotten"] == 1
    assert told["forgotten_ids"] == [fact]
    assert [each["subject"] for each in told["carried_over"]] == ["bob"]
    assert told["undone_more"] == 0
    assert told["untold"] == []


def test_command_omits_empty_sections(home: Path) -> None:
    backed_up(home / "a.db", home / "b.bak", "one")

    told = run_restore_command(home)

    assert {line.split()[0] for line in told.splitlines()} == {"path", "source", "before", "origin", "entries", "facts"}
