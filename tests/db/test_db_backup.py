"""Backups of a live database are complete, consistent and private, and never overwrite a file."""

import asyncio
import os
import stat
from pathlib import Path

import apsw
import pytest
from db_memories import contents, copy_as_crashed, insert, memory, names, open_database, verify_database

from cortex.admin.database_file import Backup
from cortex.db import backup
from cortex.db.database import Database
from cortex.errors import Conflict, Corrupt, Unavailable
from cortex.memory.ops.facts.write import StoreFact


def _copy(database: Database, target: Path) -> None:
    asyncio.run(database.read(lambda tx: backup.copy_to(tx, target)))


def test_copy_is_complete_and_private(database: Database, tmp_path: Path) -> None:
    folder = tmp_path / "copies"
    folder.mkdir()
    asyncio.run(database.write(insert("billing")))

    _copy(database, folder / "copy.db")

    assert list(folder.iterdir()) == [folder / "copy.db"]
    assert stat.S_IMODE((folder / "copy.db").stat().st_mode) == 0o600 or os.name == "nt"
    with open_database(folder / "copy.db") as copy:
        assert asyncio.run(copy.read(names)) == ["billing"]


def test_copies_made_while_others_write_are_consistent(path: Path) -> None:
    targets = [path.with_name(f"copy-{n}.db") for n in range(5)]

    async def run() -> None:
        stored = asyncio.gather(*(app.call(StoreFact(content=f"fact {n}")) for n in range(150)))
        for target in targets:
            await app.call(Backup(target=str(target)))
        await stored

    with memory(path) as app:
        asyncio.run(run())

    everything = [f"fact {n}" for n in range(150)]
    for target in targets:
        found = contents(target)
        assert everything[: len(found)] == found
        assert not found or verify_database(target).ok, "before the first fact there is no ledger to verify"
    assert everything == contents(path)


def test_copy_never_overwrites_a_file(database: Database, tmp_path: Path) -> None:
    target = tmp_path / "copy.db"
    target.write_text("something")
    dangling = tmp_path / "link.db"
    dangling.symlink_to(tmp_path / "nowhere")

    for existing in (target, dangling, database.path):
        with pytest.raises(Conflict, match="already exists"):
            _copy(database, existing)

    assert target.read_text() == "something"
    assert not (tmp_path / "nowhere").exists()


def test_a_copy_into_a_missing_folder_is_refused(database: Database, tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="cannot write to"):
        _copy(database, tmp_path / "missing" / "copy.db")


def test_failed_copy_of_a_damaged_database_leaves_no_files(path: Path, tmp_path: Path) -> None:
    folder = tmp_path / "copies"
    folder.mkdir()
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
        app.context.database.empty_log()
    with path.open("r+b") as file:
        file.seek(5 * 4096)
        file.write(b"\xa5" * 4096)

    with open_database(path) as database, pytest.raises(Corrupt, match="damaged"):
        _copy(database, folder / "copy.db")

    assert list(folder.iterdir()) == []


def test_damage_error_suggests_restore(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
    with path.open("r+b") as file:
        file.seek(5 * 4096)
        file.write(b"\xa5" * 4096)

    with open_database(path) as database, pytest.raises(Corrupt, match="is damaged") as found:
        asyncio.run(database.read(lambda tx: backup.check_integrity(tx, "it")))

    assert "cortex restore" in found.value.hint


def test_copy_replaces_an_open_database_atomically(path: Path, database: Database, tmp_path: Path) -> None:
    with open_database(tmp_path / "other.db") as other:
        asyncio.run(other.write(insert("restored")))
        asyncio.run(database.write(insert("replaced")))
        source = apsw.Connection(str(other.path))
        target = apsw.Connection(str(path))

        backup.overwrite(target, source)

        source.close()
        target.close()
    assert asyncio.run(database.read(names)) == ["restored"]
    asyncio.run(database.write(insert("and on")))
    assert asyncio.run(database.read(names)) == ["restored", "and on"]
    with open_database(copy_as_crashed(path, tmp_path / "crash.db")) as crashed:
        assert asyncio.run(crashed.read(names)) == ["restored", "and on"]
