"""Records of which API key wrote each ledger entry. They are stored outside the ledger.

Each record covers consecutive entries of one origin and contains the hash of the last one. The records form a hash
chain, and this node signs the chain's length and hash. Each signed head replaces the previous one, so the database
holds no signature for a shorter chain.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt, Invalid
from cortex.ledger import chain, checkpoint
from cortex.ledger.findings import Findings
from cortex.ledger.node_key import NodeKey

_HEADER = "cortex-attribution/v1"
_SIZE_DIGITS_MAX = 19
_CODE = "KEY_RECORD"
_COLUMNS = "seq, origin, first, last, entry_hash, key_id, key_name, synced"
# A record no longer applies if `cluster rejoin` has replaced its entries.
_COVERING = """
SELECT a.first, a.last, a.key_id, a.key_name, a.synced FROM attribution AS a
WHERE a.origin = ?1 AND a.last >= ?2 AND a.entry_hash = (
    SELECT t.hash FROM ledger_log AS l JOIN transactions AS t ON t.log = l.id WHERE l.origin = ?1 AND t.idx = a.last)
ORDER BY a.last"""
_APPEND_STATE = (
    "SELECT attribution_head, (SELECT origin FROM ledger_log WHERE active = 1),"
    " (SELECT ifnull(max(seq), 0) FROM attribution) FROM file_state"
)


class UsedKey(NamedTuple):
    """An API key. `synced` means that the entries were created on a device, which uploaded them with this key."""

    id: str
    name: str
    synced: bool = False


class KeySpan(NamedTuple):
    """The entries `first` to `last` of an origin, and their API key."""

    origin: str
    first: int
    last: int
    key: UsedKey


class ChainHead(NamedTuple):
    """The number of records, and the hash of their chain in hex."""

    size: int = 0
    hash: str = ""


def read_key(tx: Tx, key_id: str, *, synced: bool = False) -> UsedKey:
    return UsedKey(key_id, str(query_value(tx, "SELECT name FROM api_key WHERE id = ?", (key_id,)) or key_id), synced)


def append(tx: Tx, spans: Sequence[KeySpan], node_key: NodeKey) -> None:
    """Record spans of stored entries and sign the new head. The active log must belong to `node_key`."""
    if not spans:
        return
    state: Any = tx.execute(_APPEND_STATE).fetchone()
    note, origin, last_seq = state
    signer = node_key.load_signer(origin)
    try:
        size, hashed = _recognize_head(note, signer) or _read_head(tx)
    except Corrupt, Invalid:
        # Allow the write, but break the chain for good, so that the new signature does not hide the tampering.
        size = 0
        hashed = "broken"
    size = max(size, last_seq)
    for span in _merge_adjacent(spans):
        entry_hash = query_value(
            tx,
            "SELECT t.hash FROM ledger_log AS l JOIN transactions AS t ON t.log = l.id WHERE l.origin = ? AND idx = ?",
            (span.origin, span.last),
        )
        size += 1
        row = (size, span.origin, span.first, span.last, entry_hash, span.key.id, span.key.name, int(span.key.synced))
        tx.execute(f"INSERT INTO attribution ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
        hashed = _extend_chain(hashed, row)
    tx.execute("UPDATE file_state SET attribution_head = ?", (_sign_head(ChainHead(size, hashed), signer),))


@lru_cache(maxsize=1)  # the next append starts from this head, unless another process writes first
def _sign_head(head: ChainHead, signer: checkpoint.Signer) -> str:
    return checkpoint.sign_text(f"{_HEADER} {head.size} {head.hash}\n", signer)


def _recognize_head(note: str | None, signer: checkpoint.Signer) -> ChainHead | None:
    """Return the note's head if `signer` signed it. Ed25519 is deterministic, and signing is faster than verifying."""
    head = _parse_head((note or "").partition("\n")[0])
    return head if head is not None and _sign_head(head, signer) == note else None


def _parse_head(text: str) -> ChainHead | None:
    match text.split():
        case [header, size, hashed] if header == _HEADER and size.isdecimal() and len(size) <= _SIZE_DIGITS_MAX:
            return ChainHead(int(size), hashed)
    return None


def list_spans(tx: Tx, origin: str, first: int, last: int) -> Iterator[KeySpan]:
    """Yield the spans that overlap the entries `first` to `last`, clipped to that range."""
    rows: Any = tx.execute(_COVERING, (origin, first))
    for start, end, key_id, name, synced in rows:
        if start <= last:
            yield KeySpan(origin, max(start, first), min(end, last), UsedKey(key_id, name, bool(synced)))
        if end >= last:
            return


def find_key(tx: Tx, origin: str, idx: int) -> UsedKey | None:
    """Return an entry's API key, or None if the entry was written locally or before keys were recorded."""
    return next((span.key for span in list(list_spans(tx, origin, idx, idx))), None)


def check(tx: Tx, findings: Findings, remembered: ChainHead, *, incremental: bool) -> ChainHead:
    """Compare the records with their signed head and with the last verification. Return the computed head."""
    size, hashed = remembered if incremental else ChainHead()
    is_continued = size == remembered.size
    for row in tx.execute(f"SELECT {_COLUMNS} FROM attribution WHERE ?1 = 0 OR seq > ?1 ORDER BY seq", (size,)):
        size = size + 1
        hashed = _extend_chain(hashed, row)
        is_continued = is_continued or (size, hashed) == remembered
    try:
        signed = _read_head(tx)
    except (Corrupt, Invalid) as error:
        findings.add(_CODE, f"the head of the API key records is not signed by this database's log: {error.message}")
        return ChainHead(size, hashed)
    if signed.size != size:
        findings.add(_CODE, f"the database has {size} API key records, but {signed.size} were signed")
    elif signed.hash != hashed:
        findings.add(_CODE, "an API key record differs from the one that was signed")
    elif not is_continued:
        findings.add(_CODE, f"the {remembered.size} API key records of the last verification were changed or removed")
    return ChainHead(size, hashed)


def _extend_chain(hashed: str, row: tuple[object, ...]) -> str:
    return hashlib.sha256(hashed.encode() + msgspec.json.encode(row)).hexdigest()


def _merge_adjacent(spans: Iterable[KeySpan]) -> list[KeySpan]:
    merged: list[KeySpan] = []
    for span in spans:
        if merged and (merged[-1].origin, merged[-1].last + 1, merged[-1].key) == (span.origin, span.first, span.key):
            merged[-1] = merged[-1]._replace(last=span.last)
        else:
            merged.append(span)
    return merged


def _read_head(tx: Tx) -> ChainHead:
    """Return the signed head. Raises Corrupt unless the active log or one of its predecessors signed it."""
    note = query_value(tx, "SELECT attribution_head FROM file_state")
    if note is None:
        return ChainHead()
    signers = {line.name for line in checkpoint.split_note(str(note))[1]}
    vkey = next((log.vkey for log in _list_own_logs(tx) if log.origin in signers), None)
    head = _parse_head(checkpoint.verify_text(str(note), [vkey] if vkey else []))
    if head is None:
        raise Corrupt("the signed text is not the head of the API key records", chain.EDITED)
    return head


def _list_own_logs(tx: Tx) -> Iterator[chain.LogState]:
    """Yield the active log, then its predecessors. Other logs belong to other nodes, whose keys are not trusted."""
    log = chain.find_active_log(tx)
    seen = set[int]()
    while log is not None and log.id not in seen:
        yield log
        seen.add(log.id)
        parent = query_value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (log.id,))
        log = None if parent is None else chain.find_log(tx, str(parent).partition(" ")[0])
