"""A process that stores and embeds turns until it is killed. It prints a line whenever all are embedded."""

import asyncio
import random
from pathlib import Path

from writing_child import FatalDisk, say

from cortex import settings
from cortex.app import App, create_app
from cortex.db.database import Database
from cortex.ops.context import Caller
from cortex.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.ops.search.embed import EmbedFacts
from cortex.retrieval.embed.stub import WordEmbedder


def application(path: Path, vfs: str | None = None) -> App:
    """Open an application with a stub embedder, isolated from this machine's settings."""
    flags = {"db": path, "home": path.parent / "home", "project": "tests", "agent": "child"}
    chosen = settings.load(flags=flags, environ={"HOME": str(path.parent)}, cwd=path.parent)
    caller = Caller(actor="child", face="python", project="tests")
    return create_app(Database.open(path, vfs=vfs), chosen, caller, embedder=WordEmbedder(64))


async def _embed_on(app: App, life: int, chance: random.Random) -> None:
    """Store, change and embed facts forever."""
    mine: list[str] = []
    for number in range(10**9):
        texts = [
            f"life {life} turn {number} {n} " + "word " * chance.choice([1, 30, 400])
            for n in range(chance.randint(1, 12))
        ]
        new = [NewFact(content=text, thread=f"talk {life}", seq=chance.randint(0, 50)) for text in texts]
        mine += [fact.id for fact in (await app.call(StoreFacts(facts=new))).facts]
        if chance.random() < 0.5:
            await app.call(ReviseFact(id=chance.choice(mine), content=f"life {life} revised {number}"))
        if chance.random() < 0.3:
            await app.call(RetractFact(id=mine.pop(chance.randrange(len(mine)))))
        if len(mine) > 1 and chance.random() < 0.3:
            await app.call(ForgetFact(id=mine.pop(chance.randrange(len(mine)))))
        if chance.random() < 0.7:
            await app.call(EmbedFacts())
            say("embedded")


def live(path: Path, life: int, seed: str, writes: int | None) -> None:
    """Run until killed. If `writes` is set, the process kills itself during that disk write."""
    disk = FatalDisk(writes) if writes else None
    app = application(path, "fatal" if disk else None)
    asyncio.run(_embed_on(app, life, random.Random(seed)))
