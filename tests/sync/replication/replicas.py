"""A node without threads, disk or network: the real schema, journal, commands and exchange on a database in memory."""

import random
from collections.abc import Callable
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import apsw
import msgspec

from cortex.base import ids, times
from cortex.base.progress import ignore_progress
from cortex.db import migrate
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory.model import RevisionContent
from cortex.memory.ops.facts.commands import FactErased, FactRetracted, FactRevised, FactsStored, ProjectRenamed
from cortex.ops.journal import LocalJournal
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import LogRange, SyncMessage
from cortex.sync.replication import intake, outgoing, validation
from cortex.trust.ops.verification import facts_log, runner

START = "2027-01-15T08:00:00.000000Z"
YEAR = 365 * 86_400


@cache
def blank_file() -> bytes:
    connection = apsw.Connection(":memory:")
    connection.execute("PRAGMA page_size = 1024")
    migrate.apply(connection, migrate.load_migrations())
    return connection.serialize("main")


class Clock:
    """True time, shared by all nodes of a test. Every reading advances it."""

    def __init__(self) -> None:
        self.seconds = 0.0

    def read(self, skew: float = 0) -> str:
        self.seconds += 1e-6
        return times.add_seconds(START, seconds=self.seconds + skew)


class Replica:
    def __init__(self, name: str, clock: Clock, keys: Path, skew: float = 0) -> None:
        self.name = name
        self.clock = clock
        self.skew = skew
        self.key = NodeKey(keys / f"{name}.key")
        self.random = random.Random(name)
        self.load(blank_file())

    def load(self, content: bytes) -> None:
        self.tx: Any = apsw.Connection(":memory:", statementcachesize=400)
        self.tx.deserialize("main", content)
        self.tx.execute("PRAGMA foreign_keys = ON")

    def dump(self) -> bytes:
        return self.tx.serialize("main")

    def now(self) -> str:
        return self.clock.read(self.skew)

    def rows(self, sql: str, *bindings: Any) -> list[Any]:
        return self.tx.execute(sql, bindings).fetchall()

    def write(self, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        with self.tx:
            return function(self.tx, *arguments, self.key, at=self.now(), actor=self.name, **options)

    def restart(self) -> None:
        self.write(checkpoint_signing.begin_origin, chain.find_active_log(self.tx))

    async def write_in_scope(self, scope: Any, run: Any) -> Any:
        """Implement the only method of Database that the journal calls."""
        with self.tx, scope(self.tx) as entered:
            return run(entered)

    def commit(self, command: Any, **fields: Any) -> Any:
        journal = LocalJournal(self, SimpleNamespace(checkpoint_leaves=1000, checkpoint_seconds=10 * YEAR), self.key)
        try:
            journal.commit(command(actor=self.name, at=self.now(), **fields)).send(None)
        except StopIteration as done:
            return done.value
        raise AssertionError("the journal waited for something")

    def draft(self, content: str, **fields: Any) -> RevisionContent:
        defaults = dict.fromkeys(("key", "source", "meta", "thread", "seq", "valid_until")) | {
            "id": ids.add_dashes(self.random.randbytes(16).hex()), "project": "a", "type": "note", "tags": "[]",
            "confidence": "stated", "valid_from": self.now(), "salt": self.random.randbytes(16), "dated": False,
        }  # fmt: skip
        return RevisionContent(content=content, **defaults | fields)

    def store(self, content: str, **fields: Any) -> str:
        return self.commit(FactsStored, facts=(self.draft(content, **fields),))[0].id

    def store_many(self, count: int, **fields: Any) -> list[str]:
        drafts = tuple(self.draft(f"Invoice {self.random.random()} is due", **fields) for _ in range(count))
        return [fact.id for fact in self.commit(FactsStored, facts=drafts)]

    def revise(self, fact_id: str, content: str, **fields: Any) -> None:
        new = self.draft(content, **{"id": fact_id, "valid_from": START} | fields)
        self.commit(FactRevised, new=new, if_revision=None)

    def retract(self, fact_id: str) -> None:
        self.commit(FactRetracted, fact_id=fact_id, if_revision=None)

    def forget(self, fact_id: str) -> None:
        self.commit(FactErased, fact_id=fact_id)

    def rename(self, old: str, new: str) -> None:
        self.commit(ProjectRenamed, old=old, new=new, join=True)

    def offer(self, other: Replica, shuffle: Callable[[Any], None] = len, **limits: int) -> list[LogRange]:
        """Return the log ranges that `other` lacks, after a round trip through JSON."""
        self.write(outgoing.seal_own_log)
        starts = list(heads.compare_heads(self.tx, heads.read_heads(other.tx)).starts.items())
        shuffle(starts)
        message = SyncMessage(node=self.name, at=START, logs=outgoing.read_ranges(self.tx, dict(starts), **limits))
        return msgspec.json.decode(msgspec.json.encode(message), type=SyncMessage).logs

    def take(self, ranges: list[LogRange], seconds: float = YEAR, **options: Any) -> intake.SliceResult:
        """Apply one slice of the received ranges, by default without a deadline."""
        checked, refused = validation.check_ranges(ranges)
        result = self.write(intake.take_slice, checked, seconds=seconds, **options)
        result.refused |= refused
        return result

    def pull(self, other: Replica) -> int:
        """Pull everything from `other`, and return the number of new entries."""
        gained = 0
        while (ranges := other.offer(self)) and (taken := self.take(ranges).entries):
            gained += taken
        return gained + self.write(intake.adopt_orphans)

    def verify(self) -> list[str]:
        report, _ = facts_log.examine(
            self.tx, self.key, runner.NOTHING, text=True, incremental=False, progress=ignore_progress
        )
        return [f"{finding.code} {finding.what}" for finding in report.findings]


def sync(*nodes: Replica) -> None:
    """Sync the nodes in a ring until none receives new entries."""
    for _ in range(20):
        if not sum(node.pull(nodes[number - 1]) for number, node in enumerate(nodes)):
            return
    raise AssertionError("the nodes never stop exchanging")
