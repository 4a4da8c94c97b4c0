"""Doctor checks of databases that are locked, read-only or missing their key."""

import asyncio
import os
from pathlib import Path

import apsw
import pytest
from db_memories import child, memory, read_line

from cortex.admin.database_file import ReadStatus
from cortex.admin.doctor import Check, Diagnose
from cortex.memory.ops.facts.write import StoreFact

NOBODY = 65534

ASKS_THE_DOCTOR = f"""
import asyncio, os, sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
from db_memories import memory
from cortex.db import migrate
from cortex.dispatch import catalog
from cortex.admin.doctor import Diagnose

known = migrate.load_migrations()  # read while this may be read
catalog.load_memory_operations()
if os.geteuid() == 0:
    os.setgroups([])
    os.setgid({NOBODY})
    os.setuid({NOBODY})
with memory(Path(sys.argv[2]), migrations=known) as app:
    for check in asyncio.run(app.call(Diagnose())).checks:
        print(check.name, check.ok, check.found, sep="|", flush=True)
print("done", flush=True)
"""


def _check(path: Path, name: str, **options: int) -> Check:
    with memory(path, **options) as app:
        return next(check for check in asyncio.run(app.call(Diagnose())).checks if check.name == name)


def test_locked_database_does_not_suggest_reindex(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
    other = apsw.Connection(str(path))
    other.execute("BEGIN IMMEDIATE")

    found = _check(path, "text index", busy_timeout_ms=50)
    other.close()

    assert not found.ok
    assert "locked" in found.found
    assert "reindex" not in found.hint


def test_index_that_differs_from_facts_suggests_reindex(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
        asyncio.run(app.context.database.write(lambda tx: tx.execute("UPDATE revision SET content = 'b'").fetchall()))

    found = _check(path, "text index")

    assert found.ok is False
    assert found.hint == "cortex reindex"


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX")
def test_read_only_database_is_checked_as_far_as_possible(shared_folder: Path) -> None:
    path = shared_folder / "memory.db"
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
        mark = "UPDATE fact SET erased_at = '2026-01-01T00:00:00.000000Z'"
        asyncio.run(app.context.database.write(lambda tx: tx.execute(mark).fetchall()))
    path.chmod(0o444)
    shared_folder.chmod(0o555)

    with child(ASKS_THE_DOCTOR, Path(__file__).parent, path) as process:
        lines = list(iter(lambda: read_line(process), "done"))

    assert "text index|True|not checked: read-only" in lines
    assert "forgetting|False|1 forgotten fact may remain in the raw files, which are read-only" in lines
    assert "structure|True|every page is intact" in lines


def test_ledger_continued_without_its_key_is_reported(path: Path) -> None:
    for number in range(3):
        with memory(path) as app:
            asyncio.run(app.call(StoreFact(content=f"fact {number}")))
        if number:
            Path(f"{path}.key").unlink()

    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="the last")))
        origins = asyncio.run(app.call(ReadStatus())).origins
    found = _check(path, "origins")

    told = "the ledger has 3 origins: a new log was started 2 times because the previous signing key was missing"
    assert origins == 3
    assert found.ok is True
    assert found.found == told


def test_single_origin_is_reported_as_normal(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))

    assert _check(path, "origins").found == "the ledger has one origin"
