"""Writes to the ledgers of a staged backup, and their lines in the report."""

from collections.abc import Callable
from typing import Annotated

from msgspec import Meta, Struct

from cortex.app import get_default_actor
from cortex.base import ids, times
from cortex.db.connect import Tx
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.attribution import KeySpan, UsedKey
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import change_order, change_versions
from cortex.ops import journal
from cortex.settings import Settings
from cortex.trust.ops.agents import signing
from cortex.trust.votes import checkpoint_signing as votes_signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import VERSION, AdminRotated, Event
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign


class CarriedChange(Struct, frozen=True):
    """A revocation, correction, retraction or erasure in the replaced database that still applies after the restore."""

    kind: Annotated[
        str,
        Meta(description="api_key, trust, key, forget, retract, end, revise, resolve, keep, hub or policy."),
    ]
    subject: str
    what: str


def record_change(
    settings: Settings,
    tx: Tx,
    change: Callable[[Tx, chain.LogAppender], object],
    actor: str | None = None,
    api_key: UsedKey | None = None,
) -> None:
    """Apply a change to facts as one command. By default, its actor is the person who restores."""
    at = times.now()
    actor = actor or get_default_actor(settings)
    key = NodeKey(settings.node_key_path)
    log = chain.LogAppender(checkpoint_signing.ensure_log(tx, key, at=at, actor=actor))
    log.begin(at, actor)
    change(tx, log)
    log.end()
    change_versions.mark_changed(tx, {entry.project for entry in log.list_command_entries() if entry.project})
    state = log.flush(tx)
    if api_key is not None:
        attribution.append(tx, [KeySpan(state.origin, log.opened.size, state.size - 1, api_key)], key)
    if change_order.is_merged(tx):
        # Imported here because a standalone database never needs it.
        from cortex.sync.replication.settle import settle_own_entries

        settle_own_entries(tx, state.id, log.opened.size)


def find_admin_key(settings: Settings, tx: Tx) -> EventSigner | None:
    """Return the admin key, if it can add to the vote ledger now. A cluster member gets its events from the others."""
    log = logs.read_state(tx)
    if log is None or journal.read_ordering(tx) != "local" or votes_signing.read_checkpoint_state(tx).restored:
        return None
    return signing.find_usable_admin_key(settings, log)


def rotate_admin_key(settings: Settings, tx: Tx, admin: EventSigner) -> None:
    """Replace the staged admin key. The key that once replaced it may be lost, so this makes a new one."""
    log = logs.require_log(tx)
    file = signing.get_admin_key_file(settings, log.origin)
    passphrase = None if settings.admin_passphrase is None else str(settings.admin_passphrase)
    new = make_signer(file.prepare_next(passphrase), "agent", file.path)
    at = times.now()
    event_id = ids.uuid7(times.to_micros(at))
    event = AdminRotated(at=at, id=event_id, key=admin.public, log=log.origin, new=new.public, v=VERSION)
    journal.EventsOrdered(at=at, events=(sign(event, admin, new),)).apply(tx, log)
    file.take_next(keep_old=True)


def record_event(tx: Tx, admin: EventSigner, event: Event) -> None:
    journal.EventsOrdered(at=event.at, events=(sign(event, admin),)).apply(tx, logs.require_log(tx))
