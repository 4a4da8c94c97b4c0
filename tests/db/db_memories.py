"""Helpers to open and inspect databases, in this process and in subprocesses."""

import asyncio
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import apsw

from cortex import settings
from cortex.app import App, create_app
from cortex.db.database import Database
from cortex.errors import CortexError
from cortex.ledger.findings import Verification
from cortex.ops.context import Caller
from cortex.trust.ops.ledger.ledger import VerifyLedger

WAIT_SECONDS = 60


def make_settings(path: Path) -> settings.Settings:
    """Return settings that ignore this machine's environment and configuration."""
    flags = {"db": path, "home": path.parent / "home", "project": "tests", "agent": "tester"}
    return settings.load(flags=flags, environ={"HOME": str(path.parent)}, cwd=path.parent)


@contextmanager
def memory(path: Path, **options: Any) -> Iterator[App]:
    """Open an application on `path`. `options` are passed to `Database.open`."""
    config = make_settings(path)
    app = create_app(
        Database.open(path, **options), config, Caller(actor="tester", face="python", project="tests", alone=True)
    )
    try:
        yield app
    finally:
        app.close()


@contextmanager
def open_database(path: Path, **options: Any) -> Iterator[Database]:
    """Open a database for the duration of the block."""
    database = Database.open(path, **options)
    try:
        yield database
    finally:
        database.close()


def verify_database(path: Path) -> Verification:
    """Reopen the database, and run a full verification."""
    with memory(path) as app:
        return asyncio.run(app.call(VerifyLedger()))


def contents(path: Path) -> list[str]:
    """Read the texts of the current facts in insertion order, through a plain SQLite connection."""
    connection = apsw.Connection(str(path))
    try:
        return [
            row[0] for row in connection.execute("SELECT content FROM revision WHERE retired_at IS NULL ORDER BY id")
        ]
    finally:
        connection.close()


def copy_as_crashed(path: Path, copy: Path) -> Path:
    """Copy the database files as a power failure would leave them. The -shm file would not survive one."""
    for suffix in ("", "-wal", ".key"):
        if Path(f"{path}{suffix}").exists():
            shutil.copy(f"{path}{suffix}", f"{copy}{suffix}")
    return copy


def insert(name: str) -> Callable[[apsw.Connection], str]:
    """Return a transaction function that inserts a project with this name."""

    def write(tx: apsw.Connection) -> str:
        tx.execute("INSERT INTO project (name) VALUES (?)", (name,))
        return name

    return write


def names(tx: apsw.Connection) -> list[str]:
    """Return the project names in insertion order."""
    return [row[0] for row in tx.execute("SELECT name FROM project ORDER BY id")]


class Gate:
    """A transaction function that blocks the database thread until `release` is called."""

    def __init__(self) -> None:
        self._entered = threading.Event()
        self._released = threading.Event()

    def __call__(self, tx: apsw.Connection) -> str:
        tx.execute("SELECT count(*) FROM project").fetchall()
        self._entered.set()
        assert self._released.wait(WAIT_SECONDS)
        return "gate"

    async def wait_until_entered(self) -> None:
        """Wait until the database thread is blocked in this function."""
        assert await asyncio.to_thread(self._entered.wait, WAIT_SECONDS)

    def release(self) -> None:
        """Unblock the database thread."""
        self._released.set()


async def gather_outcomes(*coroutines: Coroutine[Any, Any, Any]) -> list[Any]:
    """Run coroutines concurrently, and return the result or exception of each."""
    return await asyncio.gather(*coroutines, return_exceptions=True)


def kinds(results: list[Any]) -> list[str]:
    """Return the kind of each CortexError, and the type name of any other result."""
    return [result.kind if isinstance(result, CortexError) else type(result).__name__ for result in results]


@contextmanager
def child(code: str, *argv: object) -> Iterator[subprocess.Popen[str]]:
    """Run `code` in a Python subprocess with piped input and output. Kill it if it outlives the block."""
    import forked  # the subprocesses import this module too, with only its own folder on their path

    process = forked.Popen(
        [sys.executable, "-c", code, *map(str, argv)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={"PATH": os.environ.get("PATH", ""), "PYTHONDONTWRITEBYTECODE": "1", **forked.START_ENVIRON},
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            process.kill()
        process.communicate()


def read_line(process: subprocess.Popen[str]) -> str:
    """Read one line from the process's standard output."""
    assert process.stdout is not None
    return process.stdout.readline().rstrip("\n")


def write_line(process: subprocess.Popen[str], line: object = "") -> None:
    """Write one line to the process's standard input."""
    assert process.stdin is not None
    process.stdin.write(f"{line}\n")
    process.stdin.flush()
