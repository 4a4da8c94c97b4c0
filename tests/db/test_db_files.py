"""Opening files: new, missing, foreign, newer, changed, read-only, damaged."""

import asyncio
import os
import sqlite3
import stat
from pathlib import Path

import apsw
import pytest
from db_memories import (
    child,
    contents,
    gather_outcomes,
    insert,
    kinds,
    memory,
    names,
    open_database,
    read_line,
    write_line,
)

from cortex.db import backup
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.ledger import chain
from cortex.memory.ops.facts.write import NewFact, StoreFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from sampling import mark_cases

posix = pytest.mark.skipif(os.name == "nt", reason="needs POSIX")

PAGE_BYTES = 4096
NOBODY = 65534

CREATES = """
import asyncio, sys
from pathlib import Path
from cortex.db.database import Database
from cortex.errors import CortexError

print("ready", flush=True)
for line in sys.stdin:
    folder, name = line.split()
    try:
        database = Database.open(Path(folder, "memory.db"))
        asyncio.run(database.write(lambda tx: tx.execute("INSERT INTO project (name) VALUES (?)", (name,)).fetchall()))
        database.close()
        print("done", flush=True)
    except CortexError as error:
        print(error, flush=True)
"""

WITHOUT_PRIVILEGES = f"""
import asyncio, os, sys
from pathlib import Path
from cortex.db import migrate
from cortex.db.database import Database
from cortex.errors import CortexError

known = migrate.load_migrations()  # read while this may be read
if os.geteuid() == 0:
    os.setgroups([])
    os.setgid({NOBODY})
    os.setuid({NOBODY})

def names(tx):
    return [row[0] for row in tx.execute("SELECT name FROM project ORDER BY id")]

async def run():
    try:
        database = Database.open(Path(sys.argv[1]), migrations=known)
    except CortexError as error:
        print(error.kind, error.message, flush=True)
        return
    print(await database.read(names), flush=True)
    try:
        await database.write(lambda tx: tx.execute("INSERT INTO project (name) VALUES ('mine')").fetchall())
    except CortexError as error:
        print(error.kind, error.message, flush=True)
    database.close()

asyncio.run(run())
"""


@posix
def test_database_and_sidecar_files_are_private(database: Database) -> None:
    before = os.umask(0)
    try:
        asyncio.run(database.write(insert("billing")))
    finally:
        os.umask(before)

    beside = sorted(database.path.parent.glob("memory.db*"))
    assert [file.name for file in beside] == ["memory.db", "memory.db-shm", "memory.db-wal", "memory.db.mount-lock"]
    assert {stat.S_IMODE(file.stat().st_mode) for file in beside} == {0o600}


def test_parent_folders_are_created(tmp_path: Path) -> None:
    with open_database(tmp_path / "new" / "folder" / "memory.db") as database:
        assert asyncio.run(database.read(names)) == []


def test_processes_that_create_one_file_at_the_same_time_share_it(tmp_path: Path) -> None:
    rounds = 8
    folders = [tmp_path / str(number) for number in range(rounds)]
    with child(CREATES) as one, child(CREATES) as two, child(CREATES) as three, child(CREATES) as four:
        processes = (one, two, three, four)
        assert [read_line(process) for process in processes] == ["ready"] * 4

        answers = []
        for folder in folders:
            for number, process in enumerate(processes):
                write_line(process, f"{folder} p{number}")
            answers += [read_line(process) for process in processes]

    assert ["done"] * 4 * rounds == answers
    for folder in folders:
        with open_database(folder / "memory.db") as database:
            assert sorted(asyncio.run(database.read(names))) == ["p0", "p1", "p2", "p3"]
        assert [file.name for file in folder.iterdir()] == ["memory.db"]


def test_another_programs_database_is_refused_and_left_alone(path: Path) -> None:
    with sqlite3.connect(path) as foreign:
        foreign.execute("CREATE TABLE other (id)")
    foreign.close()
    before = path.read_bytes()

    with pytest.raises(Invalid, match="another program's SQLite file"):
        Database.open(path)

    assert path.read_bytes() == before


def test_a_text_file_is_refused_and_left_alone(path: Path) -> None:
    path.write_text("to do: buy milk\n" * 400)

    with pytest.raises(Invalid, match="is not an SQLite file"):
        Database.open(path)

    assert path.read_text() == "to do: buy milk\n" * 400


def test_a_folder_is_refused(path: Path) -> None:
    path.mkdir()

    with pytest.raises(Invalid, match="is a folder"):
        Database.open(path)


def test_a_path_below_a_file_is_refused(path: Path) -> None:
    path.write_text("text")

    with pytest.raises(Unavailable):
        Database.open(path / "memory.db")


def test_missing_database_is_not_created_unless_requested(path: Path) -> None:
    with pytest.raises(Unavailable, match=r"database .* does not exist") as refused:
        Database.open(path, create=False)

    assert not path.exists()
    assert "cortex init" in refused.value.hint


def test_an_empty_file_becomes_a_database(path: Path) -> None:
    path.touch()

    with open_database(path, create=False) as database:
        assert asyncio.run(database.read(names)) == []


@posix
def test_read_only_database_allows_reads_and_explains_failed_writes(shared_folder: Path) -> None:
    path = shared_folder / "memory.db"
    with open_database(path) as database:
        asyncio.run(database.write(insert("billing")))
    path.chmod(0o444)
    shared_folder.chmod(0o555)

    with child(WITHOUT_PRIVILEGES, path) as process:
        answer = read_line(process), read_line(process)

    assert ("['billing']", f"unavailable {path} is read-only") == answer
    assert list(shared_folder.iterdir()) == [path]


@posix
@pytest.mark.skipif(os.name == "posix" and os.geteuid() != 0, reason="needs a second user")
def test_read_only_user_sees_commits_still_in_the_wal(shared_folder: Path) -> None:
    path = shared_folder / "memory.db"
    with open_database(path) as database:
        asyncio.run(database.write(insert("billing")))
        for file in shared_folder.iterdir():
            file.chmod(0o644)

        with child(WITHOUT_PRIVILEGES, path) as process:
            answer = read_line(process), read_line(process)

    assert ("['billing']", f"unavailable {path} is read-only") == answer


@posix
@pytest.mark.skipif(os.name == "posix" and os.geteuid() != 0, reason="needs a second user")
def test_unwritable_folder_is_reported(shared_folder: Path) -> None:
    path = shared_folder / "memory.db"

    with child(WITHOUT_PRIVILEGES, path) as process:
        answer = read_line(process)

    assert f"unavailable cannot create {path}: Permission denied" == answer
    assert list(shared_folder.iterdir()) == []


def _fill_database(path: Path) -> int:
    """A file of many pages, all of them in the main file. Returns how many."""
    with memory(path) as app:
        new = [NewFact(content=f"damage {n} " + f"word{n} " * 60, tags=["t"], key=f"k{n}") for n in range(60)]
        asyncio.run(app.call(StoreFacts(facts=new)))
        assert app.context.database.empty_log()
    return path.stat().st_size // PAGE_BYTES


def _everything(tx: Tx) -> int:
    tables = [row[0] for row in tx.execute("SELECT name FROM sqlite_schema WHERE type = 'table'").fetchall()]
    count = sum(len(tx.execute(f'SELECT * FROM "{table}"').fetchall()) for table in tables)
    chain.list_logs(tx)
    return count


@pytest.mark.parametrize("junk", mark_cases([(b"\xa5",), (b"\x00",)], lambda junk: junk == b"\xa5"))
def test_any_damaged_page_is_reported_as_corrupt(path: Path, junk: bytes) -> None:
    pages = _fill_database(path)
    sound = path.read_bytes()
    damaged = path.with_name("damaged.db")

    answers: list[list[str]] = []
    for page in range(2, pages + 1):
        start = (page - 1) * PAGE_BYTES
        damaged.write_bytes(sound[:start] + junk * PAGE_BYTES + sound[start + PAGE_BYTES :])
        answers.append(_answers(damaged))
        for file in path.parent.glob("damaged.db*"):
            file.unlink()

    assert pages > 20
    assert {found for found, *_ in answers} == {"corrupt"}, "the check of the structure finds every page"
    assert {"corrupt", "int", "str"} >= {answer for page in answers for answer in page}
    assert len(answers) / 2 < sum(page == ["corrupt"] or page[1] == "corrupt" for page in answers)


def _answers(path: Path) -> list[str]:
    try:
        with memory(path) as app:
            return asyncio.run(_ask(app.context.database))
    except CortexError as error:
        return [error.kind]


async def _ask(database: Database) -> list[str]:
    def damage(tx: Tx) -> str:
        backup.check_integrity(tx, "it")
        return "sound"

    return kinds(
        await gather_outcomes(
            database.read(damage), database.read(_everything), database.write(insert("after the damage"))
        )
    )


def test_damaged_header_is_reported(path: Path) -> None:
    _fill_database(path)
    with path.open("r+b") as file:
        file.write(b"\xa5" * PAGE_BYTES)

    with pytest.raises(Invalid, match="is not an SQLite file"):
        Database.open(path)


def test_truncated_database_is_reported(path: Path) -> None:
    pages = _fill_database(path)
    os.truncate(path, pages // 2 * PAGE_BYTES)

    found = _answers(path)

    assert {"corrupt"} >= set(found[:2])


def test_invalid_utf8_is_reported_as_corrupt(database: Database) -> None:
    async def run() -> list[str]:
        return kinds(
            await gather_outcomes(
                database.read(lambda tx: tx.execute("SELECT CAST(x'ff41' AS TEXT)").fetchall()),
                database.write(lambda tx: tx.execute("SELECT CAST(x'ff41' AS TEXT)").fetchall()),
            )
        )

    assert asyncio.run(run()) == ["corrupt", "corrupt"]


def test_torn_wal_commit_falls_back_to_the_previous_commit(path: Path) -> None:
    torn = path.with_name("torn.db")
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="the first")))
        first = Path(f"{path}-wal").stat().st_size
        asyncio.run(app.call(StoreFact(content="the second")))
        torn.write_bytes(path.read_bytes())
        whole = Path(f"{path}-wal").read_bytes()

    Path(f"{torn}-wal").write_bytes(whole[: (first + len(whole)) // 2])

    assert contents(torn) == ["the first"]


def test_integrity_check_finds_missing_index_rows(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="indexed", key="k")))
    connection = apsw.Connection(str(path))
    root = connection.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'fact_recent'").fetchall()[0][0]
    connection.close()
    with path.open("r+b") as file:
        file.seek((root - 1) * PAGE_BYTES)
        file.write(b"\x0a\x00\x00\x00\x00\x10\x00\x00" + bytes(PAGE_BYTES - 8))

    assert _answers(path)[0] == "corrupt"


def test_stored_facts_are_found_after_reopening(path: Path) -> None:
    with memory(path) as app:
        stored = asyncio.run(app.call(StoreFact(content="Invoices are sent on the 3rd")))

    with memory(path) as app:
        found = asyncio.run(app.call(SearchFacts(query="invoices")))

    assert [hit.fact.id for hit in found.hits] == [stored.id]


READS_ON_REQUEST = (
    WITHOUT_PRIVILEGES.removesuffix("asyncio.run(run())\n")
    + """
def paused(tx):
    print("reading", flush=True)
    sys.stdin.readline()
    return tx.execute("SELECT * FROM file_state").fetchall()

database = Database.open(Path(sys.argv[1]), migrations=known, readers=1)
while line := sys.stdin.readline():
    try:
        print(asyncio.run(database.read(globals()[line.strip()])), flush=True)
    except CortexError as error:
        print(error.message, flush=True)
"""
)


@pytest.mark.skipif(os.name != "posix" or os.geteuid() != 0, reason="needs a second user")
def test_read_only_user_sees_changes_of_an_intermittent_writer(shared_folder: Path) -> None:
    path = shared_folder / "memory.db"

    def write(name: str) -> None:
        with open_database(path) as database:
            asyncio.run(database.write(insert(name)))

    def ask(line: str) -> str:
        write_line(reader, line)
        return read_line(reader)

    write("a")
    path.chmod(0o644)
    with child(READS_ON_REQUEST, path) as reader:
        assert ask("names") == "['a']"
        assert ask("paused") == "reading"
        write("b")
        assert ask("") == f"{path} was changed while it was being read"
        assert ask("names") == "['a', 'b']"
        with open_database(path) as database:
            asyncio.run(database.write(insert("c")))
            assert ask("names") == "['a', 'b', 'c']"
        write("d")
        assert ask("names") == "['a', 'b', 'c', 'd']"
