"""Compares a server's proof with what the clone remembers. Nothing here reads a file or sends a request."""

from collections.abc import Iterable
from contextlib import suppress

from msgspec import structs

from cortex.base import times
from cortex.client.history.record import Alarm, RestoreNotice, ServerHistory, format_key, list_nodes
from cortex.errors import Corrupt, CortexError
from cortex.ledger import chain, checkpoint, merkle
from cortex.ledger.checkpoint import Checkpoint
from cortex.ledger.heads import Head, parse_head
from cortex.sync.subscriptions.feed import split_hashes
from cortex.trust.ops.ledger.growth import Growth
from cortex.trust.votes import log as vote_logs

# A member of a cluster may lack another member's entries for this long. After that, they count as lost.
LAG_SECONDS = 86_400
# The clone remembers this many logs, and as many heads that it awaits. A hub has a log for each device.
LOGS_MAX = 500


def list_known_heads(history: ServerHistory, seen: Iterable[Head]) -> list[Head]:
    """List the heads that the server must still have."""
    return list(dict.fromkeys([*list_verified_heads(history), *filter(None, map(parse_head, history.awaited)), *seen]))


def list_verified_heads(history: ServerHistory) -> list[Head]:
    verified = (checkpoint.parse(note)[0] for note in history.notes.values())
    return [Head(each.origin, each.size, each.root.hex()) for each in verified]


def compare_history(history: ServerHistory, heads: list[Head], reply: Growth, now: str) -> ServerHistory:
    """Return the record after a reply. An alarm freezes it, so that it keeps the checkpoints as evidence."""
    history = structs.replace(history, is_intact=reply.is_intact, checked_at=now, problem=None, failing_since=None)
    try:
        signed = _verify_checkpoints(reply)
    except CortexError:
        return structs.replace(history, alarm=Alarm("key_changed", "sent a checkpoint that it has not signed"))
    own_origin = checkpoint.parse_vkey(reply.key).name
    has_new_key = history.key is not None and format_key(history.key) != format_key(reply.key)
    if has_new_key and (history.alarm or not _continues_log(history, own_origin)):
        return structs.replace(history, alarm=_make_key_alarm(reply))
    if history.alarm is not None:
        return history
    # A restore accounts for the heads that were seen before it, and only for those.
    era = times.to_micros(reply.restore.restored_at) if reply.restore else 0
    awaited = {}
    for head in heads:
        current = signed.get(head.origin)
        if head.era < era or (current is not None and _extends(current, head, reply)):
            continue
        is_shorter = current is None or current.size < head.size
        missed_at = history.awaited.get(head.format(), now)
        may_lag = reply.is_member and head.origin != own_origin
        if is_shorter and may_lag and now < times.add_seconds(missed_at, seconds=LAG_SECONDS):
            awaited[head.format()] = missed_at
        elif has_new_key:
            return structs.replace(history, alarm=_make_key_alarm(reply))
        else:
            return structs.replace(history, alarm=_make_alarm(head, current))
    history = _adopt_reply(history, reply, former_key=history.key if has_new_key else None)
    return structs.replace(history, awaited=dict(list(awaited.items())[:LOGS_MAX]))


def _verify_checkpoints(reply: Growth) -> dict[str, Checkpoint]:
    key = checkpoint.parse_vkey(reply.key)
    if key.name not in reply.logs:
        raise Corrupt("the checkpoint of the server's own log is missing")
    return {
        origin: checkpoint.verify(log.note, [checkpoint.Key(origin, key.public).vkey], origin=origin)
        for origin, log in reply.logs.items()
    }


def _continues_log(history: ServerHistory, origin: str) -> bool:
    """Check whether a log is a new one of a known node. That is how a ledger records a new signing key."""
    return origin not in history.notes and origin.rpartition("/")[0] in list_nodes(history)


def _make_key_alarm(reply: Growth) -> Alarm:
    cause = f"signs with another key, {format_key(reply.key)}, and does not continue the history that this clone saw"
    return Alarm("key_changed", cause)


def _extends(current: Checkpoint, head: Head, reply: Growth) -> bool:
    proof = split_hashes(reply.logs[head.origin].proofs.get(head.size, b""))
    with suppress(Corrupt):
        merkle.verify_consistency(head.size, current.size, proof, bytes.fromhex(head.root), current.root)
        return True
    return False


def _make_alarm(head: Head, current: Checkpoint | None) -> Alarm:
    title = name_log(head.origin)
    size = current.size if current else 0
    if size < head.size:
        cause = f"was rolled back: this clone saw {head.size:,} entries in its {title}, which now has {size:,}"
        return Alarm("rolled_back", cause)
    cause = (
        f"has rewritten its history: the first {head.size:,} entries of its {title} are not those that this clone saw"
    )
    return Alarm("rewritten", cause)


def name_log(origin: str) -> str:
    return vote_logs.LAYOUT.title if origin.startswith(f"cortex/{vote_logs.LOG}/") else chain.LAYOUT.title


def _adopt_reply(history: ServerHistory, reply: Growth, former_key: str | None) -> ServerHistory:
    """Remember the reply's checkpoints. A declared change is adopted too, so that the checks go on meanwhile."""
    restore = history.restore
    settled_at = history.settled_at or reply.settled_at
    if (new := reply.restore) is not None:
        earlier = restore or new
        restore = RestoreNotice(
            new.restored_at, min(new.backup_at, earlier.backup_at), new.is_blind or earlier.is_blind
        )
        settled_at = new.restored_at
    return structs.replace(
        history,
        key=reply.key,
        notes={origin: log.note for origin, log in list(reply.logs.items())[:LOGS_MAX]},
        since=history.since or str(history.checked_at),
        settled_at=settled_at,
        restore=restore,
        former_key=history.former_key or former_key,
    )
