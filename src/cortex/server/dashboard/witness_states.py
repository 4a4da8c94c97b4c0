"""The checkpoints that each configured witness has, as far as this machine can tell without the network."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from cortex.errors import CortexError
from cortex.ledger import checkpoint
from cortex.settings import Settings
from cortex.trust.ops.ledger.checkpoints import CheckpointList, SignedHead
from cortex.trust.ops.verification.witnesses import LogName, list_witnesses
from cortex.trust.witnesses import client, cosignature
from cortex.trust.witnesses.client import WitnessTarget


@dataclass(frozen=True)
class WitnessProgress:
    """A witness's last checkpoint of one log, compared with the latest one here. Only a verification checks it."""

    target: WitnessTarget
    log: LogName
    state: Literal["current", "behind", "different", "none", "unreadable"]
    size: int = 0
    error: str = ""


def read_witnesses(settings: Settings, signed: Mapping[LogName, CheckpointList]) -> list[WitnessProgress]:
    """Read the state of each witness for each log. This blocks while it reads files and runs git."""
    states = []
    for target in list_witnesses(settings):
        for log, listing in signed.items():
            try:
                states.append(_compare(target, log, listing.checkpoints))
            except CortexError as error:
                states.append(WitnessProgress(target, log, "unreadable", error=error.message))
    return states


def _compare(target: WitnessTarget, log: LogName, heads: list[SignedHead]) -> WitnessProgress:
    own = [head for head in heads if head.origin == heads[0].origin]
    note = _find_note(target, own) if own else None
    if note is None:
        return WitnessProgress(target, log, "none")
    held = checkpoint.parse(note)[0]
    if held.size > own[0].size or any(head.size == held.size and head.root != held.root.hex() for head in own):
        return WitnessProgress(target, log, "different", held.size)
    return WitnessProgress(target, log, "current" if held.size == own[0].size else "behind", held.size)


def _find_note(target: WitnessTarget, heads: list[SignedHead]) -> str | None:
    if target.vkey is None:
        return client.read_last_note(target, heads[0].origin)
    key = cosignature.parse_witness_vkey(target.vkey)
    for head in heads:
        if any((line.name, line.key_id) == (key.name, key.key_id) for line in checkpoint.parse(head.note)[1]):
            return head.note
    return None
