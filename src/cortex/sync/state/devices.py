"""A hub's record of its devices: last sync, lag and refused entries."""

import hashlib
from typing import Annotated

import msgspec
from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.memory.state_records import DEVICES, DeviceRecord, SkippableEntry
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import LogRange
from cortex.sync.state import hub_state
from cortex.trust.access.api_key_records import IS_API_KEY


class DeviceState(Result, frozen=True, kw_only=True):
    """A device as its hub last saw it. `to_send` and `to_receive` count entries from the device's point of view."""

    name: str
    node: str
    synced_at: Annotated[str | None, Meta(description="Up to 5 minutes old for an idle device; null if unknown.")]
    to_send: int
    to_receive: int
    refusals: list[str]
    key_valid: Annotated[bool, Meta(description="False if its API key is revoked or has expired.")]


def fingerprint_entry(part: LogRange, position: int) -> str:
    """Return a unique fingerprint of an entry, so that an admin's approval applies to that entry only."""
    named = (part.origin, part.start + position, part.leaves[position])
    return hashlib.sha256(msgspec.json.encode(named)).hexdigest()[:32]


def read_record(tx: Tx, name: str) -> DeviceRecord:
    return DEVICES.read(tx, name) or DeviceRecord()


def has_arrived(tx: Tx, entry: SkippableEntry) -> bool:
    query = "SELECT 1 FROM ledger_log WHERE origin = ? AND size > ?"
    return query_value(tx, query, (entry.origin, entry.idx)) is not None


def list_states(tx: Tx, now: str) -> list[DeviceState]:
    hub_sizes = {origin: heads.parse_size(head) for origin, head in heads.read_heads(tx).items()}
    recorded = DEVICES.read_all(tx)
    valid = (
        f"SELECT 1 FROM api_key WHERE name = ? AND {IS_API_KEY}"
        " AND revoked_at IS NULL AND (expires_at IS NULL OR expires_at > ?)"
    )
    states = []
    for name in sorted({*recorded, *hub_state.list_devices(tx)}):
        record = recorded.get(name, DeviceRecord())
        device_sizes = record.sizes or hub_sizes
        state = DeviceState(
            name=name,
            node=record.node,
            synced_at=record.synced_at,
            to_send=sum(max(0, size - hub_sizes.get(origin, 0)) for origin, size in device_sizes.items()),
            to_receive=sum(max(0, size - device_sizes.get(origin, 0)) for origin, size in hub_sizes.items()),
            refusals=[refusal.cause for refusal in record.refusals.values()],
            key_valid=name == "owner" or query_value(tx, valid, (name, now)) is not None,
        )
        states.append(state)
    return states


def describe_device(state: DeviceState) -> str:
    lag = f"{state.to_send:,} to send, {state.to_receive:,} to receive"
    parts = [f"{state.name}: last sync {state.synced_at or 'unknown'}", lag]
    parts += [] if state.key_valid else ["its API key is revoked or has expired"]
    return "; ".join([*parts, *(f"held back: {cause}" for cause in state.refusals)])


def diagnose_devices(tx: Tx, now: str) -> tuple[str, str] | None:
    """Return the finding for `doctor`, with a hint if a log is held back. Return None if there are no devices."""
    states = list_states(tx, now)
    if held_back := [state for state in states if state.refusals and state.key_valid]:
        return ". ".join(map(describe_device, held_back)), "`cortex hub status` lists all devices"
    return (f"{len(states)} known, none held back", "") if states else None
