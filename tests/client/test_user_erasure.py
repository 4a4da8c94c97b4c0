"""An erased user leaves no text in the live files."""

import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

import cortex
import forked
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory
from cortex.db import database, restore_journal
from cortex.memory.ops.erasure import scrub
from nodes import Node

MARK = "qzxjvk"
# Closing a database file in this process would release SQLite's locks on it.
SCAN = """
import pathlib, sys
for path in pathlib.Path(sys.argv[1]).rglob("*"):
    if path.is_file() and sys.argv[2].encode() in path.read_bytes().lower():
        print(path.name)
"""
WRITER = """
import sys, threading, cortex
stop = threading.Thread(target=sys.stdin.read)
stop.start()
with cortex.open(sys.argv[1], home=sys.argv[2], embedder_kind="none") as memory:
    for count in range(1, 2000):
        memory.for_user("bob").add(["yes", "no"])
        memory.for_user("bob").search("yes")
        if count == 1:
            print(flush=True)
        if not stop.is_alive():
            break
print(2 * count)
"""


def find_files(folder: Path, text: str = MARK) -> list[str]:
    return subprocess.check_output([sys.executable, "-c", SCAN, folder, text], text=True).split()


def fill(view: SyncUserMemory) -> None:
    message = {"role": "user", "name": f"N{MARK}", "content": f"I met Eva E{MARK} in {MARK}town. " * 200}
    view.add([message] * 3, thread=f"t{MARK}", meta={MARK: MARK}, tags=[f"g{MARK}"])
    view.revise(view.store(f"first {MARK}", key=f"k{MARK}", source=MARK, type=MARK).id, content="second")
    view.retract(view.store(f"retracted {MARK}").id)
    view.store(f"expired {MARK}", valid_from="2020-01-01", valid_until="2020-02-01")
    assert view.search(f"{MARK}town")
    assert view.recall(f"{MARK}town").facts


def test_erasure_on_a_server(own_node: Node) -> None:
    with cortex.open(own_node.url, key=own_node.key) as memory:
        ana = memory.for_user(MARK)
        assert ana.erase().facts == 0
        fill(ana)
        assert find_files(own_node.db.parent)
        assert ana.erase().state == "scrubbed"
        assert find_files(own_node.db.parent) == []
        assert ana.search(f"{MARK}town") == []
        assert ana.export() == []
        fill(ana)


def test_erasure_while_other_processes_write(local: SyncCortex, tmp_path: Path) -> None:
    command = [sys.executable, "-c", WRITER, tmp_path / "memory.db", tmp_path]
    with ExitStack() as stack:
        writers = [
            stack.enter_context(forked.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)) for _ in range(2)
        ]
        for writer in writers:
            writer.stdout.readline()
        fill(local.for_user("ana"))
        assert local.for_user("ana").erase().state == "scrubbed"
        assert find_files(tmp_path) == []
        written = sum(int(writer.communicate()[0]) for writer in writers)
    turns = sorted((fact.seq, fact.content) for fact in local.for_user("bob").export())
    assert turns == [(seq, "user: no" if seq % 2 else "user: yes") for seq in range(written)]


def test_a_blocked_erasure_raises_and_can_be_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "SCRUB_WAIT_MS", 50)
    with cortex.open(tmp_path / "memory.db", embedder_kind="none", busy_timeout_ms=500) as memory:
        ana = memory.for_user("ana")
        fill(ana)
        with closing(apsw.Connection(str(tmp_path / "memory.db"))) as reader:
            reader.execute("BEGIN; SELECT count(*) FROM revision").fetchall()
            for _ in range(2):
                with pytest.raises(cortex.Unavailable, match="traces"):
                    ana.erase()
        monkeypatch.undo()
        assert ana.erase().state == "scrubbed"
        assert find_files(tmp_path) == []


def test_erasure_gives_up_on_a_reader_before_the_busy_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub, "READER_WAIT_SECONDS", 0)
    monkeypatch.setattr(database, "SCRUB_WAIT_MS", 50)
    with (
        cortex.open(tmp_path / "memory.db", embedder_kind="none", busy_timeout_ms=600_000) as memory,
        closing(apsw.Connection(str(tmp_path / "memory.db"))) as reader,
    ):
        memory.for_user("ana").add("hello")
        reader.execute("BEGIN; SELECT count(*) FROM revision").fetchall()

        with pytest.raises(cortex.Unavailable, match="traces"):
            memory.for_user("ana").erase()


def test_erasure_waits_for_a_reader_without_blocking_writers(
    local: SyncCortex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_and_end_read(_seconds: float) -> None:
        if reader.in_transaction:
            with closing(apsw.Connection(str(tmp_path / "memory.db"))) as writer:
                writer.set_busy_timeout(30_000)
                writer.execute("BEGIN IMMEDIATE; COMMIT")
            reader.execute("COMMIT")

    monkeypatch.setattr(restore_journal, "time", SimpleNamespace(monotonic=lambda: 0, sleep=write_and_end_read))
    local.for_user("ana").add(MARK)
    with closing(apsw.Connection(str(tmp_path / "memory.db"))) as reader:
        reader.execute("BEGIN; SELECT count(*) FROM revision").fetchall()

        assert local.for_user("ana").erase().state == "scrubbed"
        assert not reader.in_transaction
    assert find_files(tmp_path) == []


def test_a_copy_in_unused_space_is_removed(local: SyncCortex, tmp_path: Path) -> None:
    local.for_user("ana").add("hello", thread=MARK)
    with closing(apsw.Connection(str(tmp_path / "memory.db"))) as other:
        other.set_busy_timeout(30_000)
        other.pragma("secure_delete", 0)
        other.execute("INSERT INTO hub_unvouched VALUES (?); DELETE FROM hub_unvouched", (f"moved row {MARK}",))
    assert local.for_user("ana").erase().state == "scrubbed"
    assert find_files(tmp_path) == []


@pytest.mark.quick
def test_no_word_remains_as_a_separator_of_index_pages(local: SyncCortex, tmp_path: Path) -> None:
    for name in "abc":
        local.for_user(name).add([" ".join(f"{number // 10}{name}{MARK}{number % 10}" for number in range(2500)), "ok"])
    local.reindex()  # puts all words into one segment of the index
    for name in "ab":
        local.for_user(name).erase()
        assert find_files(tmp_path, name + MARK) == []
    assert local.for_user("c").search(f"7c{MARK}7")


def test_repeated_erasure_still_reports_a_backup(local: SyncCortex, tmp_path: Path) -> None:
    ana = local.for_user("ana")
    ana.add("hello")
    local.backup(str(tmp_path / "with-ana.db"))

    assert ana.erase().state == "erased"
    assert ana.erase().state == "erased"

    (tmp_path / "with-ana.db").unlink()
    local.backup(str(tmp_path / "without-ana.db"))
    assert ana.erase().state == "scrubbed"
