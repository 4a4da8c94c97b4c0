"""Processes that wait at a barrier, then store facts in the same database."""

import asyncio
from pathlib import Path
from threading import Barrier

from writing_child import application

from cortex.memory.ops.facts.write import NewFact, StoreFact, StoreFacts

STORES = 100


def store_one_by_one(path: Path, name: str, barrier: Barrier) -> None:
    """Store STORES facts, and print the id of each once it was acknowledged."""

    async def store() -> None:
        for number in range(STORES):
            stored = await app.call(StoreFact(content=f"process {name} fact {number}"))
            print(stored.id, flush=True)

    barrier.wait(60)
    app = application(path)
    asyncio.run(store())
    app.close()


def store_batches(path: Path, name: str, barrier: Barrier) -> None:
    """Store twenty batches of five facts."""

    async def store() -> None:
        for number in range(20):
            await app.call(StoreFacts(facts=[NewFact(content=f"{name} {number} {n}") for n in range(5)]))

    barrier.wait(60)
    app = application(path)
    asyncio.run(store())
    app.close()
