"""The journal commits commands. A command is a change as plain data, with the same effect on any machine or replay."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, Literal, Protocol, cast

from msgspec import Struct

from cortex.base.request_base import Order
from cortex.base.subscribed_projects import ACTOR as SUBSCRIPTION_ACTOR
from cortex.base.subscribed_projects import refuse_subscribed
from cortex.base.system.invocation import report_target
from cortex.db.connect import Tx, query_value
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import change_versions
from cortex.memory.index import full_text
from cortex.memory.state_records import HubInfo
from cortex.ops import clock_check
from cortex.ops.permissions import ACTING_GRANT, ACTING_KEY, ACTING_WRITER, Permissions
from cortex.settings import Settings
from cortex.sync.state import hub_state
from cortex.sync.state.cluster import MemberRemoved, is_removed
from cortex.trust.access.api_key_records import KeysChanged
from cortex.trust.admission.policy import PolicyChanged, has_reviewed
from cortex.trust.votes import apply
from cortex.trust.votes import checkpoint_signing as votes_signing
from cortex.trust.votes import log as votes_log
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.checkpoint_signing import CheckpointState
from cortex.trust.votes.events import Genesis, LogRestored, Signed
from cortex.trust.votes.log import Log

if TYPE_CHECKING:
    from cortex.trust.admission.writers import ProjectWriter

# How long a caller waits for a cluster to order its command.
ORDER_SECONDS = 5.0


# How a database's votes are ordered: locally, not at all while its cluster is forming, or through etcd.
Ordering = Literal["local", "forming", "cluster"]

_ORDERING = """
SELECT CASE WHEN cluster IS NULL THEN 'local'
    WHEN (SELECT epoch FROM consensus_state) IS NOT NULL THEN 'cluster'
    WHEN EXISTS (SELECT 1 FROM cluster_nodes WHERE role = 'alone') THEN 'local'
    ELSE 'forming' END
FROM member"""


class NeedsClusterOrder(Unavailable):
    """The database belongs to a cluster member, so this change must be ordered by the cluster."""

    def __init__(
        self, message: str = "cannot make this change locally: the database belongs to a cluster member"
    ) -> None:
        super().__init__(message, "send it to a running member with `cortex --url URL …`")


class OutcomeUnknown(Unavailable):
    """The command was sent to the cluster and may still take effect."""

    def __init__(self, cause: str) -> None:
        super().__init__(cause, "outcome unknown: check whether the change was made before you try again", 500)
        self.cause = cause


class Command[R](Struct, frozen=True, kw_only=True):
    """A fully specified change. Every command has an `actor` and `at`, the time when it was created."""

    order: ClassVar[Order]

    actor: str
    at: str

    def apply(self, tx: Tx, log: chain.LogAppender) -> R:
        """Apply the change in `tx` and append its entries to `log`. Must not read the clock or the settings."""
        raise TypeError(f"{type(self).__name__} has no apply")


class EventsOrdered(Struct, frozen=True, kw_only=True, tag="events_ordered"):
    """Signed events for the vote ledger, applied atomically. `at` is the time on the node that proposes them.

    `loose` lists the ids of events that the server signed. A retry of such an event has a different time and salt, so
    it counts as a duplicate if its meaning is the same.
    """

    at: str
    events: tuple[Signed, ...]
    loose: tuple[str, ...] = ()

    def apply(self, tx: Tx, log: Log | None) -> tuple[Log, list[Applied]]:
        """Append the events to the vote ledger and return its new state. `log` is None if no log exists yet.

        Reads and writes only the consensus tables.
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
class Proposal[R]:
    """A command and a callback. Once the command is applied, the callback saves local data and builds the response."""

    command: EventsOrdered | KeysChanged | PolicyChanged
    answer: Callable[[Tx, list[Applied]], R]


class ClusterOrder(Protocol):
    """The single global order of votes, agents, policies and API keys."""

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Commit the proposal that `decide` builds from this node's state, and return its response.

        `decide` must only read, and may run more than once. In a cluster, the database may change before the proposal's
        `answer` runs.
        """
        ...

    async def catch_up(self, seconds: float | None = None) -> None:
        """Wait until the database has every change that any member acknowledged. Raises Unavailable after `seconds`."""
        ...

    async def await_members(self) -> dict[str, bool]:
        """Report whether each member has this database's admin changes. The result is empty outside a cluster."""
        ...


class Journal(ClusterOrder, Protocol):
    """Commits commands, either to the local database or to a cluster's ordered log."""

    async def commit[R](self, command: Command[R]) -> R:
        """Apply `command` durably and return its result."""
        ...


def read_ordering(tx: Tx) -> Ordering:
    return cast("Ordering", query_value(tx, _ORDERING) or "local")


def list_unformed_members(tx: Tx) -> dict[str, bool]:
    """Return the result for `await_members` when the other members cannot be asked."""
    rows = tx.execute("SELECT n.node, n.node = m.node FROM cluster_nodes AS n, member AS m WHERE m.cluster IS NOT NULL")
    return {str(node): bool(is_this_one) for node, is_this_one in rows}


class LocalJournal:
    """A journal that commits to the local database.

    The same transaction signs a checkpoint when enough entries or time have accumulated. `committed` is called after
    each commit. For a cluster member, `open_relay` connects to the running node, which orders the events.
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

    async def commit[R](self, command: Command[R]) -> R:
        report_target(self._settings)
        key_id = ACTING_KEY.get()
        grant = ACTING_GRANT.get()
        describe_writer = ACTING_WRITER.get()
        result: R = await self._database.write_in_scope(
            self._open_ledger_writer, lambda end: end.apply(command, key_id, grant, describe_writer)
        )
        self._committed()
        return result

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Commit events locally, or through the running node if the database belongs to a cluster member."""
        try:
            return await self.commit_locally(decide)
        except NeedsClusterOrder:
            return await self._connect_relay().commit_events(decide)

    async def catch_up(self, seconds: float | None = None) -> None:
        """Catch up with the cluster. A standalone database is always up to date."""
        if await self._read_ordering() != "local":
            await self._connect_relay().catch_up(seconds)

    async def await_members(self) -> dict[str, bool]:
        """Ask the running node which members confirmed. If it does not respond, no other member counts as confirmed."""
        if await self._read_ordering() == "cluster":
            with suppress(Unavailable):
                return await self._connect_relay().await_members()
        return await self._database.read(list_unformed_members)

    async def _read_ordering(self) -> Ordering:
        return self._database.try_read_now(read_ordering) or await self._database.read(read_ordering)

    def _connect_relay(self) -> ClusterOrder:
        if self._open_relay is None:
            raise NeedsClusterOrder
        return self._open_relay(self._database)

    async def commit_locally[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Build and apply a proposal in the next write transaction. Raises NeedsClusterOrder for a cluster member."""
        # Do not call `committed`: it updates data derived from facts, which votes do not affect.
        return await self._database.write(lambda tx: self._apply_proposal(tx, decide))

    def _apply_proposal[R](self, tx: Tx, decide: Callable[[Tx], Proposal[R]]) -> R:
        # Read inside the transaction, because the database may have joined a cluster since it was opened.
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
        if isinstance(proposal.command, PolicyChanged):
            proposal.command.apply(tx)
            return proposal.answer(tx, [])
        if proposal.command.events:
            clock_check.check_sane(proposal.command.at)
        log = votes_log.get_log(tx)
        last = votes_signing.read_checkpoint_state(tx)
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
    def _open_ledger_writer(self, tx: Tx) -> Iterator[_LedgerWriter]:
        end = _LedgerWriter(tx, self._key, hub_state.read_limits(tx, self._settings))
        yield end
        end.finish(leaves=self._settings.checkpoint_leaves, seconds=self._settings.checkpoint_seconds)


class _LedgerWriter:
    """Appends the ledger entries of all commands in one transaction."""

    def __init__(self, tx: Tx, key: NodeKey, hub_key: HubInfo | None) -> None:
        self._tx = tx
        self._hub_key = hub_key
        self._key = key
        self._log: chain.LogAppender | None = None
        # The projects with new facts, and the projects with other changes.
        self._added: set[str] = set()
        self._altered: set[str] = set()
        self._spans: list[attribution.KeySpan] = []

    def apply[R](
        self,
        command: Command[R],
        key_id: str | None,
        grant: Permissions,
        describe_writer: Callable[[], ProjectWriter] | None,
    ) -> R:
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
        if command.actor != SUBSCRIPTION_ACTOR:
            _refuse_read_only(log, grant)
        if self._hub_key is not None:
            from cortex.sync.state import device_policy  # only a device needs it

            hub_state.check_texts(self._tx, self._hub_key, log)
            device_policy.check_entries(self._tx, self._hub_key, log)
        if describe_writer is not None and has_reviewed(self._tx):
            from cortex.trust.admission.guard import guard_command  # most databases have only open projects

            guard_command(self._tx, log, describe_writer())
        log.end()
        entries = log.list_command_entries()
        if key_id is not None and entries:
            first = entries[0].placed.idx
            last = entries[-1].placed.idx
            api_key = attribution.read_key(self._tx, key_id)
            self._spans.append(attribution.KeySpan(log.opened.origin, first, last, api_key))
        for entry in entries:
            if entry.project is not None:
                (self._added if entry.kind == "fact" else self._altered).add(entry.project)
        return result

    def finish(self, *, leaves: int, seconds: int) -> None:
        """Flush the entries of all commands, update the change versions, and sign a checkpoint if one is due."""
        if self._log is None:
            return
        change_versions.mark_changed(self._tx, self._altered)
        change_versions.mark_added(self._tx, self._added - self._altered)
        if self._added and self._log.opened.size % full_text.MERGE_ONE_IN == 0:
            full_text.merge_segments(self._tx)
        state = self._log.flush(self._tx)
        attribution.append(self._tx, self._spans, self._key)
        if state.seen is not None:
            from cortex.sync.replication.settle import settle_own_entries  # only for synced databases

            settle_own_entries(self._tx, state.id, self._log.opened.size)
        checkpoint_signing.seal_if_due(self._tx, state, self._key, leaves=leaves, seconds=seconds)


def _refuse_read_only(log: chain.LogAppender, grant: Permissions) -> None:
    """Judge a command by its ledger entries, so that no operation can change a copy or a read-only project."""
    entries = log.list_command_entries()
    former_names = [entry.subject for entry in entries if entry.kind == "rename"]
    for project in dict.fromkeys([*former_names, *(entry.project for entry in entries)]):
        if project is not None:
            refuse_subscribed(project)
            grant.refuse_read_only(project)


def check_log_is_ours(log: Log, last: CheckpointState, key: NodeKey, events: tuple[Signed, ...] = ()) -> None:
    """Raise Unavailable if this database was restored from a backup or lacks the vote ledger's signing key.

    Otherwise two copies could put different votes at the same position. Raises Corrupt if the log has lost entries.
    """
    checkpoint_signing.check_not_truncated(votes_log.LAYOUT, log.size, last.size)
    if events and isinstance(events[0].event, LogRestored):
        return
    if last.restored:
        raise Unavailable(
            "this database has left a cluster or was restored from a backup; its vote ledger must record that first",
            "`cortex vote-ledger init` records it, with the admin key",
        )
    if key.vkey(log.origin) != log.vkey:
        raise Unavailable(
            f"{key.path} is not the signing key of this vote ledger",
            "restore the right key, or switch to this one with `cortex vote-ledger init`, which needs the admin key",
        )
