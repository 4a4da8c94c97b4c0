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
from cortex.ingest.imports.import_files import ImportFiles
from cortex.ops.context import Caller
from cortex.ops.facts.write import ForgetFact, NewFact, ReviseFact, StoreFact, StoreFacts

IMPORT_LINES = 450


class FatalDisk(apsw.VFS):
    """A SQLite VFS that kills the process at a chosen write or sync."""

    def __init__(self, writes: int) -> None:
        super().__init__("fatal", "")
        self.left = writes

    def xOpen(self, name: Any, flags: Any) -> "_File":  # noqa: N802 - SQLite's name
        return _File(self, name, flags)

    def step(self) -> None:
        """Count one operation, and kill the process if it was the last."""
        self.left -= 1
        if self.left == 0:
            os.kill(os.getpid(), signal.SIGKILL)


class _File(apsw.VFSFile):
    def __init__(self, disk: FatalDisk, name: Any, flags: Any) -> None:
        super().__init__("", name, flags)
        self._disk = disk

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802 - SQLite's name
        if self._disk.left == 1:
            super().xWrite(bytes(data[: len(data) // 2]), offset)
        self._disk.step()
        super().xWrite(data, offset)

    def xSync(self, flags: int) -> None:  # noqa: N802 - SQLite's name
        self._disk.step()
        super().xSync(flags)


def say(what: str, **told: Any) -> None:
    """Print one JSON line, unbuffered."""
    os.write(1, json.dumps({what: told}).encode() + b"\n")


def application(path: Path, vfs: str | None = None) -> App:
    """Open an application that ignores this machine's settings and signs a checkpoint every 50 leaves."""
    flags = {"db": path, "home": path.parent / "home", "project": "tests", "agent": "child", "checkpoint_leaves": 50}
    chosen = settings.load(flags=flags, environ={"HOME": str(path.parent)}, cwd=path.parent)
    return create_app(Database.open(path, vfs=vfs), chosen, Caller(actor="child", face="python", project="tests"))


class _Life:
    def __init__(self, app: App, life: int, chance: random.Random, folder: Path) -> None:
        self.app = app
        self.life = life
        self.chance = chance
        self.folder = folder
        self.mine: list[str] = []
        self.count = 0

    def text(self) -> str:
        self.count += 1
        return f"life {self.life} text {self.count} " + "word " * self.chance.choice([1, 20, 300])

    async def store(self) -> None:
        text = self.text()
        say("try", add=[[text]])
        stored = await self.app.call(StoreFact(content=text))
        say("done", add={stored.id: text})
        self.mine.append(stored.id)

    async def store_together(self) -> None:
        texts = [self.text() for _ in range(6)]
        say("try", add=[[text] for text in texts])
        for stored, text in zip(
            await asyncio.gather(*(self.app.call(StoreFact(content=text)) for text in texts)), texts, strict=True
        ):
            say("done", add={stored.id: text})
            self.mine.append(stored.id)

    async def store_batch(self) -> None:
        texts = [self.text() for _ in range(5)]
        say("try", add=[texts])
        made = await self.app.call(StoreFacts(facts=[NewFact(content=text) for text in texts]))
        say("done", add={fact.id: text for fact, text in zip(made.facts, texts, strict=True)})
        self.mine += [fact.id for fact in made.facts]

    async def revise(self) -> None:
        fact_id, text = self.chance.choice(self.mine), self.text()
        say("try", change=fact_id, to=text)
        await self.app.call(ReviseFact(id=fact_id, content=text))
        say("done", change=fact_id, to=text)

    async def forget(self) -> None:
        fact_id = self.mine.pop(self.chance.randrange(len(self.mine)))
        say("try", change=fact_id, to=None)
        await self.app.call(ForgetFact(id=fact_id))
        say("done", change=fact_id, to=None)

    async def import_lines(self) -> None:
        file = self.folder / "lines.jsonl"
        say("try", lines=str(file))
        report = await self.app.call(ImportFiles(paths=[str(file)], format="jsonl"))
        say("done", lines=str(file), error=report.files[0].error)

    async def live(self) -> None:
        await self.store()
        while True:
            change = self.chance.choice([self.store, self.store_together, self.store_batch, self.revise, self.forget])
            if change == self.forget and len(self.mine) < 3:
                change = self.store
            await change()
            if self.chance.random() < 0.1:
                await self.import_lines()


def live(path: Path, life: int, seed: str, writes: int | None) -> None:
    """Run until killed.

    If `writes` is set, the process kills itself during that disk write. An external signal could not be timed so
    precisely.
    """
    disk = FatalDisk(writes) if writes else None
    app = application(path, "fatal" if disk else None)
    asyncio.run(_Life(app, life, random.Random(seed), path.parent).live())
