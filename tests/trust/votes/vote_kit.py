"""Build vote ledgers for tests, with real keys and signatures. Events are appended by `trust.apply`."""

import copy
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import apsw
from msgspec import structs
from nacl.signing import SigningKey

from cortex.base import limits, times
from cortex.base.ids import uuid7
from cortex.base.progress import ignore_progress
from cortex.db import migrate
from cortex.ledger import encoding, merkle
from cortex.ledger.node_key import NodeKey
from cortex.trust.ops.verification.votes_log import VoteTask, VoteVerification, save_verified, verify
from cortex.trust.votes import apply, checkpoint_signing, events
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import Event, Signed
from cortex.trust.votes.policy import LINEAR, WEIGHTED, Policy

START = "2026-03-02T09:00:00.000000Z"
TRIGGERS = ("vote_ledger_keep", "vote_ledger_stay")


def fact_id(number: int) -> str:
    """Return a synthetic fact id."""
    return f"00000000-0000-7000-8000-{number:012x}"


def digest_of(number: int) -> str:
    """Return a synthetic content digest."""
    return f"{number:064x}"


def derive_key(name: str, number: int = 0) -> SigningKey:
    """Derive a deterministic signing key from a name."""
    return SigningKey(f"{name}/{number}".encode().ljust(32, b".")[:32])


class VoteLog:
    """A database with a vote ledger, and the signing keys of its admin and agents."""

    def __init__(self, folder: Path, *, policy: Policy = WEIGHTED, origin: str = "cortex/votes/n/i") -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.path = folder / "votes.db"
        self.home = folder / "home"
        self.tx = apsw.Connection(str(self.path))
        self.tx.execute("PRAGMA synchronous = OFF").fetchall()
        migrate.create_tables(self.tx)
        self.node_key = NodeKey(folder / "node.key")
        self.origin = origin
        self.at = START
        self.admin = derive_key("admin")
        self.keys: dict[str, SigningKey] = {}
        self._number = 0
        genesis = self.event(events.Genesis, policy=policy, vkey=self.node_key.vkey(origin), key=public(self.admin))
        with self.tx:
            apply.start(self.tx, self.sign_event(genesis, self.admin), self.at)

    def copy(self, folder: Path) -> VoteLog:
        """Copy the log to another folder. The copy uses the same keys."""
        folder.mkdir(parents=True, exist_ok=True)
        other = copy.copy(self)
        other.path, other.home, other.keys = folder / "votes.db", folder / "home", dict(self.keys)
        shutil.copy(self.path, other.path)
        other.tx = apsw.Connection(str(other.path))
        return other

    # Time.

    def wait(self, **units: float) -> None:
        self.at = times.to_stored(times.parse(self.at) + timedelta(**units))

    # Events.

    def event(self, struct: type[Any], **members: Any) -> Any:
        """Create an event, with defaults for the fields that all kinds share."""
        self._number += 1
        name = uuid7(times.to_micros(self.at), self._number.to_bytes(10, "big"))
        return struct(**({"at": self.at, "id": name, "log": self.origin, "v": 1} | members))

    def sign_event(self, event: Event, *keys: SigningKey) -> Signed:
        message = events.build_message(event)
        return Signed(event, tuple(key.sign(message).signature for key in keys))

    def put(self, signed: Signed, at: str | None = None) -> Applied:
        """Apply an event to the log, as a node does when it receives one."""
        with self.tx:
            log = logs.require_log(self.tx)
            applied = apply.apply(self.tx, log, signed, at or self.at)
            logs.store(self.tx, log)
        return applied

    def put_all(self, signed: Iterable[Signed]) -> None:
        """Apply many events in one transaction."""
        with self.tx:
            log = logs.require_log(self.tx)
            for one in signed:
                apply.apply(self.tx, log, one, self.at)
            logs.store(self.tx, log)

    def agent(self, name: str, trust: str = "standard") -> Applied:
        self.keys[name] = derive_key(name)
        admin = None if trust == "untrusted" else public(self.admin)
        event = self.event(
            events.AgentRegistered, admin=admin, agent=name, custody="agent", key=public(self.keys[name]),
            projects=["*"], trust=trust,
        )  # fmt: skip
        return self.put(self.sign_event(event, self.keys[name], *([] if admin is None else [self.admin])))

    def agents(self, count: int, trust: str = "standard", prefix: str = "a") -> list[str]:
        names = [f"{prefix}{number}" for number in range(count)]
        for name in names:
            self.agent(name, trust)
        return names

    def ballot(self, name: str, fact: int | str, vote: int = 1, **members: Any) -> Signed:
        """Create a signed ballot without adding it to the log."""
        number = fact if isinstance(fact, int) else 0
        event = self.event(
            events.Ballot,
            **(
                {
                    "agent": name, "author": "author", "fact": fact if isinstance(fact, str) else fact_id(number),
                    "fact_digest": digest_of(number), "key": public(self.keys[name]), "reason_digest": None,
                    "vote": vote,
                } | members
            ),
        )  # fmt: skip
        return self.sign_event(event, self.keys[name])

    def vote(self, name: str, fact: int | str, vote: int = 1, **members: Any) -> Applied:
        return self.put(self.ballot(name, fact, vote, **members))

    def add_key(self, name: str, number: int = 1) -> Applied:
        """Add a key for another device. The agent signs with it from now on."""
        old_key = self.keys[name]
        self.keys[name] = derive_key(name, number)
        return self._key(name, "add", old_key, self.keys[name])

    def rotate(self, name: str, number: int = 1) -> Applied:
        old_key = self.keys[name]
        self.keys[name] = derive_key(name, number)
        return self._key(name, "rotate", old_key, self.keys[name])

    def _key(self, name: str, op: str, by: SigningKey, key: SigningKey) -> Applied:
        event = self.event(
            events.KeyChanged, agent=name, by=public(by), custody="agent", key=public(key), op=op, projects=["*"]
        )
        return self.put(self.sign_event(event, by, key))

    def revoke_key(self, name: str) -> Applied:
        event = self.event(
            events.KeyChanged, agent=name, by=public(self.admin), custody=None, key=public(self.keys[name]),
            op="revoke", projects=None,
        )  # fmt: skip
        return self.put(self.sign_event(event, self.admin))

    def trust(self, name: str, level: str) -> Applied:
        return self.by_admin(events.TrustSet, agent=name, trust=level)

    def policy(self, policy: Policy) -> Applied:
        return self.by_admin(events.PolicySet, policy=policy)

    def resolve(self, fact: int, truth: int) -> Applied:
        return self.by_admin(
            events.FactResolved, fact=fact_id(fact), fact_digest=digest_of(fact), reason_digest=None, truth=truth
        )

    def rotate_admin(self, number: int = 1) -> Applied:
        old_key = self.admin
        self.admin = derive_key("admin", number)
        event = self.event(events.AdminRotated, key=public(old_key), new=public(self.admin))
        return self.put(self.sign_event(event, old_key, self.admin))

    def confirm_restore(self, node_key: NodeKey | None = None) -> Applied:
        """Append the admin's confirmation of a restore, optionally with a new node key."""
        self.node_key = node_key or self.node_key
        log = logs.require_log(self.tx)
        return self.by_admin(
            events.LogRestored, root=log.root.hex(), size=log.size, vkey=self.node_key.vkey(self.origin)
        )

    def by_admin(self, struct: type[Any], **members: Any) -> Applied:
        return self.put(self.sign_event(self.event(struct, key=public(self.admin), **members), self.admin))

    # Operations of the node.

    def seal(self) -> str:
        with self.tx:
            return checkpoint_signing.seal(self.tx, logs.require_log(self.tx), self.node_key)

    def verify(self, *, text: bool = False, **options: Any) -> VoteVerification:
        """Verify the log as its owner. Fact texts are not checked by default, because the facts do not exist."""
        task = VoteTask(
            database=str(self.path), home=str(self.home), key=str(self.node_key.path), busy_timeout_ms=1_000,
            text=text, **({"incremental": False, "accept": False} | options),
        )  # fmt: skip
        with self.tx:
            examined = verify(self.tx, task, ignore_progress)
        if examined.remember is None:
            return examined.report
        unsaved = save_verified(task, examined.remember)
        reasons = "; ".join(reason for reason in (examined.report.not_remembered, unsaved) if reason) or None
        return structs.replace(examined.report, not_remembered=reasons)

    # Tampering.

    def edit(self, sql: str, bindings: Any = ()) -> None:
        """Run a SQL statement with the append-only triggers disabled."""
        with self.without_triggers():
            self.tx.execute(sql, bindings)

    @contextmanager
    def without_triggers(self) -> Iterator[None]:
        """Drop the append-only triggers for the duration of the block."""
        definitions = [self.value("SELECT sql FROM sqlite_schema WHERE name = ?", (name,)) for name in TRIGGERS]
        with self.tx:
            for name in TRIGGERS:
                self.tx.execute(f"DROP TRIGGER {name}")
            yield
            for definition in definitions:
                self.tx.execute(definition)

    def value(self, sql: str, bindings: Any = ()) -> Any:
        row = self.tx.execute(sql, bindings).fetchone()
        return row and row[0]

    def close(self) -> None:
        self.tx.close()


def public(key: SigningKey) -> str:
    return bytes(key.verify_key).hex()


def codes(report: VoteVerification) -> set[str]:
    """Return the codes of a report's findings."""
    return {finding.code for finding in report.findings}


def build_varied_log(folder: Path, votes: int = 60) -> VoteLog:
    """Build a log with every kind of event, finalized votes, and checkpoints in the middle and at the end."""
    log = VoteLog(folder)
    names = log.agents(4) + log.agents(2, "untrusted", "u") + log.agents(1, "trusted", "t")
    log.put_all(log.ballot(names[n % 7], n % 9, -1 if n % 5 == 4 else 1) for n in range(votes))
    log.seal()
    log.wait(days=2)
    log.add_key("a0")
    log.vote("a0", 1, -1, author='a "quoted" näme\\')
    log.rotate("a1")
    log.vote("a1", 2, reason_digest="ab" * 32)
    log.resolve(3, -1)
    log.revoke_key("a2")
    log.trust("a3", "untrusted")
    log.trust("u0", "standard")
    log.vote("u0", 2)
    log.trust("u1", "revoked")
    log.seal()
    log.wait(days=20)
    log.policy(LINEAR)
    log.vote("t0", 4, 0)
    log.rotate_admin()
    log.wait(days=40)
    log.policy(WEIGHTED)
    log.confirm_restore(NodeKey(folder / "other.key"))
    log.vote("t0", 5)
    log.vote("a1", 5)
    log.resolve(3, 0)
    log.seal()
    return log


def forge(log: VoteLog, signed: Signed, weight: int | None = None) -> int:
    """Append an event without validation, as an attacker with the file and its key could. Return its index."""
    with log.tx:
        state = logs.require_log(log.tx)
        if isinstance(signed.event, events.Ballot) and weight is None:
            weight = 0
        leaf = logs.append(log.tx, state, signed, state.ts, weight)
        logs.store(log.tx, state)
    return leaf.idx


def relink(log: VoteLog, since: int) -> None:
    """Recompute the hashes, links, tree nodes and state row from leaf `since` on, and sign a new checkpoint."""
    rows: list[Any] = log.tx.execute("SELECT id FROM vote_ledger WHERE id > ? ORDER BY id", (since,)).fetchall()
    stored = log.value("SELECT hash FROM vote_ledger WHERE id = ?", (since,))
    previous_hash = stored or bytes.fromhex(encoding.hash_origin(log.origin))
    with log.without_triggers():
        for (number,) in rows:
            log.tx.execute("UPDATE vote_ledger SET prev_hash = ? WHERE id = ?", (previous_hash, number))
            previous_hash = merkle.hash_leaf(logs.read_leaf_bytes(log.tx, log.origin, number - 1))
            log.tx.execute("UPDATE vote_ledger SET hash = ? WHERE id = ?", (previous_hash, number))
        range_: list[bytes] = []
        log.tx.execute("DELETE FROM vote_tree")
        for index, (leaf,) in enumerate(log.tx.execute("SELECT hash FROM vote_ledger ORDER BY id").fetchall()):
            for node in merkle.append_to_range(range_, index, leaf)[limits.NODE_LEVEL_MIN :]:
                log.tx.execute("INSERT INTO vote_tree VALUES (?, ?, ?)", node)
        log.tx.execute("UPDATE vote_log SET range = ?, head = ?", (b"".join(range_), previous_hash))
        log.tx.execute("DELETE FROM vote_checkpoints")
        log.tx.execute("UPDATE vote_seal SET checkpoints = 0, sealed_size = 0, sealed_at = NULL")
    log.seal()
