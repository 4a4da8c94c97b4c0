"""Verification of the fact texts that votes refer to, against the ledger and the stored facts."""

import hmac
from dataclasses import dataclass
from itertools import batched
from typing import Any, NamedTuple

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Invalid
from cortex.ledger.encoding import compute_fact_digest
from cortex.ledger.findings import Findings
from cortex.memory.facts import change_order, lookup
from cortex.trust.texts.fact_texts import Erasures
from cortex.trust.votes import events
from cortex.trust.votes.events import FactResolved


class _Claim(NamedTuple):
    """The fact text that a vote or resolution claims to be about."""

    event_id: str
    fact: str
    digest: bytes
    author: str | None
    reason: bytes | None


_LEAVES = (
    "SELECT id, kind, fact_id, fact_digest, author, reason_digest, event_id, event FROM vote_ledger NOT INDEXED"
    " WHERE kind IN ('vote', 'resolve') AND id > ? ORDER BY id"
)

_RECORDED = (
    f"SELECT t.actor, r.fact_id, r.salt, {lookup.FIELD_COLUMNS} FROM transactions AS t LEFT JOIN revision AS r"
    " ON r.log = t.log AND r.idx = t.idx WHERE t.subject = ? AND t.digest = ? AND t.rev IS NOT NULL"
    " ORDER BY t.log, t.idx"
)


@dataclass(frozen=True, slots=True)
class VotedTextsChecked:
    """Counts of the distinct `texts` compared, the vote reasons `given` in the log, and the reasons still `held`."""

    texts: int = 0
    held: int = 0
    given: int = 0
    # The number of voted texts that have not yet arrived from the node that stored them.
    absent: int = 0


def check(tx: Tx, origin: str, findings: Findings, *, since: int, progress: Progress) -> VotedTextsChecked:
    """Check the texts and reasons that the log's leaves refer to, starting at index `since`.

    If `since` is 0, also check that every stored reason has a leaf. A reason may be missing, because a ballot can be
    submitted with only the reason's digest.
    """
    # Store hashes, since the texts of a million votes would take a lot of memory.
    seen: set[int] = set()
    texts: set[int] = set()
    absent: set[int] = set()
    erased = Erasures(tx, whole=since == 0)
    stored_count = reason_count = done = 0
    total = query_integer(tx, "SELECT size FROM vote_log") - since
    rows: Any = tx.execute(_LEAVES, (since,))
    for chunk in batched(rows, limits.TEXT_CHUNK_LEAVES):
        for row in chunk:
            claim = _parse_claim(row)
            if claim is None:
                continue
            mark = hash((claim.fact, claim.digest, claim.author))
            stored = _read_reason(tx, claim) if claim.reason is not None or row[1] == "resolve" else None
            stored_count += stored is not None
            reason_count += claim.reason is not None
            problems = (
                None if mark in seen else _check_text(tx, claim, erased, texts, absent),
                None if stored is None else _check_reason(claim, stored, erased),
            )
            seen.add(mark)
            for problem in filter(None, problems):
                findings.add(*problem, origin=origin, entry=row[0] - 1)
        done += len(chunk)
        progress(done, total, "voted facts")
    if since == 0:
        for (event_id,) in tx.execute(_UNRECORDED):
            findings.add("REASON_CHANGED", f"the reason of {event_id} has no entry in the vote ledger", origin=origin)
    return VotedTextsChecked(len(texts), stored_count, reason_count, len(absent))


def _parse_claim(row: tuple[Any, ...]) -> _Claim | None:
    """Return a leaf's claim, or None if the event is malformed. The integrity pass reports such events."""
    _, kind, fact, digest, author, reason, event_id, encoded = row
    if kind == "vote":
        return None if digest is None else _Claim(event_id, fact, digest, author, reason)
    try:
        event = events.decode(kind, (encoded or "").encode())
    except Invalid:
        return None
    if not isinstance(event, FactResolved):
        return None
    reason_digest = None if event.reason_digest is None else bytes.fromhex(event.reason_digest)
    return _Claim(event_id, event.fact, bytes.fromhex(event.fact_digest), None, reason_digest)


def _check_text(tx: Tx, claim: _Claim, erased: Erasures, texts: set[int], absent: set[int]) -> tuple[str, str] | None:
    """Return the problem with a voted text, if any. Add it to `texts`, or to `absent` if it has not arrived."""
    rows: list[Any] = tx.execute(_RECORDED, (claim.fact, claim.digest)).fetchall()
    if not rows:
        if query_value(tx, "SELECT cluster FROM member") is None and not change_order.is_merged(tx):
            return _explain_unrecorded(tx, claim)
        # Votes and facts replicate separately, so the text may be in transit, or lost with its node.
        absent.add(hash((claim.fact, claim.digest)))
        return None
    if claim.author is not None and claim.author not in {row[0] for row in rows}:
        return "FACT_CHANGED", f"fact {claim.fact} is by {rows[0][0]}, but the vote names {claim.author}"
    for _, holder, salt, *fields in rows:
        if holder is None:
            if claim.fact not in erased:
                return "FACT_MISSING", f"the revision of fact {claim.fact} that was voted on is missing"
            continue
        texts.add(hash((claim.fact, claim.digest)))
        if holder != claim.fact or not _matches_digest(salt, fields, claim.digest):
            return "FACT_CHANGED", f"fact {claim.fact}: its text or a field is not what was voted on"
    return None


def _explain_unrecorded(tx: Tx, claim: _Claim) -> tuple[str, str]:
    if query_value(tx, "SELECT 1 FROM transactions WHERE subject = ? AND kind = 'fact'", (claim.fact,)) is None:
        return "FACT_MISSING", f"fact {claim.fact} was voted on but is not in the ledger"
    return "FACT_CHANGED", f"fact {claim.fact} never had the text that was voted on"


def _matches_digest(salt: bytes, fields: list[Any], digest: bytes) -> bool:
    try:
        return hmac.compare_digest(compute_fact_digest(salt, fields), digest)
    except TypeError, AttributeError:
        return False  # a field has the wrong type


def _read_reason(tx: Tx, claim: _Claim) -> tuple[Any, ...] | None:
    row: Any = tx.execute("SELECT fact, salt, reason FROM vote_reason WHERE event_id = ?", (claim.event_id,)).fetchone()
    return None if row is None else tuple(row)


def _check_reason(claim: _Claim, stored: tuple[Any, ...], erased: Erasures) -> tuple[str, str] | None:
    fact, salt, reason = stored
    if fact != claim.fact or claim.reason != events.compute_reason_digest(salt, reason):
        return "REASON_CHANGED", f"the reason of {claim.event_id} is not the one that was recorded"
    if fact in erased:
        return "REASON_CHANGED", f"fact {fact} was forgotten, but the reason of {claim.event_id} is still stored"
    return None


_UNRECORDED = (
    "SELECT v.event_id FROM vote_reason AS v NOT INDEXED WHERE NOT EXISTS (SELECT 1 FROM vote_ledger AS l"
    " WHERE l.event_id = v.event_id AND (l.reason_digest IS NOT NULL OR l.kind = 'resolve'))"
    f" ORDER BY v.event_id LIMIT {limits.FINDINGS_PER_CODE_MAX}"
)
