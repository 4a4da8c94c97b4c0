"""A process that votes until it is killed: it prints each vote that was acknowledged."""

import asyncio
import json
import random
from pathlib import Path

from writing_child import application

from cortex.base.ids import uuid7
from cortex.trust.ops.votes.ballots import CastVote

AGENTS = 4
CONCURRENT_VOTES = 8


async def _vote(path: Path, name: str, facts: list[str]) -> None:
    app = application(path)
    rng = random.Random(name)
    number = 0
    while True:
        requests = [
            CastVote(
                id=rng.choice(facts),
                vote=rng.choice((1, -1, 0)),
                agent=f"{name}-{rng.randrange(AGENTS)}",
                vote_id=uuid7(number * 1_000 + index),
            )
            for index in range(CONCURRENT_VOTES)
        ]
        number += 1
        for vote in await asyncio.gather(*(app.call(request) for request in requests)):
            record = {"id": vote.vote_id, "entry": vote.entry, "hash": vote.hash, "repeated": vote.repeated}
            print(json.dumps(record), flush=True)


def vote_until_killed(path: Path, name: str, facts: list[str]) -> None:
    """Vote on these facts until killed."""
    asyncio.run(_vote(path, name, facts))
