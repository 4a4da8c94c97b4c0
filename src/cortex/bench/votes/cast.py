"""Voting through the normal operations: the cost of a vote, and the throughput of concurrent agents."""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import Any

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.db.connect import Tx, query_integer
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.vote_checker import NewVote

VOTERS = 32
_EXPECTED_OVERHEAD_MS = 0.3
_EXPECTED_VOTES_PER_SECOND = 5_000
_ROUNDS = 5
_ROUNDS_QUICK = 1
_ALONE = 200
_ALONE_QUICK = 20
_EACH = 100
_EACH_QUICK = 5


def probe(task: Task) -> list[Figure]:
    rounds = _ROUNDS_QUICK if task.quick else _ROUNDS
    alone, each = (_ALONE_QUICK, _EACH_QUICK) if task.quick else (_ALONE, _EACH)
    return fixture.run(task.path / "voting.db", lambda app: _measure_voting(app, rounds, alone, each))


async def _measure_voting(app: App, rounds: int, alone: int, each: int) -> list[Figure]:
    needed = max(alone, each) * (rounds + 1)
    await fixture.store(app, corpus.generate_facts(needed, label="votes"))
    facts: list[str] = await app.context.database.read(list_fact_ids)
    await app.context.database.write(lambda tx: tx.execute(_PLAIN).fetchall())
    results = await _measure_sequential(app, facts, rounds, alone)
    results += await _measure_concurrent(app, facts, rounds, each)
    return results + await _measure_batches(app, facts, rounds)


async def _measure_sequential(app: App, facts: Sequence[str], rounds: int, alone: int) -> list[Figure]:
    """Compare votes with plain inserts of the same rows, each in its own transaction on the same writer."""
    votes = []
    inserts = []
    for number in range(rounds + 1):
        chosen = facts[number * alone : (number + 1) * alone]
        with Lap() as voting:
            for fact in chosen:
                await app.call(CastVote(id=fact, vote=1, agent="alone"))
        rows: list[Any] = await app.context.database.read(partial(_read_last_rows, count=len(chosen)))
        with Lap() as inserting:
            for row in rows:
                await app.context.database.write(partial(_insert, row=row))
        votes.append(voting.cpu_ms / alone)
        inserts.append(inserting.cpu_ms / alone)
    # Skip the first round, which opens connections and creates the log and the agent's key.
    votes = votes[1:]
    inserts = inserts[1:]
    over = [vote - insert for vote, insert in zip(votes, inserts, strict=True)]
    return [
        figures.make_figure("vote one by one: CPU per vote", "ms", votes),
        figures.make_figure("plain insert of the same row: CPU", "ms", inserts),
        figures.make_figure(
            "vote one by one: CPU beyond a plain insert", "ms", over, figures.below(_EXPECTED_OVERHEAD_MS)
        ),
    ]  # fmt: skip


async def _measure_concurrent(app: App, facts: Sequence[str], rounds: int, each: int) -> list[Figure]:
    names = [f"voter-{number}" for number in range(VOTERS)]
    await asyncio.gather(*(app.call(CastVote(id=facts[0], vote=1, agent=name)) for name in names))
    speeds: list[float] = []
    ids: list[str] = []

    async def vote(agent: str, chosen: Sequence[str]) -> None:
        for fact in chosen:
            counted = await app.call(CastVote(id=fact, vote=1, agent=agent))
            ids.append(counted.vote_id)

    for number in range(rounds):
        chosen = facts[1 + number * each : 1 + (number + 1) * each]
        started = time.perf_counter()
        await asyncio.gather(*(vote(name, chosen) for name in names))
        speeds.append(VOTERS * len(chosen) / (time.perf_counter() - started))
    name = f"{VOTERS} voters at once"
    stored_once = await app.context.database.read(lambda tx: sum(_count_entries(tx, one) == 1 for one in ids))
    return [
        figures.make_figure(name, "votes/s", speeds, figures.at_least(_EXPECTED_VOTES_PER_SECOND)),
        figures.make_figure(
            f"{name}: acknowledged votes that are there once", "votes", [stored_once], figures.at_least(len(ids))
        ),
    ]  # fmt: skip


async def _measure_batches(app: App, facts: Sequence[str], rounds: int) -> list[Figure]:
    size = min(limits.VOTES_BATCH_MAX, len(facts))
    speeds = []
    for number in range(rounds + 1):
        votes = [NewVote(id=fact, vote=1, agent=f"batch-{number}") for fact in islice(facts, size)]
        started = time.perf_counter()
        await app.call(CastVotes(votes=votes))
        speeds.append(size / (time.perf_counter() - started))
    return [figures.make_figure(f"a batch of {size:,} votes", "votes/s", speeds[1:])]


def list_fact_ids(tx: Tx) -> list[str]:
    return [str(row[0]) for row in tx.execute("SELECT id FROM fact ORDER BY id")]


def _read_last_rows(tx: Tx, count: int) -> list[Any]:
    return tx.execute("SELECT * FROM vote_ledger ORDER BY id DESC LIMIT ?", (count,)).fetchall()


def _insert(tx: Tx, row: tuple[Any, ...]) -> None:
    tx.execute(f"INSERT INTO plain_leaf VALUES ({', '.join('?' * len(row))})", row)


def _count_entries(tx: Tx, vote_id: str) -> int:
    return query_integer(tx, "SELECT count(*) FROM vote_ledger WHERE event_id = ?", (vote_id,))


# A table with the ledger's columns, but without its indexes and triggers.
_PLAIN = "CREATE TABLE plain_leaf AS SELECT * FROM vote_ledger LIMIT 0"
