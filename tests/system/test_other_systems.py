"""The code for systems without inotify, a kernel limit on memory, or Linux's way to report a hang-up."""

import os
import socket
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from tests.repositories import Repository

from cortex.base.system import child_process, files, process_memory
from cortex.code import work_file
from cortex.code.index.parsers import ParserPool
from cortex.code.trees import inotify
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.versions.store import TreeStore
from cortex.code.versions.watcher import WorktreeWatcher
from cortex.db.connect import connect, create_file
from cortex.git import blobs
from cortex.git.program import Git
from cortex.mcp.transports import descriptors
from cortex.requests import ReadFile, ShowFileHistory

needs_posix = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such call")


def test_a_database_asks_for_full_syncs(tmp_path: Path) -> None:
    create_file(tmp_path / "a.db")
    with closing(connect(tmp_path / "a.db", busy_timeout_ms=0)) as db:
        assert db.pragma("fullfsync") == 1
        assert db.pragma("synchronous") == 2


@needs_posix
@pytest.mark.parametrize(("is_supported", "expected"), [(True, ["full"]), (False, ["full", "plain"])])
def test_macos_gets_a_full_sync_if_the_disk_has_one(
    monkeypatch: pytest.MonkeyPatch, is_supported: bool, expected: list[str]
) -> None:
    calls = []

    def control(_handle: int, _command: int) -> None:
        calls.append("full")
        if not is_supported:
            raise OSError

    with monkeypatch.context() as mac:
        mac.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
        mac.setattr("fcntl.fcntl", control)
        mac.setattr(os, "fsync", lambda _handle: calls.append("plain"))
        mac.setattr(sys, "platform", "darwin")
        files.sync_handle(0)

    assert expected == calls


@needs_posix
@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_a_hang_up_is_seen_by_a_poll_for_readiness(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    monkeypatch.setattr(descriptors, "_REPORTS_HANG_UP_ALONE", False)
    reading, writing = os.pipe() if kind == "pipe" else (end.detach() for end in socket.socketpair())
    os.write(writing, b"unread\n")

    before = descriptors._wait_for_hang_up(writing)
    os.close(reading)
    after = descriptors._wait_for_hang_up(writing)
    os.close(writing)

    assert before is False
    assert after is True


def test_memory_is_measured() -> None:
    before = process_memory.measure_resident_mb()
    ballast = os.urandom(1 << 20) * 200

    assert process_memory.measure_resident_mb() - before == pytest.approx(len(ballast) >> 20, abs=100)


def test_a_child_over_its_limit_is_ended_without_the_kernel(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "greedy.py").write_text("import sys\nballast = b'x' * (200 << 20)\nsys.stdin.read()\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(child_process, "_HAS_KERNEL_LIMIT", False)
    child = child_process.LimitedProcess("greedy", bytes_max=100 << 20)

    assert child.ask(b"request") == b""
    assert child.close(kill=False) != 0
    with closing(ParserPool()) as parsers:
        assert parsers.derive(b"def f(): pass\n", "python").units


def test_versions_are_kept_without_inotify(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inotify, "LOCAL_FILE_SYSTEMS", set())
    monkeypatch.setattr("cortex.code.versions.watcher._REST_FACTOR", 1e-9)
    repository.write({"a": "1", ".gitignore": "*.log\n", "x.log": "ignored"}).commit().ask(ShowFileHistory())
    code = repository.home.settings.code_folder
    commands = []
    run = Git.run
    with closing(work_file.open_work_file(next(code.glob("*/work.db")))) as db:
        trees = OpenTrees(repository.root, code, partial(work_file.read_content, db), watch=False)
        with closing(WorktreeWatcher(TreeStore(db, trees, 100), code)) as watcher:
            for contents in ({}, {"a": "22"}, {"a": "333"}, {".gitignore": ""}):
                repository.write(contents)
                watcher.poll()
            monkeypatch.setattr(blobs, "is_settled", lambda _status: True)
            watcher.poll()
            with monkeypatch.context() as counting:
                counting.setattr(
                    Git, "run", lambda git, *words, **more: commands.append(words) or run(git, *words, **more)
                )
                watcher.poll()
    repository.write({"a": None, "x.log": None})

    assert [repository.ask(ReadFile(path="a", version=number)).content for number in (1, 2, 3)] == ["1", "22", "333"]
    assert repository.ask(ReadFile(path="x.log", version=1)).content == "ignored"
    assert commands == []
