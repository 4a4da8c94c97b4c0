"""Concurrent stores into one database by several processes: the time taken, and whether any fact is lost."""

import subprocess
import sys
import time

import msgspec

from cortex.app import App
from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, figures, fixture
from cortex.bench.figures import Figure, Task
from cortex.db.connect import query_integer
from cortex.memory.ops.facts.write import StoreFact
from cortex.trust.ops.ledger.ledger import VerifyLedger

PROCESSES = 8
_FILE = "processes.db"


def probe(task: Task) -> list[Figure]:
    """Start the writers, release them together, then count the facts in the database."""
    stores = _count_stores(task)
    texts = list(corpus.generate_facts(1, label="first"))
    fixture.run(task.path / _FILE, lambda app: fixture.store(app, texts))
    wall = _time_writers(task)
    stored_count, intact = fixture.run(task.path / _FILE, _count_and_verify)
    name = f"{PROCESSES} processes storing {stores} facts each in one file"
    return [
        figures.make_figure(f"{name}: wall", "s", [wall]),
        figures.make_figure(
            f"{name}: kept", "facts", [stored_count - len(texts)], figures.at_least(PROCESSES * stores),
            note="" if intact else "the ledger does not verify",
        ),
    ]  # fmt: skip


def write(task: Task) -> list[Figure]:
    """Run one writer: print "ready", wait for a line of input, then store facts."""
    texts = list(corpus.generate_facts(_count_stores(task), label=f"process {task.size}"))

    async def store(app: App) -> None:
        for text in texts:
            await app.call(StoreFact(content=f"{text.content} ({task.size})", project=text.project))

    with fixture.open_throwaway(task.path / _FILE) as app:
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        if sys.stdin.readline():
            fixture.run_in_loop(app, store)
    return []


def _time_writers(task: Task) -> float:
    writers = [_start_writer(task, number) for number in range(PROCESSES)]
    for writer in writers:
        assert writer.stdout is not None
        writer.stdout.readline()
    started = time.perf_counter()
    for writer in writers:
        assert writer.stdin is not None
        writer.stdin.write(b"go\n")
        writer.stdin.flush()
    for writer in writers:
        writer.communicate()
    return time.perf_counter() - started


def _start_writer(task: Task, number: int) -> subprocess.Popen[bytes]:
    writer_task = Task(probe="write", folder=task.folder, quick=task.quick, size=number)
    return subprocess.Popen(  # noqa: S603 - our own worker
        build_python_command("-m", "cortex.bench.worker", msgspec.json.encode(writer_task).decode()),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )


async def _count_and_verify(app: App) -> tuple[int, bool]:
    count = await app.context.database.read(lambda tx: query_integer(tx, "SELECT count(*) FROM fact"))
    return count, (await app.call(VerifyLedger())).ok


def _count_stores(task: Task) -> int:
    return 10 if task.quick else 100
