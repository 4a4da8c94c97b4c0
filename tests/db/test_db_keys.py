"""The signing key next to the database: creation, storage and error reports."""

import asyncio
import os
import shutil
import stat
from pathlib import Path

import pytest
from db_memories import child, contents, gather_outcomes, kinds, memory, read_line, verify_database, write_line

from cortex.errors import Unavailable
from cortex.ledger import chain
from cortex.ledger.node_key import NodeKey
from cortex.memory.ops.facts.write import StoreFact
from cortex.trust.ops.ledger.ledger import VerifyLedger

NOBODY = 65534

MAKES_THE_KEY = """
import sys
from pathlib import Path
from cortex.ledger.node_key import NodeKey
print("ready", flush=True)
for line in sys.stdin:
    print(NodeKey(Path(line.rstrip("\\n"))).vkey("cortex/transactions/a/b"), flush=True)
"""

READS_THE_KEY = f"""
import os, sys, tempfile  # the second user may not be able to read the Python that runs this
from pathlib import Path
from cortex.errors import CortexError
from cortex.ledger.node_key import NodeKey
if os.geteuid() == 0:
    os.setgroups([])
    os.setgid({NOBODY})
    os.setuid({NOBODY})
try:
    print(NodeKey(Path(sys.argv[1])).vkey("cortex/transactions/a/b"), flush=True)
except CortexError as error:
    print(error.kind, error, flush=True)
"""


def _logs(path: Path) -> list[chain.LogState]:
    with memory(path) as app:
        return asyncio.run(app.context.database.read(chain.list_logs))


def test_first_write_creates_a_private_key_file(path: Path) -> None:
    key = path.with_name("memory.db.key")
    with memory(path) as app:
        before = key.exists()
        asyncio.run(app.call(StoreFact(content="a fact")))

    assert before is False
    assert key.exists()
    assert stat.S_IMODE(key.stat().st_mode) == 0o600 or os.name == "nt"
    assert set(path.parent.iterdir()) == {path, key}


def test_concurrent_key_creation_yields_one_key(tmp_path: Path) -> None:
    rounds = 20
    answers = []
    with child(MAKES_THE_KEY) as one, child(MAKES_THE_KEY) as two:
        assert [read_line(one), read_line(two)] == ["ready"] * 2
        for number in range(rounds):
            for process in (one, two):
                write_line(process, tmp_path / f"{number}.key")
            answers.append((read_line(one), read_line(two)))

    assert all(first == second != "" for first, second in answers)
    assert rounds == len(set(answers))
    assert {f"{number}.key" for number in range(rounds)} == {file.name for file in tmp_path.iterdir()}


def test_copy_without_its_key_starts_a_linked_origin(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="before the copy")))
    folder = path.parent / "elsewhere"
    folder.mkdir()
    copy = Path(shutil.copy(path, folder / "copy.db"))

    with memory(copy) as app:
        asyncio.run(app.call(StoreFact(content="after the copy")))

    (old,) = _logs(path)
    left, new = _logs(copy)
    report = verify_database(copy)
    assert left.origin == old.origin
    assert left.size == old.size
    assert left.root == old.root
    assert left.active is False
    assert new.active
    assert new.origin != old.origin
    assert old.origin.split("/")[:3] == new.origin.split("/")[:3], "the node keeps its name"
    with memory(copy) as app:
        first = asyncio.run(
            app.context.database.read(
                lambda tx: tx.execute(
                    "SELECT kind, parent FROM transactions WHERE log = ? AND idx = 0", (new.id,)
                ).fetchall()
            )
        )
    assert [("origin", f"{old.origin} {old.size} {old.root.hex()}")] == first
    assert report.ok is True
    assert len(report.logs) == 2
    assert contents(copy) == ["before the copy", "after the copy"]
    assert verify_database(path).ok


def test_copy_with_its_key_keeps_its_origin(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="one")))
    copy = path.with_name("copy.db")
    shutil.copy(path, copy)
    shutil.copy(f"{path}.key", f"{copy}.key")

    with memory(copy) as app:
        asyncio.run(app.call(StoreFact(content="two")))

    (log,) = _logs(copy)
    assert log.size == 3
    assert verify_database(copy).ok is True


def test_a_lost_key_begins_a_new_origin_and_everything_still_verifies(path: Path) -> None:
    for number in range(3):
        with memory(path) as app:
            asyncio.run(app.call(StoreFact(content=f"fact {number}")))
        path.with_name("memory.db.key").unlink()

    report = verify_database(path)
    assert [log.size for log in report.logs] == [2, 2, 2]
    assert [log.active for log in report.logs] == [False, False, True]
    assert report.findings == []
    assert report.ok is True


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"hello",
        b"cortex-node-key/v1 ",
        b"cortex-node-key/v1 AAAA\n",
        b"cortex-node-key/v2 " + b"A" * 43 + b"=\n",
        b"\xff" * 64,
        b"cortex-node-key/v1 " + b"A" * 4000,
    ],
    ids=["empty", "text", "no-seed", "short", "other-version", "binary", "long"],
)
def test_damaged_key_blocks_writes_and_is_left_unchanged(path: Path, content: bytes) -> None:
    key = path.with_name("memory.db.key")
    key.write_bytes(content)

    with memory(path) as app:
        results = asyncio.run(gather_outcomes(app.call(StoreFact(content="a fact")), app.call(VerifyLedger())))

    assert kinds(results)[0] == "unavailable"
    assert f"{key} is not a valid node key" in str(results[0])
    assert "restore the correct file" in str(results[0])
    assert contents(path) == []
    assert key.read_bytes() == content


def test_a_key_that_is_put_back_is_used_again(path: Path) -> None:
    key = path.with_name("memory.db.key")
    away = path.with_name("away")
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="one")))
    key.rename(away)
    key.write_text("not a key")
    with memory(path) as app:
        assert kinds(asyncio.run(gather_outcomes(app.call(StoreFact(content="two"))))) == ["unavailable"]
    away.rename(key)

    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="three")))

    assert len(_logs(path)) == 1
    assert contents(path) == ["one", "three"]
    assert verify_database(path).ok is True


@pytest.mark.skipif(os.name == "nt" or os.geteuid() != 0, reason="needs a second user")
def test_unreadable_key_is_reported(shared_folder: Path) -> None:
    key = shared_folder / "node.key"
    NodeKey(key).vkey("cortex/transactions/a/b")

    with child(READS_THE_KEY, key) as process:
        answer = read_line(process)

    assert f"unavailable cannot read the key {key}: Permission denied; check the file's owner and permissions" == answer


@pytest.mark.skipif(os.name == "nt" or os.geteuid() != 0, reason="needs a second user")
def test_failure_to_create_the_key_is_reported(shared_folder: Path) -> None:
    with child(READS_THE_KEY, shared_folder / "node.key") as process:
        answer = read_line(process)

    assert answer.startswith(f"unavailable cannot create the signing key {shared_folder / 'node.key'}: ")
    assert "set node_key to another path" in answer
    assert list(shared_folder.iterdir()) == []


def test_folder_at_the_key_path_is_reported(tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match="cannot read the key"):
        NodeKey(tmp_path).vkey("cortex/transactions/a/b")


def test_blank_lines_around_the_key_are_ignored(tmp_path: Path) -> None:
    made = NodeKey(tmp_path / "key").vkey("cortex/transactions/a/b")
    content = (tmp_path / "key").read_text()
    (tmp_path / "key").write_text(f"\n{content}\n\n")

    assert made == NodeKey(tmp_path / "key").vkey("cortex/transactions/a/b")


def test_key_without_the_prefix_is_refused(tmp_path: Path) -> None:
    NodeKey(tmp_path / "key").vkey("cortex/transactions/a/b")
    (tmp_path / "key").write_text((tmp_path / "key").read_text().removeprefix("cortex-node-key/v1 "))

    with pytest.raises(Unavailable, match="is not a valid node key"):
        NodeKey(tmp_path / "key").vkey("cortex/transactions/a/b")


def test_verification_with_a_damaged_key_is_unavailable(path: Path) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="a fact")))
    Path(f"{path}.key").write_text("not a key")

    with memory(path) as app:
        results = asyncio.run(gather_outcomes(app.call(VerifyLedger())))

    assert kinds(results) == ["unavailable"]
