"""Verification of fact texts. Each ledger entry is checked against its fact, and each fact against its entry."""

import hmac
from collections.abc import Iterable
from functools import lru_cache, partial
from typing import Any, NamedTuple, Protocol

from cortex.base import limits
from cortex.base.ids import to_hex
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_integer, query_value
from cortex.ledger.encoding import REVISION_KINDS, compute_fact_digest
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.findings import Findings
from cortex.memory.changes import facts
from cortex.memory.facts import change_order, lookup, marks

# The size of the cache of compared facts. It avoids repeating the merge rule check for each entry of a fact.
COMPARED_FACTS_KEPT = 50_000


class _Entry(NamedTuple):
    """A ledger entry, joined with its revision (if stored), that revision's retirement, and its predecessor."""

    log: int
    idx: int
    kind: str
    subject: str | None
    project: str | None
    rev: str | None
    parent: str | None
    digest: bytes | None
    actor: str
    ts: str
    row: int | None
    fact_id: str
    held_project: str | None
    held_rev: str
    held_parent: str | None
    held_actor: str
    recorded_at: str
    retired_at: str | None
    number: int
    salt: bytes
    ended_parent: str | None
    ended_ts: str | None
    before_number: int | None
    before_log: int | None
    before_idx: int | None
    fact_project: int | None
    own_project: int | None
    tail: str | None
    grams: str | None
    fingerprint: int
    retired_log: int | None
    retired_idx: int | None
    said: dict[str, Any]


_ENTRIES = f"""
SELECT t.log, t.idx, t.kind, t.subject, t.project, t.rev, t.parent, t.digest, t.actor, t.ts,
       r.id, r.fact_id, p.name, r.rev, r.parent, r.actor, r.recorded_at, r.retired_at, r.number, r.salt,
       e.parent, e.ts, b.number, b.retired_log, b.retired_idx, f.project_id, r.project_id, f.tail, r.grams,
       r.fingerprint, r.retired_log, r.retired_idx, {lookup.FIELD_COLUMNS}
FROM transactions AS t
LEFT JOIN revision AS r ON r.log = t.log AND r.idx = t.idx
LEFT JOIN project AS p ON p.id = r.project_id
LEFT JOIN fact AS f ON f.id = r.fact_id
LEFT JOIN transactions AS e ON e.log = r.retired_log AND e.idx = r.retired_idx AND e.kind IN ('revise', 'retract')
LEFT JOIN revision AS b ON b.rev = t.parent
"""
_SINCE = f"{_ENTRIES} WHERE t.log = ? AND t.idx > ? ORDER BY t.idx"
_OF_FACT = f"{_ENTRIES} WHERE t.subject = ? AND t.kind IN {(*REVISION_KINDS, 'retract')}"


def _parse_entry(row: tuple[Any, ...]) -> _Entry:
    fields = dict(zip(FACT_FIELDS, row[-len(FACT_FIELDS) :], strict=True))
    return _Entry._make((*row[: -len(FACT_FIELDS)], fields))


class _Rule(Protocol):
    """The rule that derives a revision's number, retirement and project from the ledger entries."""

    def check_entry(self, entry: _Entry) -> tuple[str, str] | None:
        """Return a finding code and message if the entry's fact breaks the rule, else None."""


def _choose_rule(tx: Tx) -> _Rule:
    return _ManyWriters(tx) if change_order.is_merged(tx) else _OneWriter(tx)


class _ManyWriters:
    """The rule for a merged database: a fact's rows must match what the merge rule derives from all its entries."""

    def __init__(self, tx: Tx) -> None:
        from cortex.sync.replication import rule  # a single node never loads it

        self._compare = lru_cache(COMPARED_FACTS_KEPT)(partial(rule.find_deviation, tx, rule.Renames(tx)))

    def check_entry(self, entry: _Entry) -> tuple[str, str] | None:
        deviation = self._compare(entry.subject)
        return None if deviation is None else ("FACT_CHANGED", f"fact {entry.subject}: {deviation}")


class _OneWriter:
    """The rule for sequential logs: each entry is checked only against its neighbours."""

    def __init__(self, tx: Tx) -> None:
        self._tx = tx
        rows = tx.execute("SELECT log, idx, subject, project FROM transactions WHERE kind = 'rename' ORDER BY log, idx")
        self._renames: dict[object, list[tuple[tuple[Any, Any], object]]] = {}
        for log, idx, old, new in rows:
            self._renames.setdefault(old, []).append(((log, idx), new))

    def check_entry(self, entry: _Entry) -> tuple[str, str] | None:
        if entry.kind == "erase":
            if query_value(self._tx, "SELECT erased_at FROM fact WHERE id = ?", (entry.subject,)) != entry.ts:
                return (
                    "FACT_CHANGED",
                    f"fact {entry.subject}: the ledger erased it at {entry.ts}, but its row does not match",
                )
            return None
        if entry.kind == "retract" or entry.row is None:
            return _check_ended(entry)
        named = (
            ("its project", entry.held_project, self._find_project(entry)),
            ("its revision number", entry.number, _compute_revision_number(entry)),
        )
        return _compare_fields(entry, named) or _check_retired(entry) or _check_ended(entry)

    def _find_project(self, entry: _Entry) -> str | None:
        name: object = entry.project
        at = (entry.log, entry.idx)
        while following := [rename for rename in self._renames.get(name, ()) if rename[0] > at]:
            at, name = following[0]
        assert name is None or isinstance(name, str)
        return name


class Erasures:
    """The set of erased facts. It includes facts that a peer forgot, even if the entry has not arrived yet.

    With `whole`, the facts are read from the table itself, because an index could have been tampered with.
    """

    def __init__(self, tx: Tx, *, whole: bool) -> None:
        self._tx = tx
        self._all = {fact for (fact,) in tx.execute(_ERASED.format("NOT INDEXED"))} if whole else None

    def __contains__(self, fact: str | None) -> bool:
        if self._all is not None:
            recorded = fact in self._all
        else:
            recorded = query_value(self._tx, f"{_ERASED.format('')} AND subject = ?", (fact,)) is not None
        return recorded or query_value(self._tx, f"{_AWAITED} AND fact_id = ?", (fact,)) is not None


_MERGED = "(SELECT seen FROM member) IS NOT NULL"
_AWAITED = f"SELECT fact_id FROM awaited_erase WHERE {_MERGED}"
_ERASED = "SELECT subject FROM transactions {} WHERE kind = 'erase'"


def check(tx: Tx, findings: Findings, *, since: dict[int, int], progress: Progress) -> tuple[int, int]:
    """Check each log from its entry in `since` onwards. Return the numbers of revisions and erasures seen.

    If `since` is empty, check all entries, and also that every stored fact has an entry.
    """
    rule = _choose_rule(tx)
    erasures = Erasures(tx, whole=not since)
    revisions = erased = done = 0
    total = query_integer(tx, "SELECT coalesce(sum(size), 0) FROM ledger_log") - sum(since.values())
    logs: list[Any] = tx.execute("SELECT id, origin FROM ledger_log ORDER BY id").fetchall()
    for log, origin in logs:
        last = since.get(log, 0) - 1
        for row in tx.execute(_SINCE, (log, last)):
            entry = _parse_entry(row)
            problem = _check_entry(tx, entry, rule, erasures)
            if problem is not None:
                findings.add(*problem, origin=origin, entry=entry.idx)
            revisions += entry.row is not None
            erased += entry.kind == "erase"
            done += 1
            if done % limits.TEXT_CHUNK_LEAVES == 0 or done == total:
                progress(done, total, "facts")
    if not since:
        _check_unrecorded(tx, findings, revisions)
    return revisions, erased


def is_recorded(tx: Tx, fact_id: str) -> bool:
    """Check whether one fact matches its ledger entries. This does not verify the ledger itself."""
    rule = _choose_rule(tx)
    erasures = Erasures(tx, whole=False)
    entries = [_parse_entry(row) for row in tx.execute(_OF_FACT, (fact_id,))]
    stored = query_integer(tx, "SELECT count(*) FROM revision WHERE fact_id = ?", (fact_id,))
    return stored == sum(entry.row is not None for entry in entries) and not any(
        _check_entry(tx, entry, rule, erasures) for entry in entries
    )


def _check_entry(tx: Tx, entry: _Entry, rule: _Rule, erasures: Erasures) -> tuple[str, str] | None:
    if entry.kind in REVISION_KINDS:
        try:
            return _check_recorded(entry, erasures) or rule.check_entry(entry)
        except TypeError, AttributeError:
            return "FACT_CHANGED", f"fact {entry.subject}: a field has the wrong type"
    if entry.kind == "retract":
        return rule.check_entry(entry)
    if entry.kind == "erase":
        return _check_erased(tx, entry) or rule.check_entry(entry)
    if entry.kind == "import" and not marks.is_mark(entry.kind, entry.subject):
        return _check_import(tx, entry)
    return None


def _check_recorded(entry: _Entry, erasures: Erasures) -> tuple[str, str] | None:
    if entry.row is None:
        return None if entry.subject in erasures else ("FACT_MISSING", f"a revision of fact {entry.subject} is missing")
    if entry.fact_project is None:
        return "FACT_MISSING", f"the row of fact {entry.subject} is missing"
    backward = to_hex(entry.fact_id)[::-1]
    named = (
        ("its id", entry.fact_id, entry.subject),
        ("its revision id", entry.held_rev, entry.rev),
        ("its parent revision", entry.held_parent, entry.parent),
        ("its author", entry.held_actor, entry.actor),
        ("its recording time", entry.recorded_at, entry.ts),
        ("its project id", entry.own_project, entry.fact_project),
        ("its short-id index value", entry.tail or backward, backward),
    )
    if (difference := _compare_fields(entry, named)) is not None:
        return difference
    if not hmac.compare_digest(compute_fact_digest(entry.salt, entry.said.values()), entry.digest or b""):
        return "FACT_CHANGED", f"fact {entry.subject}: its text or a field differs from what was recorded"
    if _compute_derived_columns(entry) != (entry.grams, entry.fingerprint):
        return (
            "FACT_CHANGED",
            f"fact {entry.subject}: its n-grams or duplicate key do not match its text",
        )
    return None


def _compare_fields(entry: _Entry, named: Iterable[tuple[str, object, object]]) -> tuple[str, str] | None:
    for label, stored, recorded in named:
        if stored != recorded:
            return "FACT_CHANGED", f"fact {entry.subject}: {label} is {stored}, but the ledger entry has {recorded}"
    return None


def _check_retired(entry: _Entry) -> tuple[str, str] | None:
    if entry.retired_at != entry.ended_ts or (entry.ended_ts is not None and entry.ended_parent != entry.rev):
        return "FACT_CHANGED", f"fact {entry.subject}: no ledger entry matches its retirement at {entry.retired_at}"
    if entry.retired_at is None and (entry.retired_log, entry.retired_idx) != (None, None):
        return "FACT_CHANGED", f"fact {entry.subject}: it is current, but its row names an entry that retired it"
    return None


def _compute_derived_columns(entry: _Entry) -> tuple[str | None, int]:
    assert entry.own_project is not None
    fields = entry.said
    duplicate_key = facts.compute_duplicate_key(
        entry.own_project, fields["type"], fields["key"], fields["thread"], fields["seq"], fields["content"]
    )
    return facts.compute_grams(fields["content"], fields["key"], fields["tags"]), duplicate_key


def _compute_revision_number(entry: _Entry) -> int:
    if entry.kind == "fact":
        return 1
    return entry.number if entry.before_number is None else entry.before_number + 1


def _check_ended(entry: _Entry) -> tuple[str, str] | None:
    """Check the revision that a `revise` or `retract` entry retired, if it is still stored."""
    if entry.before_number is None or (entry.before_log, entry.before_idx) == (entry.log, entry.idx):
        return None
    if entry.kind == "restore" and entry.before_log is not None:
        return None  # The retraction's own entry checks the row.
    return (
        "FACT_CHANGED",
        f"fact {entry.subject}: this entry retired revision {entry.before_number}, but its row does not match",
    )


def _check_erased(tx: Tx, entry: _Entry) -> tuple[str, str] | None:
    if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ?", (entry.subject,)):
        return "FACT_CHANGED", f"fact {entry.subject} was erased but is still stored"
    return None


def _check_import(tx: Tx, entry: _Entry) -> tuple[str, str] | None:
    row = tx.execute("SELECT salt, digest FROM import_run WHERE id = ?", (entry.subject,)).fetchone()
    if row is None:
        if change_order.is_merged(tx) and not query_value(
            tx, "SELECT active FROM ledger_log WHERE id = ?", (entry.log,)
        ):
            return None  # the import's row exists only on the node that read the file
        return "FACT_MISSING", f"the row of import {entry.subject} is missing"
    if not hmac.compare_digest(hmac.digest(row[0], row[1], "sha256"), entry.digest or b""):
        return "FACT_CHANGED", f"import {entry.subject}: its file is not the one that was recorded"
    return None


def _check_unrecorded(tx: Tx, findings: Findings, matched: int) -> None:
    """Report rows that have no ledger entry. Indexes are bypassed, since a tampered index could hide rows."""
    stored = query_integer(tx, "SELECT count(*) FROM revision NOT INDEXED")
    if stored != matched:
        findings.add("FACT_CHANGED", f"{stored} revisions are stored, but only {matched} have a ledger entry")
    for code, template, query in _UNRECORDED:
        for (subject,) in tx.execute(f"{query} LIMIT {limits.FINDINGS_PER_CODE_MAX}"):
            findings.add(code, template.format(subject))


_UNRECORDED = (
    (
        "FACT_CHANGED",
        "a revision of fact {} has no ledger entry",
        (
            "SELECT r.fact_id FROM revision AS r NOT INDEXED WHERE NOT EXISTS (SELECT 1 FROM transactions AS t"
            f" WHERE t.log = r.log AND t.idx = r.idx AND t.kind IN {REVISION_KINDS})"
        ),
    ),
    (
        "FACT_CHANGED",
        "fact {} has no ledger entry",
        (
            "SELECT f.id FROM fact AS f NOT INDEXED WHERE NOT EXISTS (SELECT 1 FROM transactions AS t"
            f" WHERE t.subject = f.id AND (t.kind IN ('fact', 'erase') OR t.kind IN {REVISION_KINDS} AND {_MERGED}))"
        ),
    ),
    (
        "FACT_CHANGED",
        "import {} has no ledger entry",
        (
            "SELECT i.id FROM import_run AS i NOT INDEXED WHERE NOT EXISTS (SELECT 1 FROM transactions AS t"
            " WHERE t.log = i.log AND t.idx = i.idx AND t.subject = i.id AND t.kind = 'import')"
        ),
    ),
    (
        "FACT_MISSING",
        "fact {} is marked as erased, but the ledger has no erase entry for it",
        (
            "SELECT f.id FROM fact AS f NOT INDEXED WHERE f.erased_at IS NOT NULL AND NOT EXISTS"
            " (SELECT 1 FROM transactions AS t WHERE t.subject = f.id AND t.kind = 'erase')"
            f" AND f.id NOT IN ({_AWAITED})"
        ),
    ),
)
