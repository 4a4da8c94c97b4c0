"""Full and failing disks: acknowledged writes persist, failed writes do not, and the ledger verifies."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from typing import Any

import apsw
import pytest
from db_memories import (
    Gate,
    child,
    contents,
    copy_as_crashed,
    gather_outcomes,
    insert,
    kinds,
    memory,
    names,
    open_database,
    read_line,
    verify_database,
)
from faulty_disk import FOREVER, Disk, Failure

from cortex.app import App
from cortex.db import writer
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import NewFact, StoreFact, StoreFacts
from sampling import mark_cases

# Enough for every write of the batch below.
WRITES = 72


class _Outcomes:
    """What the callers were told of each text."""

    def __init__(self) -> None:
        self.acknowledged: list[str] = []
        self.refused: list[str] = []
        self.unknown: list[str] = []

    def take(self, texts: list[str], result: Any) -> None:
        """Sort the texts of one request by its outcome."""
        if not isinstance(result, BaseException):
            self.acknowledged += texts
        elif "outcome unknown" in str(result):
            self.unknown += texts
        else:
            assert kinds([result]) == ["unavailable"], repr(result)
            self.refused += texts

    def check(self, path: Path) -> None:
        """Compare with what is in the file, opened anew, and verify its ledger."""
        found = contents(path)
        report = verify_database(path)

        assert len(set(found)) == len(found)
        assert sorted(set(self.acknowledged) - set(found)) == [], "acknowledged, but gone"
        assert sorted(set(found) - set(self.acknowledged) - set(self.unknown)) == [], "refused, but there"
        assert report.findings == []
        assert report.ok is True


async def _round(app: App, number: int, told: _Outcomes) -> None:
    """One batch: a write that holds the others up until all are queued, four facts, and a request of several."""
    gate = Gate()
    texts = [[f"round {number} fact {n} " + "word " * 40] for n in range(4)]
    texts.append([f"round {number} part {n} " + "word " * 40 for n in range(12)])
    requests: list[Any] = [StoreFact(content=text) for (text,) in texts[:4]]
    requests.append(StoreFacts(facts=[NewFact(content=text) for text in texts[4]]))
    holding = asyncio.create_task(app.context.database.write(gate))
    await gate.wait_until_entered()
    running = asyncio.gather(*(app.call(request) for request in requests), return_exceptions=True)
    await asyncio.sleep(0)
    gate.release()
    for stored, result in zip(texts, await running, strict=True):
        told.take(stored, result)
    await gather_outcomes(holding)


def _is_quick_failure(error: Failure, times: int, beside: bool, every: int) -> bool:
    """Choose half of the combinations, in which every pair of values still occurs."""
    return every == 9 and beside == ((error is apsw.FullError) == (times in {1, 3}))


@pytest.mark.parametrize(
    ("error", "times", "beside", "every"),
    mark_cases(product([apsw.FullError, apsw.IOError], [1, 2, 3, FOREVER], [False, True], [9, 1]), _is_quick_failure),
)
@pytest.mark.parametrize("operation", ["write", "sync"])
def test_disk_failure_keeps_exactly_the_acknowledged_writes(
    path: Path,
    disk: Disk,
    monkeypatch: pytest.MonkeyPatch,
    operation: str,
    error: Failure,
    times: int,
    beside: bool,
    every: int,
) -> None:
    monkeypatch.setattr(writer, "BATCH_WORK_MS", 60_000)
    told = _Outcomes()
    # Where only some places are tried, others with each number of failures.
    points = range(1 + (2 * times + beside) % every, WRITES, every) if operation == "write" else range(1, 6)
    failures = 0

    with memory(path, vfs=disk.name) as app:
        asyncio.run(_round(app, 0, told))
        if beside:
            asyncio.run(app.context.database.read(names))
        for number in points:
            disk.fail(operation, number, error, times=times)
            asyncio.run(_round(app, number, told))
            failures += disk.failed
            disk.reset()
            if number % 8 == times % 8 or operation == "sync":
                told.check(copy_as_crashed(path, path.with_name(f"crash-{number}.db")))
        asyncio.run(_round(app, WRITES, told))

    told.check(path)
    assert failures > (0 if operation == "sync" else len(points) // 2)
    assert len(told.refused) + len(told.unknown) > 0
    assert f"round {WRITES} fact 3 " + "word " * 40 in told.acknowledged, "a mended disk is used again"


@contextmanager
def _small_cache(app: App) -> Iterator[None]:
    """Let the writer put pages into the log in the middle of a transaction."""
    asyncio.run(app.context.database.write(lambda tx: tx.execute("PRAGMA cache_size = 5").fetchall()))
    yield


@pytest.mark.parametrize(
    "every", mark_cases([(16,), (4,)], lambda every: every == 16), ids=["some-places", "more-places"]
)
@pytest.mark.parametrize("error", [apsw.FullError, apsw.IOError], ids=["full", "io"])
def test_disk_failure_mid_transaction_fails_at_most_one_batch(
    path: Path, disk: Disk, monkeypatch: pytest.MonkeyPatch, error: Failure, every: int
) -> None:
    monkeypatch.setattr(writer, "BATCH_WORK_MS", 60_000)
    told = _Outcomes()
    points = range(1 + (error is apsw.IOError), 160, every)
    failures = 0

    with memory(path, vfs=disk.name) as app:
        asyncio.run(_round(app, 0, told))
        for number in points:
            with _small_cache(app):
                disk.fail("write", number, error)
                asyncio.run(_round(app, number, told))
            failures += disk.failed
            disk.reset()
            told.check(copy_as_crashed(path, path.with_name(f"crash-{number}.db")))

    told.check(path)
    assert failures > len(points) // 8
    assert len(told.refused) > 0


def test_uncheckable_failed_commit_is_reported_as_unknown(path: Path, disk: Disk) -> None:
    with memory(path, vfs=disk.name) as app:
        asyncio.run(app.call(StoreFact(content="before")))
        disk.fail("sync", 1, apsw.IOError, times=FOREVER)

        result = asyncio.run(gather_outcomes(app.call(StoreFact(content="unknown"))))

        disk.reset()
        asyncio.run(app.call(StoreFact(content="after")))
    assert kinds(result) == ["unavailable"]
    assert "outcome unknown" in str(result[0])
    assert "check whether the change was saved before trying again" in str(result[0])
    assert {"before", "after"} <= set(contents(path)) <= {"before", "unknown", "after"}
    assert verify_database(path).ok


CRASHES = """
import asyncio, os, sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
import apsw
from db_memories import memory
from faulty_disk import Disk
from cortex.errors import CortexError
from cortex.memory.ops.facts.write import StoreFact

disk = Disk("faulty")
with memory(Path(sys.argv[2]), vfs="faulty") as app:
    asyncio.run(app.call(StoreFact(content="acknowledged")))
    disk.fail(sys.argv[3], int(sys.argv[4]), apsw.IOError)
    try:
        asyncio.run(app.call(StoreFact(content="tried")))
        print("acknowledged", flush=True)
    except CortexError as error:
        print(error, flush=True)
    os._exit(1)
"""


@pytest.mark.parametrize(("operation", "number"), [("sync", 1), ("sync", 2), ("write", 2), ("write", 5), ("write", 9)])
def test_crash_after_a_failed_commit_does_not_revive_the_write(path: Path, operation: str, number: int) -> None:
    with child(CRASHES, Path(__file__).parent, path, operation, number) as process:
        answer = read_line(process)
        process.wait()

    expected = ["acknowledged", "tried"] if answer == "acknowledged" else ["acknowledged"]
    assert "outcome unknown" not in answer
    assert contents(path) == expected
    assert verify_database(path).ok


def test_full_database_refuses_only_writes_that_do_not_fit(path: Path) -> None:
    with memory(path) as app:
        database = app.context.database
        pages = asyncio.run(database.write(lambda tx: tx.execute("PRAGMA page_count").fetchall()))[0][0]
        asyncio.run(database.write(lambda tx: tx.execute(f"PRAGMA max_page_count = {pages + 12}").fetchall()))
        requests = [
            StoreFact(content="small one"),
            StoreFact(content="large " * 40_000),
            StoreFact(content="small two"),
        ]

        async def run() -> list[Any]:
            return await gather_outcomes(*(app.call(request) for request in requests))

        results = asyncio.run(run())

        assert results[1].kind == "unavailable"
        assert "no space left" in str(results[1])
        again = kinds(asyncio.run(run()))
    told = [text for text, result in zip(("small one", "", "small two"), again, strict=True) if result == "StoredFact"]
    assert set(told) <= set(contents(path)) <= {"small one", "small two"}
    assert verify_database(path).ok


LIMITED = """
import asyncio, resource, sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
from db_memories import memory
from cortex.errors import CortexError
from cortex.memory.ops.facts.write import StoreFact

with memory(Path(sys.argv[2])) as app:
    asyncio.run(app.call(StoreFact(content="the first")))
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    for room in range(20, 400, 20):
        grown = max(file.stat().st_size for file in Path(sys.argv[2]).parent.glob("memory.db*"))
        resource.setrlimit(resource.RLIMIT_FSIZE, (grown + room * 1024, hard))
        try:
            while True:
                text = f"room {room} " + "word " * 200 + str(grown := grown + 1)
                asyncio.run(app.call(StoreFact(content=text)))
                print("stored", text, flush=True)
        except CortexError as error:
            print(error.kind, text, flush=True)
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
"""


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX")
def test_os_file_size_limit_is_handled(path: Path) -> None:
    with child(LIMITED, Path(__file__).parent, path) as process:
        lines = process.communicate(timeout=60)[0].splitlines()

    stored = [line.removeprefix("stored ") for line in lines if line.startswith("stored ")]
    refused = [line.removeprefix("unavailable ") for line in lines if line.startswith("unavailable ")]
    assert process.returncode == 0
    assert len(refused) == 19
    assert contents(path) == ["the first", *stored]
    assert verify_database(path).ok


def test_writes_resume_after_a_full_disk_is_freed(small_disk: Path) -> None:
    path = small_disk / "memory.db"
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(200_000))
    stored = []

    with memory(path) as app:
        while True:
            text = f"fact {len(stored)} " + "word " * 400
            result = asyncio.run(gather_outcomes(app.call(StoreFact(content=text))))[0]
            if isinstance(result, BaseException):
                break
            stored.append(text)
        ballast.unlink()
        asyncio.run(app.call(StoreFact(content="there is space again")))

    assert stored, "the schema has outgrown the disk"
    assert kinds([result]) == ["unavailable"]
    # If not even one more page fits, the writer cannot confirm that the commit failed, and quotes SQLite.
    assert "no space left" in str(result) or "disk is full" in str(result)
    assert contents(path) == [*stored, "there is space again"]
    assert verify_database(path).ok


def test_opening_on_a_full_disk_reports_no_space(small_disk: Path) -> None:
    path = small_disk / "memory.db"
    ballast = small_disk / "ballast"
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="one")))
    with ballast.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            pass  # it is full now

    with pytest.raises(Unavailable, match="no space left"), memory(path) as app:
        asyncio.run(app.call(StoreFact(content="two")))

    ballast.unlink()
    assert contents(path) == ["one"]


def test_disk_failure_fails_only_the_affected_read(path: Path, disk: Disk) -> None:
    with open_database(path, vfs=disk.name) as database:
        asyncio.run(database.write(insert("one")))
        disk.fail("write", 1, apsw.IOError, times=FOREVER)
        failed = asyncio.run(gather_outcomes(database.write(insert("two"))))
        found = asyncio.run(database.read(names))
        disk.reset()

    assert kinds(failed) == ["unavailable"]
    assert found == ["one"]
