"""Applies batches deterministically, so that every member ends up with the same tables and rejections."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import structs

from cortex.db.connect import Tx
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, Unavailable
from cortex.ledger.checkpoint_signing import check_not_truncated
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered
from cortex.sync.consensus.batches import OrderedCommand, OrderHalted, decode_batch
from cortex.sync.consensus.etcd_log import StoredBatch
from cortex.sync.consensus.position import OrderPosition, read_position, write_position
from cortex.trust.ops.votes import vote_checker
from cortex.trust.votes import checkpoint_signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import Ballot

# Transactions stay short, because fact writes wait for the same database writer.
TRANSACTION_SECONDS = 0.1
RECREATE_CLUSTER_HINT = (
    "voting is suspended; restore etcd's data, or re-create the cluster from the database with the longest vote ledger "
    "(docs/guides/cluster.md)"
)

AnswerReader = Callable[[Tx, list[Applied]], object]

# These errors mean that the rules rejected the command. Any other error is specific to this node, so it must not cause
# the command to be skipped.
_REFUSALS = (Conflict, Forbidden, Invalid, NotFound)


class StaleDecision(Unavailable):
    """The command was prepared against state that has since changed. It had no effect and must be prepared again."""

    def __init__(self) -> None:
        super().__init__("the change keeps conflicting with concurrent changes", "try again", 100)


class HistoryRolledBack(OrderHalted):
    """etcd has lost batches that a member applied."""

    def __init__(self, witness: str) -> None:
        problem = f"etcd was rolled back: it has lost changes that {witness} has already applied"
        super().__init__("ORDER_LOST", problem, RECREATE_CLUSTER_HINT)


@dataclass
class AppliedBatches:
    """The new log position. `outcomes` has the results and errors of this process's own batches, by batch id."""

    position: OrderPosition
    outcomes: dict[str, list[object]] = field(default_factory=dict)


def apply_batches(
    tx: Tx,
    ctx: Context,
    position: OrderPosition,
    batches: Sequence[StoredBatch],
    readers: Mapping[str, Sequence[AnswerReader]],
) -> AppliedBatches:
    """Apply the batches that follow `position`: at least one, and as many as fit into TRANSACTION_SECONDS."""
    if read_position(tx) != position:
        raise Unavailable("another process changed this database's position in the cluster log", "restart this node")
    applier = _Applier(tx, position.changes)
    result = AppliedBatches(position)
    numbers = dict(position.next)
    last_ids = dict(position.last_ids)
    size = position.bytes
    deadline = time.monotonic() + TRANSACTION_SECONDS
    for stored in batches:
        try:
            batch, commands = decode_batch(stored.value, stored.node)
        except OrderHalted:
            if stored is batches[0]:
                raise
            break
        if batch.previous != last_ids.get(stored.node, ""):
            raise HistoryRolledBack("this node")
        answers = applier.apply_batch(commands, readers.get(batch.id))
        if batch.id in readers:
            result.outcomes[batch.id] = answers
        numbers[stored.node], last_ids[stored.node] = stored.number + 1, batch.id
        size += len(stored.value)
        if time.monotonic() > deadline:
            break
    result.position = structs.replace(position, next=numbers, last_ids=last_ids, changes=applier.changes, bytes=size)
    write_position(tx, result.position)
    _seal_if_due(tx, ctx, applier.log)
    return result


class _Applier:
    """The state that the commands of one transaction share."""

    def __init__(self, tx: Tx, changes: int) -> None:
        self._tx = tx
        self.changes = changes
        self.log = logs.require_log(tx)

    def apply_batch(self, commands: list[OrderedCommand], readers: Sequence[AnswerReader] | None) -> list[object]:
        if readers is None:
            return [self._apply(command) for command in commands]
        return [_read_answer(self._tx, reader, self._apply(one)) for one, reader in zip(commands, readers, strict=True)]

    def _apply(self, ordered: OrderedCommand) -> list[Applied] | Exception:
        if ordered.changes not in (None, self.changes):
            return StaleDecision()
        tx = self._tx
        command = ordered.command
        applied: list[Applied] = []
        if isinstance(command, EventsOrdered):
            tx.execute("SAVEPOINT command")
            try:
                _check_ballot_order(tx, command)
                self.log, applied = command.apply(tx, self.log)
            except _REFUSALS as refusal:
                tx.execute("ROLLBACK TO command; RELEASE command")
                self.log = logs.require_log(tx)
                # Retry if agents or rules changed meanwhile, for example because two nodes registered the same agent.
                return refusal if ordered.non_votes == self.log.size - self.log.votes else StaleDecision()
            tx.execute("RELEASE command")
        else:
            command.apply(tx)
        self.changes += ordered.changes is not None
        return applied


def _check_ballot_order(tx: Tx, command: EventsOrdered) -> None:
    """Reject an externally signed ballot if its agent has cast a newer one since the command was prepared."""
    if len(command.loose) == len(command.events):
        return
    loose = set(command.loose)
    for event in (signed.event for signed in command.events):
        if isinstance(event, Ballot) and event.id not in loose and not vote_checker.is_in_log(tx, event.id):
            vote_checker.check_ballot_order(tx, event)


def _read_answer(tx: Tx, reader: AnswerReader, applied: list[Applied] | Exception) -> object:
    if isinstance(applied, Exception):
        return applied
    tx.execute("SAVEPOINT answer")
    try:
        answer = reader(tx, applied)
    except Exception as error:  # Only the caller gets the error. The command stays applied, as on the other members.
        if not tx.in_transaction:
            raise
        tx.execute("ROLLBACK TO answer")
        answer = to_caller_error(error, tx.filename)
    tx.execute("RELEASE answer")
    return answer


def _seal_if_due(tx: Tx, ctx: Context, log: logs.Log) -> None:
    last = checkpoint_signing.read_checkpoint_state(tx)
    settings = ctx.settings
    check_not_truncated(logs.LAYOUT, log.size, last.size)
    checkpoint_signing.seal_if_due(
        tx, log, ctx.node_key, last, leaves=settings.checkpoint_leaves, seconds=settings.checkpoint_seconds
    )
