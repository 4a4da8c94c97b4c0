"""Databases with a vote ledger of a given size, built through `trust.apply` with real keys and signatures."""

import hashlib
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from nacl.signing import SigningKey

from cortex.app import App
from cortex.base import ids, limits, times
from cortex.bench import figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.db.connect import Tx
from cortex.ledger.node_key import NodeKey
from cortex.trust.votes import apply, checkpoint_signing, events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AgentRegistered, Ballot, Event, Genesis, Signed
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import WEIGHTED

AGENTS = 10
_ORIGIN = "cortex/votes/0123456789abcdef/0123456789abcdef"
_BEGIN = datetime(2026, 1, 1, tzinfo=UTC)
# At this rate a million votes span 23 days. Verdicts become final gradually, and the clock never jumps.
_EVERY = timedelta(seconds=2)
_FACT_EVERY = AGENTS * _EVERY
_AT_ONCE = 10_000
# One in this many votes is against the fact.
_AGAINST_ONE_IN = 7


def locate_votes_db(folder: Path, size: int) -> Path:
    return folder / f"votes-{size}.db"


def fill(task: Task) -> list[Figure]:
    with Lap() as lap:
        make(locate_votes_db(task.path, task.size), task.size)
    if task.size < _AT_ONCE:
        return []
    name = f"{task.size:,} votes signed, checked and applied, {_AT_ONCE:,} in a transaction: CPU per vote"
    return [figures.make_figure(name, "ms", [lap.cpu_ms / task.size])]


def make(path: Path, size: int) -> None:
    with fixture.open_throwaway(path) as app:
        fixture.run_in_loop(app, lambda opened: _fill(opened, size))


async def _fill(app: App, size: int) -> None:
    key = app.context.node_key
    await app.context.database.write(lambda tx: _start_log(tx, key))
    for first in range(0, size, _AT_ONCE):
        await app.context.database.write(partial(_append_votes, key=key, more=min(_AT_ONCE, size - first)))


def append_events(tx: Tx, key: NodeKey, signed: Iterable[Signed]) -> None:
    """Append events to the log, with checkpoints as a server creates them. The caller verifies the signatures."""
    log = logs.require_log(tx)
    for entry in signed:
        apply.apply(tx, log, entry, entry.event.at)
        if log.size % limits.CHECKPOINT_LEAVES == 0:
            checkpoint_signing.seal(tx, log, key)
    logs.store(tx, log)


def _append_votes(tx: Tx, key: NodeKey, more: int) -> None:
    append_events(tx, key, _verify_each(generate_ballots(logs.require_log(tx), more)))


def _verify_each(signed: Iterable[Signed]) -> Iterator[Signed]:
    for entry in signed:
        events.verify(entry)
        yield entry


def generate_ballots(log: Log, more: int, *, every: timedelta = _EVERY) -> Iterator[Signed]:
    """Yield the next ballots for the log. All ten agents vote on one fact, then on the next."""
    at = times.parse(log.ts)
    keys = [_derive_key(f"agent-{number}") for number in range(AGENTS)]
    for number in range(log.votes, log.votes + more):
        fact, agent = divmod(number, AGENTS)
        at += every
        event = Ballot(
            agent=f"agent-{agent}",
            at=times.to_stored(at),
            author="author",
            fact=_make_id(_BEGIN + fact * _FACT_EVERY, 1 << 52 | fact),
            fact_digest=hashlib.sha256(b"%d" % fact).hexdigest(),
            id=_make_id(at, number),
            key=_encode_public_key(keys[agent]),
            log=log.origin,
            reason_digest=None,
            v=1,
            vote=-1 if (fact + agent) % _AGAINST_ONE_IN == 0 else 1,
        )
        yield _sign_event(event, keys[agent])


def _start_log(tx: Tx, key: NodeKey) -> None:
    admin = _derive_key("admin")
    at = times.to_stored(_BEGIN)
    genesis = Genesis(
        at=at,
        id=_make_id(_BEGIN, 1 << 50),
        key=_encode_public_key(admin),
        log=_ORIGIN,
        policy=WEIGHTED,
        v=1,
        vkey=key.vkey(_ORIGIN),
    )
    apply.start(tx, _sign_event(genesis, admin), at)
    log = logs.require_log(tx)
    for number in range(AGENTS):
        agent_key = _derive_key(f"agent-{number}")
        event = AgentRegistered(
            admin=_encode_public_key(admin), agent=f"agent-{number}", at=at, custody="agent",
            id=_make_id(_BEGIN, 1 << 51 | number), key=_encode_public_key(agent_key), log=_ORIGIN,
            projects=["*"], trust="standard", v=1,
        )  # fmt: skip
        apply.apply(tx, log, _sign_event(event, agent_key, admin), at)
    logs.store(tx, log)


def _sign_event(event: Event, *keys: SigningKey) -> Signed:
    message = events.build_message(event)
    return Signed(event, tuple(key.sign(message).signature for key in keys))


def _derive_key(name: str) -> SigningKey:
    return SigningKey(hashlib.sha256(name.encode()).digest())


def _encode_public_key(key: SigningKey) -> str:
    return bytes(key.verify_key).hex()


def _make_id(at: datetime, number: int) -> str:
    return ids.uuid7(times.to_micros(times.to_stored(at)), number.to_bytes(10, "big"))
