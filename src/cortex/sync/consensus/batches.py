"""The encoding of commands in etcd. etcd keeps batches across an upgrade, so every earlier format stays readable."""

import msgspec
from msgspec import Raw, Struct

from cortex.base.protocol import PROTOCOL, make_mismatch_error
from cortex.db.connect import Tx, query_integer
from cortex.errors import Conflict, Invalid, TooLarge, Unavailable
from cortex.memory.state_records import IncludeRule
from cortex.ops import clock_check
from cortex.ops.journal import EventsOrdered
from cortex.trust.access.api_key_records import ApiKeyRecord, KeysChanged
from cortex.trust.admission.policy import AdmissionRule, PolicyChanged
from cortex.trust.votes import events
from cortex.trust.votes.events import AgentRegistered, Ballot, LogRestored, Signed

BATCH_COMMANDS_MAX = 256
BATCH_BYTES_MAX = 1 << 20


class OrderHalted(Unavailable):
    """A fault that stops the node from applying or proposing changes until an operator fixes it."""

    def __init__(self, code: str, message: str, hint: str) -> None:
        super().__init__(message, hint)
        self.code = code


class CommandBatch(Struct, frozen=True, forbid_unknown_fields=True):
    """One value in etcd. `id` is random, `v` is its node's protocol, and `previous` is that node's previous id."""

    id: str
    v: int
    previous: str
    commands: list[Raw]


class _Events(Struct, tag="events", forbid_unknown_fields=True, omit_defaults=True):
    at: str
    events: list[tuple[str, Raw, tuple[bytes, ...]]]
    loose: tuple[str, ...]
    non_votes: int
    changes: int | None = None


class _Keys(Struct, tag="api_keys", forbid_unknown_fields=True, omit_defaults=True):
    keys: tuple[ApiKeyRecord, ...]
    changes: int | None = None


class _Policy(Struct, tag="policy", forbid_unknown_fields=True, omit_defaults=True):
    rules: tuple[AdmissionRule, ...]
    changes: int
    includes: tuple[IncludeRule, ...] = ()


class OrderedCommand(Struct, frozen=True):
    """A command, and the state that it was prepared against.

    `changes` is set only for an admin change, and is the number of earlier admin changes. `non_votes` is the number of
    entries in the vote ledger that are not votes.
    """

    command: EventsOrdered | KeysChanged | PolicyChanged
    changes: int | None
    non_votes: int | None


_decode_batch = msgspec.json.Decoder(CommandBatch).decode
_decode_command = msgspec.json.Decoder(_Events | _Keys | _Policy).decode


def encode_command(tx: Tx, command: EventsOrdered | KeysChanged | PolicyChanged) -> bytes:
    wire: _Events | _Keys | _Policy
    if isinstance(command, KeysChanged):
        wire = _Keys(command.keys, _count_changes(tx))
    elif isinstance(command, PolicyChanged):
        wire = _Policy(command.rules, _count_changes(tx), command.includes)
    else:
        clock_check.check_sane(command.at)
        kinds = {type(one.event) for one in command.events}
        if LogRestored in kinds:
            raise Conflict(
                "a member cannot change the key of its cluster's vote ledger", "leave the cluster and join it again"
            )
        signed = [(str(one.kind), Raw(events.encode(one.event)), one.sigs) for one in command.events]
        changes = None if kinds <= {Ballot, AgentRegistered} else _count_changes(tx)
        wire = _Events(
            command.at, signed, command.loose, query_integer(tx, "SELECT size - votes FROM vote_log"), changes
        )
    encoded = msgspec.json.encode(wire)
    if len(encoded) > BATCH_BYTES_MAX:
        raise TooLarge(
            f"the change is too large for a cluster: {len(encoded)} bytes (limit {BATCH_BYTES_MAX})",
            "send smaller batches",
        )
    return encoded


def decode_command(encoded: bytes | Raw) -> OrderedCommand:
    """Decode a command. Raises Invalid if this version does not know it."""
    try:
        wire = _decode_command(encoded)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Invalid(
            f"this version cannot decode the command: {error}", "use only one version of Cortex with a database"
        ) from None
    if isinstance(wire, _Keys):
        return OrderedCommand(KeysChanged(wire.keys), wire.changes, None)
    if isinstance(wire, _Policy):
        return OrderedCommand(PolicyChanged(wire.rules, wire.includes), wire.changes, None)
    signed = tuple(Signed(events.decode(kind, bytes(event)), sigs) for kind, event, sigs in wire.events)
    return OrderedCommand(EventsOrdered(at=wire.at, events=signed, loose=wire.loose), wire.changes, wire.non_votes)


def decode_batch(encoded: bytes, node: str) -> tuple[CommandBatch, list[OrderedCommand]]:
    """Decode a batch. Raises OrderHalted if this version cannot apply it."""
    try:
        batch = _decode_batch(encoded)
        if batch.v > PROTOCOL:
            mismatch = make_mismatch_error("this node", node, batch.v)
            raise OrderHalted("UPGRADE_NEEDED", mismatch.message, mismatch.hint)
        return batch, [decode_command(command) for command in batch.commands]
    except (msgspec.DecodeError, UnicodeDecodeError, Invalid) as error:
        reason = error.message if isinstance(error, Invalid) else str(error)
        problem = f"{node} committed a change that this version cannot apply: {reason[:200]}"
        raise OrderHalted("UPGRADE_NEEDED", problem, "upgrade this node") from None


def _count_changes(tx: Tx) -> int:
    return query_integer(tx, "SELECT changes FROM consensus_state")
