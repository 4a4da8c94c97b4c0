"""What verifying either log needs: the task, the schema passes, the remembered state and the worker process."""

import asyncio
import json
import os
import signal
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeVar

import apsw
import msgspec
from msgspec import Struct

from cortex.base.progress import Progress
from cortex.base.system.python_command import build_python_command
from cortex.db import index_check, migrate, schema_check
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import caller_error
from cortex.errors import BY_KIND, CortexError, Internal, Invalid, Unavailable
from cortex.ledger import verified_state
from cortex.ledger.findings import Findings, unforeseen
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verified_state import VerifiedState

# When to try again after somebody ended the process that verified.
WORKER_RETRY_MS = 1_000

_LINE_BYTES_MAX = 64 << 20

T = TypeVar("T", bound="LedgerTask")
R = TypeVar("R", bound=Struct)

# What is remembered of a file that was never verified.
NOTHING = VerifiedState(path="", logs=[])


class LedgerTask(Struct, frozen=True, kw_only=True):
    """What to verify, as a worker process is told."""

    database: str
    home: str
    key: str
    busy_timeout_ms: int
    incremental: bool
    text: bool = True
    accept: bool = False
    # How far a worker stands back behind others that want the processor.
    nice: int = 0


def load_remembered(task: LedgerTask) -> VerifiedState:
    """Return the state of earlier verifications, or none if the task accepts the file as it is."""
    return NOTHING if task.accept else verified_state.load(Path(task.home), Path(task.database))


def update_remembered(task: LedgerTask, change: Callable[[VerifiedState], VerifiedState]) -> str | None:
    """Change the remembered state. Returns why it could not be saved, or None."""
    return verified_state.update(Path(task.home), Path(task.database), change, mend=task.accept)


def check_schema(tx: Tx, findings: Findings) -> bool:
    """Compare the schema with what the migrations make. False where nothing can be said of what the tables hold."""
    with unforeseen(findings, "the schema", "SCHEMA"):
        differences = schema_check.differences(tx, migrate.load_migrations())
        if migrate.version(tx) != len(migrate.load_migrations()):
            differences.append(f"the file says that it is of schema {migrate.version(tx)}")
        for difference in differences:
            findings.add("SCHEMA", difference)
        # Of tables that are not those of Cortex the other passes could say anything.
        return not any(difference.startswith(("table ", "view ")) for difference in differences)
    return False


def check_structure(tx: Tx, tables: Iterable[str], findings: Findings) -> None:
    """Compare tables with their indexes: what the other passes look up is only there if an index says so."""
    with unforeseen(findings, "the pages", "SCHEMA"):
        for unsound in index_check.find_damage(tx, tables):
            findings.add("SCHEMA", unsound)


def own_vkey(key: NodeKey, origin: str) -> str | None:
    """The node's own key for a log; None where there is no key yet, or no log is called so, which other passes say."""
    try:
        return key.vkey(origin) if key.exists() else None
    except Invalid:
        return None


async def in_worker(module: str, task: LedgerTask, result: type[R], progress: Progress) -> R:
    """What `run_worker` gives in a process of its own that runs `module`."""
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
            said = json.loads(line)
            if "progress" in said:
                progress(*said["progress"])
            elif "result" in said:
                return msgspec.convert(said["result"], result)
            else:
                raise error_of(said["error"])
        if -await process.wait() in _ENDED_BY_OTHERS:
            raise Unavailable("the verifying process was ended by somebody", "try again", WORKER_RETRY_MS)
        raise Internal("the verifying process ended without a result", "look at its messages, then try again")
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


# Nothing in a file makes a process end by these.
_ENDED_BY_OTHERS = (signal.SIGINT, signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM))


class _ToldError(Struct, frozen=True):
    """An error as a worker tells of it."""

    kind: str
    message: str
    hint: str
    retry_after_ms: int | None = None


def error_line(error: CortexError) -> _ToldError:
    """What a worker says of an error."""
    return _ToldError(error.kind, storable(error.message), storable(error.hint), error.retry_after_ms)


def error_of(told: object) -> CortexError:
    """The error that a worker told of."""
    said = msgspec.convert(told, _ToldError, from_attributes=True)
    return BY_KIND[said.kind](said.message, said.hint, said.retry_after_ms)


def storable(text: str) -> str:
    """A text that JSON can hold: a path may have bytes that are no text."""
    return text.encode("utf-8", "backslashreplace").decode()


def run_worker(task_type: type[T], run: Callable[[Tx, T, Progress], Struct]) -> None:
    """The worker: a task on stdin, lines of progress and one result on stdout."""

    def say(what: dict[str, object]) -> None:
        sys.stdout.buffer.write(msgspec.json.encode(what) + b"\n")
        sys.stdout.buffer.flush()

    task = msgspec.json.decode(sys.stdin.buffer.readline(), type=task_type)
    if task.nice and sys.platform != "win32":
        os.nice(task.nice)
    try:
        connection = connect(Path(task.database), busy_timeout_ms=task.busy_timeout_ms)
        connection.execute("BEGIN")
        say({"result": run(connection, task, lambda *at: say({"progress": at}))})
    except (CortexError, apsw.Error, UnicodeError) as error:
        known = caller_error(error, task.database)
        assert isinstance(known, CortexError)
        say({"error": error_line(known)})
