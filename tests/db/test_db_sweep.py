"""Clearing unused space and index separators in place loses no data, and leaves no deleted text."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from cortex.db import separators, unused_space
from cortex.db.connect import connect
from cortex.db.database import Database
from cortex.errors import Corrupt
from cortex.memory.erasure.erasure import Sample, scan

SECRET = "qzxjvk"


@pytest.fixture
def dirty_database(tmp_path: Path) -> Iterator[tuple[Database, apsw.Connection]]:
    """A database with deleted text all over a table, and a connection that has those pages in its cache."""
    path = tmp_path / "memory.db"
    with closing(Database.open(path)) as database, closing(connect(path, busy_timeout_ms=0)) as other:
        other.execute("PRAGMA secure_delete = 0; PRAGMA synchronous = 0; PRAGMA wal_autocheckpoint = 1").fetchall()
        with other:
            other.execute("CREATE TABLE note (id INTEGER PRIMARY KEY, text)")
            rows = [(number, (SECRET if number % 2 else "kept") * (number % 40 + 2)) for number in range(2_000)]
            other.executemany("INSERT INTO note VALUES (?, ?)", rows)
            other.execute("DELETE FROM note WHERE id % 2")
        other.pragma("secure_delete", 1)
        assert has_secret(database)
        yield database, other


def has_secret(database: Database) -> bool:
    return bool(scan(database.path, [Sample(SECRET.encode(), "text")]))


def test_writes_between_rounds_are_kept_and_restore_no_text(
    dirty_database: tuple[Database, apsw.Connection], monkeypatch: pytest.MonkeyPatch
) -> None:
    database, other = dirty_database
    expected = dict(other.execute("SELECT * FROM note"))
    clear_pages = unused_space.SpaceClearer._clear_pages
    source = random.Random(1)
    rounds = []

    def write() -> None:
        for number in source.sample(range(2_000), 15):
            expected[number] = "\r" * source.choice([5, 900, 9_000])
            other.execute("REPLACE INTO note VALUES (?, ?)", (number, expected[number]))

    def clear_between_writes(*arguments: object) -> bool:
        rounds.append(not database.is_locked(0))
        if rounds[-1]:
            write()
        is_cleared = clear_pages(*arguments)
        if rounds[-1]:
            write()
        return is_cleared

    monkeypatch.setattr(unused_space, "LOCKED_PAGES_MAX", 1)
    monkeypatch.setattr(unused_space.SpaceClearer, "_clear_pages", clear_between_writes)
    assert database.clear_unused_space()
    write()

    assert rounds == [True] * (unused_space.SWEEP_ROUNDS_MAX - 1) + [False]
    assert not has_secret(database)
    assert dict(other.execute("SELECT * FROM note")) == expected
    database.check_structure()


def test_a_file_with_pointer_maps_is_rewritten_instead(dirty_database: tuple[Database, apsw.Connection]) -> None:
    database, other = dirty_database
    other.execute("PRAGMA auto_vacuum = FULL; VACUUM; PRAGMA secure_delete = 0").fetchall()
    other.execute("INSERT INTO note VALUES (1, ?); DELETE FROM note WHERE id = 1", (SECRET * 9,))

    assert database.clear_unused_space()
    assert not has_secret(database)
    database.check_structure()


def test_the_rows_of_a_damaged_page_are_not_overwritten(dirty_database: tuple[Database, apsw.Connection]) -> None:
    database, other = dirty_database
    page = other.execute(
        "CREATE TABLE one AS SELECT 'salvage'; SELECT rootpage FROM sqlite_schema WHERE name = 'one'"
    ).get
    assert database.empty_log()
    with database.path.open("rb+") as file:
        file.seek((page - 1) * 4096 + 5)
        file.write((4096).to_bytes(2))  # the start of the cells

    with pytest.raises(Corrupt):
        database.clear_unused_space()
    assert b"salvage" in database.path.read_bytes()[(page - 1) * 4096 : page * 4096]


@pytest.mark.parametrize("seed", range(2))
def test_replaced_separators_keep_the_index_intact(seed: int) -> None:
    source = random.Random(seed)
    texts: dict[int, list[str]] = {}
    replaced = 0
    with closing(apsw.Connection(":memory:")) as tx:
        tx.execute("CREATE VIRTUAL TABLE revision_fts USING fts5 (text)")
        command = "INSERT INTO revision_fts (revision_fts, rank) VALUES (?, ?)"
        tx.executemany(command, [("secure-delete", 1), ("pgsz", 64)])
        for row in range(600):
            texts[row] = ["common", *(f"{source.choice('adя')}{source.randrange(3_000)}" for _ in range(8))]
            tx.execute("INSERT INTO revision_fts (rowid, text) VALUES (?, ?)", (row, " ".join(texts[row])))
            if row % 30 < 29:
                continue
            for deleted in source.sample(list(texts), 15):
                del texts[deleted]
                tx.execute("DELETE FROM revision_fts WHERE rowid = ?", (deleted,))
            stale = separators.list_stale(tx)
            tx.execute(command, ("merge", 3))  # leaves a merge unfinished
            separators.replace_stale(tx, stale)
            replaced += len(stale)

            tx.execute(command, ("integrity-check", 1))
            words = b"".join(b" 0" + word.encode() for text in texts.values() for word in text)
            assert [
                term for (term,) in tx.execute("SELECT term FROM revision_fts_idx") if b" " + term not in words
            ] == []
        for prefix in {word[:4] for text in texts.values() for word in text[:2]}:
            hits = [row for (row,) in tx.execute("SELECT rowid FROM revision_fts(?)", (f"{prefix}*",))]
            assert hits == [row for row, text in texts.items() if f" {prefix}" in f" {' '.join(text)}"]
    assert replaced
