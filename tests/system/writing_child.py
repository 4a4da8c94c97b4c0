"""A process that stores, revises, forgets and imports facts until it is killed.

It prints two JSON lines for each change: `try` before the change, and `done` after it was acknowledged.
"""

import asyncio
import json
import os
import random
import signal
from pathlib import Path
from typing import Any

import apsw

from cortex import settings
from cortex.app import App, create_app
from cortex.db.database import Database
from cortex.documents.imports.import_files import ImportFiles
from cortex.memory.ops.facts.write import ForgetFact, NewFact, ReviseFact, StoreFact, StoreFacts
from cortex.ops.context import Caller

IMPORT_LINES = 450


class FatalDisk(apsw.VFS):
    """A SQLite VFS that kills the process at a chosen write or sync."""

    def __init__(self, writes: int) -> None:
        super().__init__("fatal", "")
        self.remaining = writes

    def xOpen(self, name: Any, flags: Any) -> _File:  # noqa: N802 - SQLite's name
        return _File(self, name, flags)

    def step(self) -> None:
        """Count one operation, and kill the process if it was the last."""
        self.remaining -= 1
        if self.remaining == 0:
            os.kill(os.getpid(), signal.SIGKILL)


class _File(apsw.VFSFile):
    def __init__(self, disk: FatalDisk, name: Any, flags: Any) -> None:
        super().__init__("", name, flags)
        self._disk = disk

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802 - SQLite's name
        if self._disk.remaining == 1:
            super().xWrite(bytes(data[: len(data) // 2]), offset)
        self._disk.step()
        super().xWrite(data, offset)

    def xSync(self, flags: int) -> None:  # noqa: N802 - SQLite's name
        self._disk.step()
        super().xSync(flags)


def print_event(event: str, **fields: Any) -> None:
    """Print one JSON line, unbuffered."""
    os.write(1, json.dumps({event: fields}).encode() + b"\n")


def application(path: Path, vfs: str | None = None) -> App:
    """Open an application that ignores this machine's settings and signs a checkpoint every 50 leaves."""
    flags = {"db": path, "home": path.parent / "home", "project": "tests", "agent": "child", "checkpoint_leaves": 50}
    config = settings.load(flags=flags, environ={"HOME": str(path.parent)}, cwd=path.parent)
    return create_app(Database.open(path, vfs=vfs), config, Caller(actor="child", face="python", project="tests"))


class _Workload:
    def __init__(self, app: App, run_number: int, rng: random.Random, folder: Path) -> None:
        self.app = app
        self.run_number = run_number
        self.rng = rng
        self.folder = folder
        self.fact_ids: list[str] = []
        self.count = 0

    def text(self) -> str:
        self.count += 1
        return f"life {self.run_number} text {self.count} " + "word " * self.rng.choice([1, 20, 300])

    async def store(self) -> None:
        text = self.text()
        print_event("try", add=[[text]])
        stored = await self.app.call(StoreFact(content=text))
        print_event("done", add={stored.id: text})
        self.fact_ids.append(stored.id)

    async def store_concurrently(self) -> None:
        texts = [self.text() for _ in range(6)]
        print_event("try", add=[[text] for text in texts])
        for stored, text in zip(
            await asyncio.gather(*(self.app.call(StoreFact(content=text)) for text in texts)), texts, strict=True
        ):
            print_event("done", add={stored.id: text})
            self.fact_ids.append(stored.id)

    async def store_batch(self) -> None:
        texts = [self.text() for _ in range(5)]
        print_event("try", add=[texts])
        batch = await self.app.call(StoreFacts(facts=[NewFact(content=text) for text in texts]))
        print_event("done", add={fact.id: text for fact, text in zip(batch.facts, texts, strict=True)})
        self.fact_ids += [fact.id for fact in batch.facts]

    async def revise(self) -> None:
        fact_id = self.rng.choice(self.fact_ids)
        text = self.text()
        print_event("try", change=fact_id, to=text)
        await self.app.call(ReviseFact(id=fact_id, content=text))
        print_event("done", change=fact_id, to=text)

    async def forget(self) -> None:
        fact_id = self.fact_ids.pop(self.rng.randrange(len(self.fact_ids)))
        print_event("try", change=fact_id, to=None)
        await self.app.call(ForgetFact(id=fact_id))
        print_event("done", change=fact_id, to=None)

    async def import_lines(self) -> None:
        file = self.folder / "lines.jsonl"
        print_event("try", lines=str(file))
        report = await self.app.call(ImportFiles(paths=[str(file)], format="jsonl"))
        print_event("done", lines=str(file), error=report.files[0].error)

    async def run(self) -> None:
        await self.store()
        while True:
            change = self.rng.choice([self.store, self.store_concurrently, self.store_batch, self.revise, self.forget])
            if change == self.forget and len(self.fact_ids) < 3:
                change = self.store
            await change()
            if self.rng.random() < 0.1:
                await self.import_lines()


def write_until_killed(path: Path, run_number: int, seed: str, writes: int | None) -> None:
    """Run until killed.

    If `writes` is set, the process kills itself during that disk write. An external signal could not be timed so
    precisely.
    """
    disk = FatalDisk(writes) if writes else None
    app = application(path, "fatal" if disk else None)
    asyncio.run(_Workload(app, run_number, random.Random(seed), path.parent).run())
