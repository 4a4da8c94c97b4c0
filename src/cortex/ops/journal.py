"""Changes as data: a command says what was decided, `apply` does it the same way on every machine and on replay."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import ClassVar, Generic, Literal, Protocol, TypeVar, cast

from msgspec import Struct

from cortex.base.request_base import Order
from cortex.db.connect import Tx, value
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory import change_versions
from cortex.ops import clock_check
from cortex.ops.node_state import hub_state
from cortex.ops.node_state.api_key_records import KeysChanged
from cortex.ops.node_state.removed_member import MemberRemoved, is_removed
from cortex.ops.permissions import ACTING_KEY
from cortex.settings import Settings
from cortex.votes import apply
from cortex.votes import checkpoint_signing as votes_signing
from cortex.votes import log as votes_log
from cortex.votes.apply import Applied
from cortex.votes.checkpoint_signing import CheckpointState
from cortex.votes.events import Genesis, LogRestored, Signed
from cortex.votes.log import Log

# How long a caller waits for a cluster to order its command.
ORDER_SECONDS = 5.0

R = TypeVar("R")

# Who orders a file's votes: the file itself, nobody until its cluster has formed, or etcd.
Ordering = Literal["local", "forming", "cluster"]

_ORDERING = """
SELECT CASE WHEN cluster IS NULL THEN 'local'
    WHEN (SELECT epoch FROM consensus_state) IS NOT NULL THEN 'cluster'
    WHEN EXISTS (SELECT 1 FROM cluster_nodes WHERE role = 'alone') THEN 'local'
    ELSE 'forming' END
FROM member"""


class NeedsClusterOrder(Unavailable):
    """The file belongs to a member of a cluster, so this change cannot be ordered in the file alone."""

    def __init__(self, message: str = "this file belongs to a member of a cluster") -> None:
        super().__init__(message, "ask a member with `cortex --url URL …`")


class OutcomeUnknown(Unavailable):
    """The command was sent to the cluster and may still take effect."""

    def __init__(self, cause: str) -> None:
        super().__init__(cause, "outcome unknown: look whether the change was made before trying again", 500)
        self.cause = cause


class Command(Struct, Generic[R], frozen=True, kw_only=True):
    """A decided change. `actor` and `at` (the wall clock when it was decided) are part of every one."""

    order: ClassVar[Order]

    actor: str
    at: str

    def apply(self, tx: Tx, log: chain.LogAppender) -> R:
        """Make the change in `tx` and put its entries in `log`. Reads no clock and no settings."""
        raise TypeError(f"{type(self).__name__} has no apply")


class EventsOrdered(Struct, frozen=True, kw_only=True, tag="events_ordered"):
    """Signed events for the votes log: all are applied, or none. `at` is the wall clock of the node that proposes them.

    An id in `loose` that is there already counts as the same where it means the same: the server signed it, so that a
    second attempt has another time and salt.
    """

    at: str
    events: tuple[Signed, ...]
    loose: tuple[str, ...] = ()

    def apply(self, tx: Tx, log: Log | None) -> tuple[Log, list[Applied]]:
        """Append the events to the log, whose state this is (None: there is none yet); return the state after them.

        Reads and writes consensus tables only.
        """
        events = self.events
        done: list[Applied] = []
        if log is None and events and isinstance(events[0].event, Genesis):
            done.append(apply.start(tx, events[0], self.at))
            events = events[1:]
        log = log or votes_log.require_log(tx)
        done += [apply.apply(tx, log, one, self.at, exact=one.event.id not in self.loose) for one in events]
        if events:
            votes_log.store(tx, log)
        return log, done


@dataclass(frozen=True)
class Proposal(Generic[R]):
    """What a node decided to propose, and what it does where that is applied: keep what is its own, read the answer."""

    command: EventsOrdered | KeysChanged
    answer: Callable[[Tx, list[Applied]], R]


class ClusterOrder(Protocol):
    """The one order of votes, agents, policies and API keys."""

    async def commit_events(self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Put what `decide` proposes, at this node's view, in its place in the votes log; return the answer.

        `decide` only reads, and may be run more than once. In a cluster the file may change before `answer` runs.
        """
        ...

    async def catch_up(self, seconds: float | None = None) -> None:
        """Return once the file holds all that any member acknowledged. Raises Unavailable after `seconds`."""
        ...

    async def await_members(self) -> dict[str, bool]:
        """For each member, whether it has the admin changes that this file has. Empty outside a cluster."""
        ...


class Journal(ClusterOrder, Protocol):
    """Where commands go: the local file, or the ordered log of a cluster."""

    async def commit(self, command: Command[R]) -> R:
        """Apply `command` durably and return its result."""
        ...


def read_ordering(tx: Tx) -> Ordering:
    return cast("Ordering", value(tx, _ORDERING) or "local")


def list_unformed_members(tx: Tx) -> dict[str, bool]:
    """The answer of `await_members` where no other member can be asked."""
    rows = tx.execute("SELECT n.node, n.node = m.node FROM cluster_nodes AS n, member AS m WHERE m.cluster IS NOT NULL")
    return {str(node): bool(is_this_one) for node, is_this_one in rows}


class LocalJournal:
    """Commits to this file. A checkpoint is signed in the same transaction when enough leaves or time went by.

    `committed` is called after each commit. On a member's file, `open_relay` leads to the node that orders.
    """

    def __init__(
        self,
        database: Database,
        settings: Settings,
        key: NodeKey,
        committed: Callable[[], None] = lambda: None,
        open_relay: Callable[[Database], ClusterOrder] | None = None,
    ) -> None:
        self._open_relay = open_relay
        self._database = database
        self._committed = committed
        self._settings = settings
        self._key = key

    async def commit(self, command: Command[R]) -> R:
        """Apply `command` in the writer's next transaction."""
        key_id = ACTING_KEY.get()
        result: R = await self._database.write_in_scope(self._logging, lambda end: end.apply(command, key_id))
        self._committed()
        return result

    async def commit_events(self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Order in this file, or through its running node if it belongs to a member of a cluster."""
        try:
            return await self.commit_locally(decide)
        except NeedsClusterOrder:
            return await self._relay().commit_events(decide)

    async def catch_up(self, seconds: float | None = None) -> None:
        """A single node's file is always up to date."""
        if await self._read_ordering() != "local":
            await self._relay().catch_up(seconds)

    async def await_members(self) -> dict[str, bool]:
        """Ask the running node. If it does not answer, no other member counts as confirmed."""
        if await self._read_ordering() == "cluster":
            with suppress(Unavailable):
                return await self._relay().await_members()
        return await self._database.read(list_unformed_members)

    async def _read_ordering(self) -> Ordering:
        return self._database.try_read_now(read_ordering) or await self._database.read(read_ordering)

    def _relay(self) -> ClusterOrder:
        if self._open_relay is None:
            raise NeedsClusterOrder
        return self._open_relay(self._database)

    async def commit_locally(self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Decide and apply in the writer's next transaction. Raises NeedsClusterOrder on a member's file."""
        # What is derived from facts has nothing to do with votes, so `committed` is not told.
        return await self._database.write(lambda tx: self._order(tx, decide))

    def _order(self, tx: Tx, decide: Callable[[Tx], Proposal[R]]) -> R:
        # Read inside the transaction: this process may have opened the file before it joined a cluster.
        ordering = read_ordering(tx)
        if is_removed(tx):
            raise MemberRemoved
        if ordering == "cluster":
            raise NeedsClusterOrder
        proposal = decide(tx)
        if isinstance(proposal.command, KeysChanged):
            proposal.command.apply(tx)
            if ordering == "forming":
                tx.execute("UPDATE consensus_state SET unshared_keys = 1")
            return proposal.answer(tx, [])
        if ordering == "forming":
            raise NeedsClusterOrder
        if proposal.command.events:
            clock_check.check_sane(proposal.command.at)
        log, last = votes_log.get_log(tx), votes_signing.checkpoint_state(tx)
        if log is not None:
            check_log_is_ours(log, last, self._key, proposal.command.events)
        log, applied = proposal.command.apply(tx, log)
        answer = proposal.answer(tx, applied)
        votes_signing.seal_if_due(
            tx,
            log,
            self._key,
            last,
            leaves=self._settings.checkpoint_leaves,
            seconds=self._settings.checkpoint_seconds,
        )
        return answer

    @contextmanager
    def _logging(self, tx: Tx) -> Iterator["_End"]:
        end = _End(tx, self._key, hub_state.read_limits(tx, self._settings))
        yield end
        end.keep(leaves=self._settings.checkpoint_leaves, seconds=self._settings.checkpoint_seconds)


class _End:
    """The end of the ledger, for the commands that follow each other in one transaction."""

    def __init__(self, tx: Tx, key: NodeKey, hub_key: hub_state.KeyLimits | None) -> None:
        self._tx = tx
        self._hub_key = hub_key
        self._key = key
        self._log: chain.LogAppender | None = None
        # The projects that got facts, and those in which something changed.
        self._added: set[str] = set()
        self._altered: set[str] = set()
        self._spans: list[attribution.KeySpan] = []

    def apply(self, command: Command[R], key_id: str | None) -> R:
        """Make the change and append its entries. `key_id` is the caller's API key, if it has one."""
        if self._hub_key is not None:
            hub_state.check_actor(self._hub_key, command.actor)
        log = self._log
        if log is None:
            if is_removed(self._tx):
                raise MemberRemoved
            state = checkpoint_signing.ensure_log(self._tx, self._key, at=command.at, actor=command.actor)
            log = self._log = chain.LogAppender(state)
        log.begin(command.at, command.actor)
        result = command.apply(self._tx, log)
        if self._hub_key is not None:
            hub_state.check_texts(self._tx, self._hub_key, log)
        log.end()
        if key_id is not None and log.entries:
            first, last = log.entries[0].placed.idx, log.entries[-1].placed.idx
            api_key = attribution.read_key(self._tx, key_id)
            self._spans.append(attribution.KeySpan(log.opened.origin, first, last, api_key))
        for entry in log.entries:
            if entry.project is not None:
                (self._added if entry.kind == "fact" else self._altered).add(entry.project)
        return result

    def keep(self, *, leaves: int, seconds: int) -> None:
        """Write down what follows from all of them together."""
        if self._log is None:
            return
        change_versions.mark_changed(self._tx, self._altered)
        change_versions.mark_added(self._tx, self._added - self._altered)
        state = self._log.flush(self._tx)
        attribution.append(self._tx, self._spans, self._key)
        if state.seen is not None:
            from cortex.memory.replication.settle import settle_own_entries  # a single node never needs it

            settle_own_entries(self._tx, state.id, self._log.opened.size)
        checkpoint_signing.seal_if_due(self._tx, state, self._key, leaves=leaves, seconds=seconds)


def check_log_is_ours(log: Log, last: CheckpointState, key: NodeKey, events: tuple[Signed, ...] = ()) -> None:
    """Raise Unavailable where this file may not go on with the log: put back from a backup, or without the log's key.

    Else two copies could give one place in the log to different votes. Raises Corrupt for a log that lost entries.
    """
    checkpoint_signing.check_not_truncated(votes_log.LAYOUT, log.size, last.size)
    if events and isinstance(events[0].event, LogRestored):
        return
    if last.restored:
        raise Unavailable(
            "this file has left a cluster or was put back from a backup, which its votes log has to record first",
            "`cortex vote-ledger init` records it, with the admin key",
        )
    if key.vkey(log.origin) != log.vkey:
        raise Unavailable(
            f"the key {key.path} is not the one that signs this votes log",
            "put the right key back, or let `cortex vote-ledger init` go on with this one by the admin key",
        )
