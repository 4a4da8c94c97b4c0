"""The parts of verification that both logs share: the task, schema passes, verified state and worker process."""

import asyncio
import json
import os
import signal
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

import apsw
import msgspec
from msgspec import Struct

from cortex.base.progress import Progress
from cortex.base.system.python_command import build_python_command
from cortex.db import migrate, schema_check
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import BY_KIND, CortexError, Internal, Invalid, Unavailable
from cortex.ledger import verified_state
from cortex.ledger.findings import Findings, report_unexpected_errors
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verified_state import VerifiedState

# The retry delay after the worker process was stopped by a signal.
WORKER_RETRY_MS = 1_000

_LINE_BYTES_MAX = 64 << 20


# The verified state of a database that was never verified.
NOTHING = VerifiedState(path="", logs=[])


class LedgerTask(Struct, frozen=True, kw_only=True):
    """The parameters of a verification, in a form that can be sent to a worker process."""

    database: str
    home: str
    key: str
    busy_timeout_ms: int
    incremental: bool
    text: bool = True
    accept: bool = False
    # The niceness of the worker process.
    nice: int = 0


def load_remembered(task: LedgerTask) -> VerifiedState:
    return NOTHING if task.accept else verified_state.load(Path(task.home), Path(task.database))


def update_remembered(task: LedgerTask, change: Callable[[VerifiedState], VerifiedState]) -> str | None:
    return verified_state.update(Path(task.home), Path(task.database), change, replace_damaged=task.accept)


def check_schema(tx: Tx, findings: Findings) -> bool:
    """Compare the schema with the migrations. Return False if other passes cannot trust the tables."""
    migrations = migrate.load_migrations()
    with report_unexpected_errors(findings, "the schema", "SCHEMA"):
        differences = schema_check.find_differences(tx, migrations)
        if migrate.read_version(tx) != len(migrations):
            differences.append(f"the database reports the unexpected schema version {migrate.read_version(tx)}")
        for difference in differences:
            findings.add("SCHEMA", difference)
        # The other passes give meaningless results on altered tables or views.
        return not any(difference.startswith(("table ", "view ")) for difference in differences)
    return False


def check_structure(tx: Tx, tables: Iterable[str], findings: Findings) -> None:
    """Compare tables with their indexes, since the other passes find rows only through those indexes."""
    with report_unexpected_errors(findings, "the database pages", "SCHEMA"):
        for damage in schema_check.find_damage(tx, tables):
            findings.add("SCHEMA", damage)


def find_own_vkey(key: NodeKey, origin: str) -> str | None:
    """Return the node's key for a log, or None if it has none. An invalid origin (reported elsewhere) gives None."""
    try:
        return key.vkey(origin) if key.exists() else None
    except Invalid:
        return None


async def run_in_worker[R: Struct](module: str, task: LedgerTask, result: type[R], progress: Progress) -> R:
    process = await asyncio.create_subprocess_exec(
        *build_python_command("-m", module), stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
        limit=_LINE_BYTES_MAX,
    )  # fmt: skip
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        process.stdin.write(msgspec.json.encode(task) + b"\n")
        process.stdin.close()
        async for line in process.stdout:
            message = json.loads(line)
            if "progress" in message:
                progress(*message["progress"])
            elif "result" in message:
                return msgspec.convert(message["result"], result)
            else:
                raise decode_error(message["error"])
        if -await process.wait() in _EXTERNAL_SIGNALS:
            raise Unavailable("the verification process was stopped by a signal", "try again", WORKER_RETRY_MS)
        raise Internal("the verification process exited without a result", "check its error output, then try again")
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


# Only another process sends these signals. The contents of a database cannot cause them.
_EXTERNAL_SIGNALS = (signal.SIGINT, signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM))


class _WorkerError(Struct, frozen=True):
    """An error as the worker process serializes it."""

    kind: str
    message: str
    hint: str
    retry_after_ms: int | None = None


def encode_error(error: CortexError) -> _WorkerError:
    return _WorkerError(
        error.kind, escape_surrogates(error.message), escape_surrogates(error.hint), error.retry_after_ms
    )


def decode_error(payload: object) -> CortexError:
    error = msgspec.convert(payload, _WorkerError, from_attributes=True)
    return BY_KIND[error.kind](error.message, error.hint, error.retry_after_ms)


def escape_surrogates(text: str) -> str:
    """Make text safe for JSON. A path may contain bytes that are not valid UTF-8."""
    return text.encode("utf-8", "backslashreplace").decode()


def run_worker[T: "LedgerTask"](task_type: type[T], run: Callable[[Tx, T, Progress], Struct]) -> None:
    """Run as the worker: read a task from stdin, and write progress lines and one result to stdout."""

    def send(message: dict[str, object]) -> None:
        sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
        sys.stdout.buffer.flush()

    task = msgspec.json.decode(sys.stdin.buffer.readline(), type=task_type)
    if task.nice and sys.platform != "win32":
        os.nice(task.nice)
    try:
        connection = connect(Path(task.database), busy_timeout_ms=task.busy_timeout_ms)
        connection.execute("BEGIN")
        send({"result": run(connection, task, lambda *at: send({"progress": at}))})
    except (CortexError, apsw.Error, UnicodeError) as error:
        known = to_caller_error(error, task.database)
        assert isinstance(known, CortexError)
        send({"error": encode_error(known)})
