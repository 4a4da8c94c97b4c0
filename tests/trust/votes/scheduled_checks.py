"""Helpers for the tests of scheduled verification: run the scheduler, and read its recorded runs and alarms."""

import asyncio
import json
import logging
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.base.progress import Progress
from cortex.db.connect import connect
from cortex.errors import CortexError
from cortex.trust.ops.verification import runner
from cortex.trust.ops.verification.schedule import VerificationScheduler
from memory_harness import Memory

# Invalid UTF-8, which SQLite stores as text but Python cannot decode.
INVALID_UTF8 = "CAST(x'ff41' AS TEXT)"


def run_checks_once(memory: Memory, *, workers: bool = False) -> None:
    """Run the due verifications once, with a new scheduler."""
    scheduler = VerificationScheduler(memory.app.context)
    run_checks(memory, scheduler, 1, workers=workers)
    scheduler.close()


def run_checks(memory: Memory, scheduler: VerificationScheduler, times: int, *, workers: bool = False) -> None:
    """Run a scheduler's due verifications several times in a row.

    Unless `workers` is true, they run in a thread, because a worker process is slow to start.
    """
    with asyncio.Runner() as loop, pytest.MonkeyPatch.context() as patch:
        if not workers:
            patch.setattr(runner, "run_in_worker", _in_thread)
        for _ in range(times):
            scheduler.run_due(loop)


async def _in_thread(module: str, task: Any, result: type[Any], progress: Progress) -> Any:
    return await asyncio.to_thread(_verify, module, task, progress)


def _verify(module: str, task: Any, progress: Progress) -> Any:
    try:
        with closing(connect(Path(task.database), busy_timeout_ms=task.busy_timeout_ms)) as connection:
            connection.execute("BEGIN")
            return sys.modules[module].verify(connection, task, progress)
    except (CortexError, apsw.Error, UnicodeError) as error:
        raise runner.to_caller_error(error, task.database) from error


def list_runs(memory: Memory) -> list[tuple[Any, ...]]:
    """Return the recorded verification runs as (log, ok, incremental)."""
    with memory.sql() as connection:
        rows = connection.execute("SELECT CAST(log AS BLOB), ok, incremental FROM vote_integrity_checks ORDER BY id")
        return [(log.decode(errors="replace"), ok, incremental) for log, ok, incremental in rows.fetchall()]


def edit(memory: Memory, *statements: str) -> None:
    """Run SQL statements directly on the database, bypassing Cortex."""
    with memory.sql() as connection:
        for statement in statements:
            connection.execute(statement)


def list_alarms(caplog: pytest.LogCaptureFixture, event: str = "verification") -> list[tuple[str, str]]:
    """Return the ledger's name and the finding's code for each logged alarm."""
    entries = [json.loads(record.message) for record in caplog.records if record.levelno == logging.ERROR]
    return [(entry["log"], entry["code"]) for entry in entries if entry["event"] == event]


@contextmanager
def webhook(
    *statuses: int, arrived: threading.Event | None = None, release: threading.Event | None = None
) -> Iterator[tuple[str, list[Any]]]:
    """Run a webhook that responds with these statuses in turn. Yield its URL and the list of received requests."""
    received: list[Any] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            if arrived is not None and release is not None:
                arrived.set()
                release.wait(60)
            body = self.rfile.read(int(self.headers["Content-Length"]))
            received.append((self.path, self.headers["Content-Type"], json.loads(body)))
            self.send_response(statuses[min(len(received), len(statuses)) - 1])
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *arguments: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}/hook?key=s3cret", received
        finally:
            server.shutdown()
            thread.join()
