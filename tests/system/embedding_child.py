"""A process that stores and embeds turns until it is killed. It prints a line whenever all are embedded."""

import asyncio
import random
from pathlib import Path

from writing_child import FatalDisk, print_event

from cortex import settings
from cortex.app import App, create_app
from cortex.db.database import Database
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.ops.context import Caller


def application(path: Path, vfs: str | None = None) -> App:
    """Open an application with a stub embedder, isolated from this machine's settings."""
    flags = {"db": path, "home": path.parent / "home", "project": "tests", "agent": "child"}
    config = settings.load(flags=flags, environ={"HOME": str(path.parent)}, cwd=path.parent)
    caller = Caller(actor="child", face="python", project="tests")
    return create_app(Database.open(path, vfs=vfs), config, caller, embedder=WordEmbedder(64))


async def _embed_forever(app: App, run_number: int, rng: random.Random) -> None:
    """Store, change and embed facts forever."""
    fact_ids: list[str] = []
    for number in range(10**9):
        texts = [
            f"life {run_number} turn {number} {n} " + "word " * rng.choice([1, 30, 400])
            for n in range(rng.randint(1, 12))
        ]
        new = [NewFact(content=text, thread=f"talk {run_number}", seq=rng.randint(0, 50)) for text in texts]
        fact_ids += [fact.id for fact in (await app.call(StoreFacts(facts=new))).facts]
        if rng.random() < 0.5:
            await app.call(ReviseFact(id=rng.choice(fact_ids), content=f"life {run_number} revised {number}"))
        if rng.random() < 0.3:
            await app.call(RetractFact(id=fact_ids.pop(rng.randrange(len(fact_ids)))))
        if len(fact_ids) > 1 and rng.random() < 0.3:
            await app.call(ForgetFact(id=fact_ids.pop(rng.randrange(len(fact_ids)))))
        if rng.random() < 0.7:
            await app.call(EmbedFacts())
            print_event("embedded")


def embed_until_killed(path: Path, run_number: int, seed: str, writes: int | None) -> None:
    """Run until killed. If `writes` is set, the process kills itself during that disk write."""
    disk = FatalDisk(writes) if writes else None
    app = application(path, "fatal" if disk else None)
    asyncio.run(_embed_forever(app, run_number, random.Random(seed)))
