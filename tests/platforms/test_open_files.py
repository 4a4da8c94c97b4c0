"""File operations that behave differently on Windows. This file runs natively on every system, and under Wine."""

import errno
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from cortex.base.system import file_lock, files, private_files
from cortex.cli import thin_client
from cortex.code.commands import environments
from cortex.code.journal import targets
from cortex.db.connect import connect, create_file, enable_wal
from cortex.errors import Invalid
from cortex.server import node_file


def test_lock_keeps_the_position_and_lets_others_read(tmp_path: Path) -> None:
    path = tmp_path / "file"
    with path.open("wb", buffering=0) as file, path.open("r+b") as other:
        file.write(b"one")
        with file_lock.hold_lock(file.fileno(), path), file_lock.try_lock(other.fileno()) as is_acquired:
            assert not is_acquired
            assert file.tell() == 3
            assert other.read() == b"one"
        assert file.tell() == 3


def test_a_waiting_writer_continues_when_the_lock_is_released(tmp_path: Path) -> None:
    create_file(path := tmp_path / "a.db")
    with closing(connect(path, busy_timeout_ms=0)) as holder, closing(connect(path, busy_timeout_ms=30_000)) as waiter:
        enable_wal(holder, 0)
        holder.execute("BEGIN IMMEDIATE; CREATE TABLE note (text)")
        # SQLite does not report that it waits. If the lock is released too early, the test still passes.
        release = threading.Timer(0.3, holder.execute, ["COMMIT"])
        release.start()
        try:
            waiter.execute("BEGIN IMMEDIATE")
        finally:
            release.join()

        assert waiter.execute("SELECT count(*) FROM note").get == 0


def test_node_file_is_found_and_then_removed(tmp_path: Path) -> None:
    address = node_file.NodeAddress("http://127.0.0.1:1", "secret")

    with node_file.publish(tmp_path / "cortex.db", address):
        with node_file.publish(tmp_path / "cortex.db", address) as is_second_published:
            assert not is_second_published
        assert node_file.find_node(tmp_path / "cortex.db") == address

    assert list(tmp_path.iterdir()) == []


def test_replacing_waits_for_a_reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"old")

    with path.open("rb") as reader:
        monkeypatch.setattr(time, "sleep", lambda _seconds: reader.close())
        monkeypatch.setattr(files, "IN_USE_SECONDS", 300)
        files.replace_atomically(path, b"new")

    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"new"]


def test_no_append_is_lost_while_a_file_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_lock, "LOCK_SECONDS", 300)
    path = tmp_path / "file"

    def append_and_rewrite(_number: int) -> None:
        with private_files.open_locked(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, "") as handle:
            os.write(handle, b"\n")
        with (
            private_files.open_for_replacing(path, os.O_RDWR, "") as (handle, finish_reading),
            files.replace_file(path, finish_reading) as file,
        ):
            file.write(os.read(handle, 100))

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(append_and_rewrite, range(20)))

    assert path.read_bytes() == b"\n" * 20


def test_probing_a_database_keeps_a_final_ctrl_z(tmp_path: Path) -> None:
    path = tmp_path / "cortex.db"
    path.write_bytes(b"page\x1a")

    thin_client._probe_path(str(path))

    assert path.read_bytes() == b"page\x1a"


@pytest.mark.parametrize("path", ["nul", "src/Aux.py", "com1.tar.gz", "notes./a.py", "a ", "why?.md"])
def test_reserved_names_are_refused_only_on_windows(path: str) -> None:
    targets.check_path("console/auxiliary.py")
    if sys.platform == "win32":
        with pytest.raises(Invalid, match="Windows does not allow"):
            targets.check_path(path)
    else:
        assert targets.check_path(path) is None


@pytest.fixture
def no_symlinks(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_arguments: object) -> None:
        raise OSError(errno.EPERM, "not permitted", None, 1314)

    monkeypatch.setattr(Path, "symlink_to", refuse)


@pytest.mark.usefixtures("no_symlinks")
def test_environment_is_copied_without_symlinks(tmp_path: Path) -> None:
    (tmp_path / "node_modules/left-pad").mkdir(parents=True)
    (tmp_path / "node_modules/left-pad/index.js").write_bytes(b"pad")
    (tmp_path / "session").mkdir()

    assert not environments.link_environment(tmp_path / "node_modules", tmp_path / "session/node_modules")

    assert (tmp_path / "session/node_modules/left-pad/index.js").read_bytes() == b"pad"


@pytest.mark.usefixtures("no_symlinks")
def test_tracked_link_becomes_a_file_without_symlinks(tmp_path: Path) -> None:
    files.write_link(tmp_path / "CLAUDE.md", b"AGENTS.md")

    assert (tmp_path / "CLAUDE.md").read_bytes() == b"AGENTS.md"
