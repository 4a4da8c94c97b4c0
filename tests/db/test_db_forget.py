"""Forgotten facts leave no trace in the database, WAL or shared-memory file."""

import asyncio
import random
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from db_memories import child, contents, insert, memory, read_line, verify_database, write_line

from cortex.admin.database_file import ReadStatus
from cortex.admin.doctor import Diagnose
from cortex.app import App
from cortex.memory.index import full_text
from cortex.memory.ops.facts.write import ForgetFact, NewFact, ReviseFact, StoreFact, StoreFacts

# Words that occur nowhere else, so that a token of them in the index would be found as well.
SECRET = "zqxsecretzqx"

READS = """
import sys
import apsw
connection = apsw.Connection(sys.argv[1])
connection.execute("BEGIN")
print(connection.execute("SELECT count(*) FROM revision").fetchall()[0][0], flush=True)
sys.stdin.readline()
connection.execute("ROLLBACK")
connection.close()
print("done", flush=True)
sys.stdin.readline()
"""


def _find_remaining(path: Path, *words: str) -> list[str]:
    """Which of `words` the raw files hold, in any letter case."""
    raw = b"".join(file.read_bytes() for file in path.parent.iterdir() if file.name.startswith(path.name)).lower()
    return [word for word in words if word.encode() in raw]


def _store(app: App, *facts: NewFact) -> list[str]:
    stored = asyncio.run(app.call(StoreFacts(facts=list(facts))))
    return [fact.id for fact in stored.facts]


@pytest.mark.parametrize("size", [1, 40, 5_000, 15_000])
def test_all_text_fields_are_erased_at_every_length(path: Path, size: int) -> None:
    secrets = [f"{SECRET}{part}" for part in ("text", "key", "tag", "source", "meta")]
    text, key, tag, source, meta = secrets
    content = " ".join(f"{text}{n}" for n in range(size)) if size > 1 else text
    with memory(path) as app:
        around = [NewFact(content=f"kept {n} " * 30) for n in range(10)]
        fact_id = _store(
            app,
            *around[:5],
            NewFact(content=content, key=key, tags=[tag], source=source, meta={"m": meta}),
            *around[5:],
        )[5]
        assert secrets == _find_remaining(path, *secrets)

        receipt = asyncio.run(app.call(ForgetFact(id=fact_id)))

        assert receipt.state == "scrubbed"
        assert receipt.residue == 0
        assert receipt.revisions == 1
        assert _find_remaining(path, *secrets) == []
    assert _find_remaining(path, *secrets) == []
    assert len(contents(path)) == 10
    assert verify_database(path).ok


def test_long_facts_leave_no_words_in_index_page_separators(path: Path) -> None:
    chance = random.Random(1)
    with memory(path) as app:
        gone = []
        for word, size in (("other", 3_000), (SECRET, 7), (SECRET, 2_037), (SECRET, 34_565), ("other", 500)):
            fact = NewFact(content=" ".join(f"{word}{chance.randint(0, 10**6)}" for _ in range(size)))
            ids = _store(app, fact)
            gone += ids if word == SECRET else []

        for fact_id in gone:
            asyncio.run(app.call(ForgetFact(id=fact_id)))

        assert _find_remaining(path, SECRET) == []


def test_a_fact_leaves_no_words_in_half_merged_segments(path: Path) -> None:
    chance = random.Random(1)
    with memory(path) as app:
        gone = []
        for number in range(full_text.MERGE_ONE_IN):
            word = SECRET if number % 2 else "zzother"
            ids = _store(app, NewFact(content=" ".join(f"{word}{chance.randint(0, 10**6)}" for _ in range(1_000))))
            gone += ids if word == SECRET else []
        with closing(apsw.Connection(str(path))) as connection:
            removed_pages = connection.execute(
                "SELECT count(*) FROM revision_fts_idx LEFT JOIN revision_fts_data ON id = (segid << 37) + (pgno >> 1)"
                " WHERE block IS NULL"
            ).get
        assert removed_pages > 0

        for fact_id in gone:
            asyncio.run(app.call(ForgetFact(id=fact_id)))

        assert _find_remaining(path, SECRET) == []
        assert asyncio.run(app.call(Diagnose())).ok


def test_every_revision_of_a_forgotten_fact_is_gone(path: Path) -> None:
    words = [f"{SECRET}{n}" for n in range(12)]
    with memory(path) as app:
        (fact_id,) = _store(app, NewFact(content=words[0] * 50))
        for word in words[1:]:
            asyncio.run(app.call(ReviseFact(id=fact_id, content=f"{word} " * 200, tags=[word])))
        assert words == _find_remaining(path, *words)

        receipt = asyncio.run(app.call(ForgetFact(id=fact_id)))

        assert receipt.state == "scrubbed"
        assert receipt.revisions == 12
        assert _find_remaining(path, *words) == []
    assert verify_database(path).ok


def test_many_forgotten_facts_are_gone_and_the_others_are_not(path: Path) -> None:
    with memory(path) as app:
        ids = _store(app, *(NewFact(content=f"{SECRET}{n:03d}end and some more {n} " * 20) for n in range(60)))
        gone = ids[::2]
        kept = ids[1::2]

        async def forget() -> list[str]:
            return [(await app.call(ForgetFact(id=fact_id))).state for fact_id in gone]

        states = asyncio.run(forget())

        assert states == ["scrubbed"] * 30
        words = [f"{SECRET}{n:03d}end" for n in range(60)]
        assert words[1::2] == _find_remaining(path, *words)
        assert len(kept) == len(contents(path))
    assert words[1::2] == _find_remaining(path, *words)
    assert verify_database(path).ok


def test_concurrently_forgotten_facts_are_all_erased(path: Path) -> None:
    with memory(path) as app:
        ids = _store(app, *(NewFact(content=f"{SECRET}{n:03d}end " * 40) for n in range(20)))

        async def forget() -> None:
            await asyncio.gather(*(app.call(ForgetFact(id=fact_id)) for fact_id in ids))

        asyncio.run(forget())
        asyncio.run(app.call(Diagnose()))

        assert _find_remaining(path, SECRET) == []
        assert asyncio.run(app.call(ReadStatus())).unscrubbed == 0
    assert verify_database(path).ok


def test_doctor_finishes_scrubbing_blocked_by_a_reader(path: Path) -> None:
    with memory(path) as app:
        (fact_id,) = _store(app, NewFact(content=f"{SECRET} " * 500))
        with child(READS, path) as process:
            assert read_line(process) == "1"
            held = asyncio.run(app.call(ForgetFact(id=fact_id)))
            ill = asyncio.run(app.call(Diagnose()))
            write_line(process)
            assert read_line(process) == "done"
            well = asyncio.run(app.call(Diagnose()))

        assert held.state == "erased"
        assert "A reader is using the write-ahead log" in held.note
        assert [check.name for check in ill.checks if not check.ok] == ["forgetting"]
        assert [check.found for check in well.checks if not check.ok] == []
        assert _find_remaining(path, SECRET) == []
        assert asyncio.run(app.call(ReadStatus())).unscrubbed == 0
    assert verify_database(path).ok


def test_text_shared_with_another_fact_is_not_residue(path: Path) -> None:
    with memory(path) as app:
        first, second = _store(
            app, NewFact(content=f"{SECRET} shared", key="a"), NewFact(content=f"{SECRET} shared", key="b")
        )

        receipt = asyncio.run(app.call(ForgetFact(id=first)))

        assert receipt.state == "scrubbed"
        assert receipt.residue == 0
        assert _find_remaining(path, SECRET) == [SECRET]
        asyncio.run(app.call(ForgetFact(id=second)))
        assert _find_remaining(path, SECRET) == []


def test_a_duplicate_of_a_forgotten_fact_is_a_new_fact(path: Path) -> None:
    with memory(path) as app:
        (fact_id,) = _store(app, NewFact(content=SECRET))
        asyncio.run(app.call(ForgetFact(id=fact_id)))

        again = asyncio.run(app.call(StoreFact(content=SECRET)))

    assert again.duplicate is False
    assert contents(path) == [SECRET]
    assert fact_id != again.id


def test_refused_write_leaves_no_text_after_the_wal_is_emptied(path: Path) -> None:
    with memory(path) as app:
        database = app.context.database

        def insert_and_fail(tx: object) -> None:
            insert(SECRET)(tx)  # type: ignore[arg-type]
            raise ValueError("refused")

        with pytest.raises(ValueError, match="refused"):
            asyncio.run(database.write(insert_and_fail))
        asyncio.run(database.write(insert("kept")))
        database.empty_log()

        assert _find_remaining(path, SECRET, "kept") == ["kept"]


def _leave_in_an_unused_page(path: Path, text: str) -> None:
    """What a program leaves behind that does not overwrite what it deletes."""
    connection = apsw.Connection(str(path))
    connection.execute("CREATE TABLE stray (a); INSERT INTO stray VALUES (?)", (text * 200,))
    connection.execute("DROP TABLE stray")
    connection.close()


def test_a_copy_in_a_free_page_is_removed(path: Path) -> None:
    with memory(path) as app:
        (fact_id,) = _store(app, NewFact(content=SECRET))
        _leave_in_an_unused_page(path, SECRET * 100)

        assert asyncio.run(app.call(ForgetFact(id=fact_id))).state == "scrubbed"
        assert _find_remaining(path, SECRET) == []
    assert verify_database(path).ok


def test_a_copy_in_another_programs_table_is_reported(path: Path) -> None:
    with memory(path) as app:
        (fact_id,) = _store(app, NewFact(content=SECRET))
        with closing(apsw.Connection(str(path))) as other:
            other.set_busy_timeout(30_000)
            other.execute("CREATE TABLE stray (a); INSERT INTO stray VALUES (?)", (SECRET,))

        receipt = asyncio.run(app.call(ForgetFact(id=fact_id)))

    assert receipt.state == "erased"
    assert receipt.residue == 1
    assert "another program" in receipt.note


@pytest.mark.parametrize(
    "other",
    [
        NewFact(content="another", source=SECRET),
        NewFact(content="another", key=SECRET),
        NewFact(content="another", meta={"of": SECRET}),
        NewFact(content="another", tags=[SECRET]),
        NewFact(content="another", thread=SECRET, seq=1),
        NewFact(content="another", type=SECRET),
        NewFact(content="another", project=SECRET),
    ],
    ids=["source", "key", "meta", "tags", "thread", "type", "project"],
)
def test_text_contained_in_another_fact_is_not_residue(path: Path, other: NewFact) -> None:
    with memory(path) as app:
        (fact_id, _) = _store(app, NewFact(content=SECRET), other)

        receipt = asyncio.run(app.call(ForgetFact(id=fact_id)))

        assert receipt.state == "scrubbed"
        assert receipt.residue == 0
        assert _find_remaining(path, SECRET) == [SECRET]


def test_the_doctor_finishes_any_number_of_forgotten_facts(path: Path) -> None:
    with memory(path) as app:
        _store(app, NewFact(content="a fact"))
        rows = [(f"{n:036d}", f"{n:032d}") for n in range(1_500)]
        asyncio.run(
            app.context.database.write(
                lambda tx: tx.executemany(
                    "INSERT INTO fact VALUES (?, ?, 1, '2026-01-01T00:00:00.000000Z', NULL, 0)", rows
                )
            )
        )

        before = asyncio.run(app.call(ReadStatus())).unscrubbed
        asyncio.run(app.call(Diagnose()))

        assert before == 1_500
        assert asyncio.run(app.call(ReadStatus())).unscrubbed == 0


def test_forgotten_word_is_not_left_as_an_index_page_separator(path: Path) -> None:
    chance = random.Random(2)

    def word(start: str) -> str:
        return start + "".join(chance.choices("bcdfghjklmnpqrstvwxz", k=8))

    with memory(path) as app:
        kept = [NewFact(content=" ".join(word("a") for _ in range(40))) for _ in range(100)]
        asyncio.run(app.call(StoreFacts(facts=kept)))
        gone = [NewFact(content=" ".join(word("zq") for _ in range(80))) for _ in range(60)]
        stored = asyncio.run(app.call(StoreFacts(facts=gone))).facts

        for fact in stored:
            assert asyncio.run(app.call(ForgetFact(id=fact.id))).state == "scrubbed"

    connection = apsw.Connection(str(path))
    parting = [bytes(term) for (term,) in connection.execute("SELECT term FROM revision_fts_idx")]
    connection.close()
    assert [term for term in parting if term.startswith(b"0zq")] == []
