"""A process that votes until it is killed: it prints each vote that was acknowledged."""

import asyncio
import json
import random
from pathlib import Path

from writing_child import application

from cortex.base.ids import uuid7
from cortex.ops.votes.ballots import CastVote

AGENTS = 4
TOGETHER = 8


async def _vote(path: Path, name: str, facts: list[str]) -> None:
    app = application(path)
    chance = random.Random(name)
    number = 0
    while True:
        requests = [
            CastVote(
                id=chance.choice(facts),
                vote=chance.choice((1, -1, 0)),
                agent=f"{name}-{chance.randrange(AGENTS)}",
                vote_id=uuid7(number * 1_000 + at),
            )
            for at in range(TOGETHER)
        ]
        number += 1
        for counted in await asyncio.gather(*(app.call(request) for request in requests)):
            told = {"id": counted.vote_id, "entry": counted.entry, "hash": counted.hash, "repeated": counted.repeated}
            print(json.dumps(told), flush=True)


def live(path: Path, name: str, facts: list[str]) -> None:
    """Vote on these facts until killed."""
    asyncio.run(_vote(path, name, facts))
