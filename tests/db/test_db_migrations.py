"""Schema migrations: backed up first, run once, and never backwards."""

import asyncio
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from db_memories import child, gather_outcomes, insert, kinds, names, open_database, read_line, write_line

from cortex.db import database as db_database
from cortex.db import migrate, schema_check
from cortex.db.connect import query_value
from cortex.db.database import Database
from cortex.errors import Corrupt, Unavailable

SHIPPED = migrate.load_migrations()
NEXT = migrate.Migration(len(SHIPPED) + 1, "next.sql", "CREATE TABLE later (id INTEGER PRIMARY KEY) STRICT;")
BROKEN = replace(NEXT, sql="CREATE TABLE later (id INTEGER PRIMARY KEY); INSERT INTO nowhere VALUES (1);")

USES_THE_FILE = """
import asyncio, sys
from pathlib import Path
from cortex.db.database import Database
from cortex.errors import CortexError

def names(tx):
    return [row[0] for row in tx.execute("SELECT name FROM project ORDER BY id")]

async def run():
    database = Database.open(Path(sys.argv[1]))
    for name in ("before", "after"):
        try:
            await database.write(lambda tx: tx.execute("INSERT INTO project (name) VALUES (?)", (name,)).fetchall())
            print("written", flush=True)
        except CortexError as error:
            print(error.kind, error.message, flush=True)
        print(await database.read(names), flush=True)
        sys.stdin.readline()
    database.close()

asyncio.run(run())
"""


def _version(path: Path) -> int:
    connection = apsw.Connection(str(path))
    try:
        return migrate.read_version(connection)
    finally:
        connection.close()


def _fill_database(path: Path) -> None:
    with open_database(path) as database:
        asyncio.run(database.write(insert("billing")))


def test_older_database_is_backed_up_and_migrated(path: Path) -> None:
    _fill_database(path)

    with open_database(path, migrations=(*SHIPPED, NEXT)) as database:
        found = asyncio.run(database.read(names))
        differences = asyncio.run(database.read(lambda tx: schema_check.find_differences(tx, (*SHIPPED, NEXT))))

    kept = path.with_name(f"memory.db.schema-{len(SHIPPED)}.bak")
    assert found == ["billing"]
    assert differences == []
    assert set(path.parent.iterdir()) == {path, kept}
    assert _version(path) == len(SHIPPED) + 1
    assert _version(kept) == len(SHIPPED)
    assert kept.stat().st_mode & 0o777 == 0o600
    with open_database(kept) as database:
        assert asyncio.run(database.read(names)) == ["billing"]


def test_a_current_file_is_not_copied(path: Path) -> None:
    _fill_database(path)

    _filled_again = Database.open(path)
    _filled_again.close()

    assert list(path.parent.iterdir()) == [path]


def test_a_migration_that_fails_changes_nothing_and_can_be_tried_again(path: Path) -> None:
    _fill_database(path)

    for _ in range(2):
        with pytest.raises(Exception, match="nowhere"):
            Database.open(path, migrations=(*SHIPPED, BROKEN))

    assert len(SHIPPED) == _version(path)
    assert list(path.parent.iterdir()) == [path], "no copy of a file that is as it was"
    with open_database(path, migrations=(*SHIPPED, NEXT)) as database:
        assert asyncio.run(database.read(names)) == ["billing"]


def test_each_migration_runs_once(path: Path) -> None:
    known = (*SHIPPED, NEXT)

    for _ in range(3):
        Database.open(path, migrations=known).close()

    with open_database(path, migrations=known) as database:
        applied = asyncio.run(database.read(lambda tx: list(tx.execute("SELECT number, sha256 FROM migration"))))
    assert [(migration.number, migration.digest) for migration in known] == applied


def test_a_file_of_a_newer_version_is_refused(path: Path) -> None:
    Database.open(path, migrations=(*SHIPPED, NEXT)).close()

    with pytest.raises(
        Unavailable, match=f"newer Cortex .schema {len(SHIPPED) + 1}, this version supports {len(SHIPPED)}"
    ):
        Database.open(path)


def test_a_changed_migration_is_refused(path: Path) -> None:
    Database.open(path).close()
    changed = replace(SHIPPED[0], sql=SHIPPED[0].sql + "\n-- one more word")

    with pytest.raises(Corrupt, match=f"created with a different version of the migration {SHIPPED[0].name}"):
        Database.open(path, migrations=(changed, *SHIPPED[1:]))


def test_running_process_stops_writing_after_a_schema_change(path: Path) -> None:
    with child(USES_THE_FILE, path) as process:
        before = read_line(process), read_line(process)
        Database.open(path, migrations=(*SHIPPED, NEXT)).close()
        write_line(process)
        after = read_line(process), read_line(process)
        write_line(process)
        process.wait()

    assert before == ("written", "['before']")
    changed = f"unavailable {path} was migrated to schema {len(SHIPPED) + 1} by another version of Cortex"
    assert (changed, "['before']") == after
    assert process.returncode == 0


def test_queued_writes_fail_after_a_schema_change(database: Database) -> None:
    Database.open(database.path, migrations=(*SHIPPED, NEXT)).close()

    async def run() -> list[str]:
        return kinds(await gather_outcomes(*(database.write(insert(f"p{n}")) for n in range(20))))

    assert asyncio.run(run()) == ["unavailable"] * 20


def test_concurrent_processes_migrate_once(path: Path) -> None:
    code = (
        USES_THE_FILE.replace("from pathlib", "from cortex.db import migrate\nfrom pathlib")
        .replace(
            "    database = Database.open(Path(sys.argv[1]))",
            f"    known = (*migrate.load_migrations(), migrate.Migration({NEXT.number}, {NEXT.name!r}, {NEXT.sql!r}))\n"
            "    print('ready', flush=True)\n    sys.stdin.readline()\n"
            "    database = Database.open(Path(sys.argv[1]), migrations=known)",
        )
        .replace('("before", "after")', "(sys.argv[2],)")
    )
    _fill_database(path)

    with child(code, path, "one") as one, child(code, path, "two") as two, child(code, path, "three") as three:
        processes = (one, two, three)
        assert [read_line(process) for process in processes] == ["ready"] * 3
        for process in processes:
            write_line(process)
        answers = [read_line(process) for process in processes]
        for process in processes:
            write_line(process)
            process.wait()

    assert answers == ["written"] * 3
    with open_database(path, migrations=(*SHIPPED, NEXT)) as database:
        assert sorted(asyncio.run(database.read(names))) == ["billing", "one", "three", "two"]
    assert {path, path.with_name(f"memory.db.schema-{len(SHIPPED)}.bak")} == set(path.parent.iterdir())


def test_backup_opened_as_a_database_switches_to_wal(path: Path) -> None:
    Database.open(path).close()
    plain = apsw.Connection(str(path))
    plain.execute("PRAGMA journal_mode = DELETE").fetchall()
    plain.close()

    with open_database(path) as database:
        mode = asyncio.run(database.read(lambda tx: query_value(tx, "PRAGMA journal_mode")))

    assert mode == "wal"


def test_earlier_backup_is_never_overwritten(path: Path) -> None:
    _fill_database(path)
    first = path.with_name(f"memory.db.schema-{len(SHIPPED)}.bak")
    first.write_text("the only copy of something")

    with open_database(path, migrations=(*SHIPPED, NEXT)) as database:
        kept = database.kept

    assert Path(f"{first}.1") == kept
    assert first.read_text() == "the only copy of something"
    assert len(SHIPPED) == _version(kept)


def test_number_of_backups_is_limited(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(db_database, "SCHEMA_COPIES_MAX", 2)
    _fill_database(path)
    first = path.with_name(f"memory.db.schema-{len(SHIPPED)}.bak")
    first.touch()
    Path(f"{first}.1").touch()

    with pytest.raises(Unavailable, match=r"2 backups named .* already exist"):
        Database.open(path, migrations=(*SHIPPED, NEXT))

    assert len(SHIPPED) == _version(path)
