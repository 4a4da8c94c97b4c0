"""Verification of the hash chains in a database from CORTEX 4 or its successors.

In `transactions` and `vote_ledger`, `hash` is the hex SHA-256 of `prev_hash` and the row's own columns. The exact input
changed between versions, and `_LOGS` lists the known formats. `merkle_roots` and `vote_merkle_roots` each hold roots
over ranges of rows. A parent node is the SHA-256 of its children's hex text, and an odd last node is paired with
itself.

The chains are unsigned, so they detect only careless edits. Anyone who knew the format could have rewritten a whole
chain, or removed final rows that no root covers.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

import apsw

from cortex.base import limits
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.documents.formats.items import sanitize_label

# IMPORT_OLD_LEAVES_MAX limits the total number of leaves under all Merkle roots.
IMPORT_OLD_CHAIN_ROWS_MAX = 1_000_000
IMPORT_OLD_TENANTS_MAX = 10_000
IMPORT_OLD_ROOTS_MAX = 10_000
IMPORT_OLD_LEAVES_MAX = 4 * IMPORT_OLD_CHAIN_ROWS_MAX

_Row = dict[str, cortex4_facts.Value]
_FIRST = frozenset({"", "GENESIS", "0" * 64})
_EVERY_TENANT = "__global__"
_SHORT_CHARS = 128
_SHORT_BYTES = 1 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainFinding:
    """The result of checking one table: the number of rows checked, the first bad row, and a description.

    If the table could not be checked, `ok` is false, `first_bad` is None and `what` begins with "not checked".
    """

    table: str
    checked: int
    ok: bool
    first_bad: str | None
    what: str


@dataclass(frozen=True, slots=True, kw_only=True)
class _HashFormat:
    """The hash input format of one version. If `of_tenant` is true, each tenant has its own chain."""

    name: str
    of_tenant: bool
    preimages: Callable[[_Row], list[bytes]]


@dataclass(frozen=True, slots=True)
class _Log:
    """A hash-chained table and its table of Merkle roots. The root table's column names begin with `prefix`."""

    table: str
    needed: frozenset[str]
    forms: tuple[_HashFormat, ...]
    roots: str
    prefix: str


@dataclass(slots=True)
class _Walk:
    """The state of a chain check: the last hash overall and per tenant, and the problems so far."""

    before: str | None = None
    of_tenant: dict[str, str] = field(default_factory=dict)
    from_start: bool = True
    checked: int = 0
    bad: int = 0
    first_bad: str | None = None
    why: str = ""
    forms: set[str] = field(default_factory=set)


def check(connection: apsw.Connection) -> list[ChainFinding]:
    findings: list[ChainFinding] = []
    for log in _LOGS:
        columns = set(cortex4_facts.list_columns(connection, log.table))
        chain = _check_chain(connection, log, columns) if columns else None
        if chain is not None:
            findings.append(chain)
        if root_columns := set(cortex4_facts.list_columns(connection, log.roots)):
            findings.append(_check_roots(connection, log, root_columns, chain))
    known = {table for log in _LOGS for table in (log.table, log.roots)}
    others = [table for table in cortex4_facts.list_tables(connection) if table not in known]
    chained = [table for table in others if {"hash", "prev_hash"} <= set(cortex4_facts.list_columns(connection, table))]
    return findings + [
        _make_unchecked_finding(sanitize_label(table), "its hash format is unknown") for table in chained
    ]


def check_votes(rows: Iterable[_Row], *, from_start: bool) -> Iterator[tuple[int, str]]:
    """Yield the index and problem of each bad `vote_ledger` row. The rows may start mid-chain."""
    walk = _Walk(from_start=from_start)
    log = next(log for log in _LOGS if log.table == "vote_ledger")
    return ((index, why) for index, row in enumerate(rows) if (why := _check_row(walk, log, 0, row)))


def compute_root(hashes: Iterable[str]) -> str | None:
    tree = _Tree()
    for leaf in hashes:
        tree.add(leaf)
    return tree.compute_root()


def _make_unchecked_finding(table: str, why: str) -> ChainFinding:
    return ChainFinding(table=table, checked=0, ok=False, first_bad=None, what=f"not checked: {why}")


def _is_id_rowid(connection: apsw.Connection, table: str) -> bool:
    """Check whether `id` is the rowid, so that rows can be looked up without a full scan."""
    keys = connection.execute(
        "SELECT name = 'id' AND upper(type) = 'INTEGER' FROM pragma_table_info(?, 'main') WHERE pk > 0", (table,)
    )
    # A primary key that is not the rowid has its own index.
    indexes = connection.execute("SELECT 1 FROM pragma_index_list(?, 'main') WHERE origin = 'pk'", (table,))
    return keys.fetchall() == [(1,)] and not indexes.fetchall()


def _check_chain(connection: apsw.Connection, log: _Log, columns: set[str]) -> ChainFinding:
    if missing := log.needed - columns:
        return _make_unchecked_finding(log.table, f"it has no column {', '.join(sorted(missing))}")
    if not _is_id_rowid(connection, log.table):
        return _make_unchecked_finding(log.table, "its id is not an integer primary key, so its order is not known")
    walk = _Walk()
    rows = cortex4_facts.read_rows(
        connection,
        log.table,
        sorted(columns & (log.needed | {"tenant_id", "fact_hash", "signature"})),
        bytes_max=limits.CONTENT_BYTES_MAX,
        rest=f"ORDER BY id LIMIT {IMPORT_OLD_CHAIN_ROWS_MAX + 1}",
    )
    for largest, row in rows:
        if walk.checked == IMPORT_OLD_CHAIN_ROWS_MAX:
            return _make_unchecked_finding(log.table, f"it has more than {IMPORT_OLD_CHAIN_ROWS_MAX} rows")
        if len(walk.of_tenant) > IMPORT_OLD_TENANTS_MAX:
            return _make_unchecked_finding(log.table, f"it has more than {IMPORT_OLD_TENANTS_MAX} tenants")
        _check_row(walk, log, largest, row)
    return _summarize_chain(log, walk)


def _summarize_chain(log: _Log, walk: _Walk) -> ChainFinding:
    if not walk.checked:
        return ChainFinding(table=log.table, checked=0, ok=True, first_bad=None, what="it has no rows")
    if not walk.forms:
        return _make_unchecked_finding(log.table, "no row has a hash in a known format, or all rows were changed")
    forms = ", ".join(form.name for form in log.forms if form.name in walk.forms)
    if walk.first_bad is None:
        what = f"every row matches its hash and links to the previous row (format {forms})"
        return ChainFinding(table=log.table, checked=walk.checked, ok=True, first_bad=None, what=what)
    more = f"; {walk.bad - 1} more failed too" if walk.bad > 1 else ""
    what = f"{walk.first_bad} failed the check: {walk.why}{more}"
    return ChainFinding(table=log.table, checked=walk.checked, ok=False, first_bad=walk.first_bad, what=what)


def _check_row(walk: _Walk, log: _Log, largest: int, row: _Row) -> str:
    """Advance the check by one row, and return its problem or "" if it is valid."""
    tenant = _shorten(_to_text(row.get("tenant_id"), "default"))
    stored = _shorten(_to_text(row["hash"]))
    form = _find_hash_format(log, row, stored)
    before = walk.of_tenant.get(tenant) if form and form.of_tenant else walk.before
    if form is None:
        large = largest > limits.CONTENT_BYTES_MAX
        why = f"a column has {largest} bytes" if large else "its hash does not match its columns in any known format"
    else:
        walk.forms.add(form.name)
        why = (
            _find_link_fault(_shorten(_to_text(row["prev_hash"])), before)
            if walk.from_start or before is not None
            else ""
        )
    walk.checked += 1
    # Compare the next row with this row's stored hash. Otherwise one bad row would fail all later rows.
    walk.before = walk.of_tenant[tenant] = stored
    if why:
        walk.bad += 1
        if walk.first_bad is None:
            walk.first_bad = f"row {sanitize_label(_to_text(row['id']))}"
            walk.why = why
    return why


def _find_hash_format(log: _Log, row: _Row, stored: str) -> _HashFormat | None:
    for form in log.forms:
        if any(hashlib.sha256(preimage).hexdigest() == stored for preimage in form.preimages(row)):
            return form
    return None


def _find_link_fault(prev: str, before: str | None) -> str:
    if before is None:
        return "" if prev in _FIRST else "it is the first row, but links to a previous one"
    return "" if prev == before else "it does not link to the previous row: a row was changed, added or removed"


@dataclass(slots=True)
class _Tree:
    """An incremental Merkle tree. Each level stores the left node that is still waiting for its right sibling."""

    waiting: list[str | None] = field(default_factory=list)
    leaves: int = 0

    def add(self, node: str) -> None:
        self.leaves += 1
        for level, left in enumerate(self.waiting):
            if left is None:
                self.waiting[level] = node
                return
            self.waiting[level] = None
            node = _hash_pair(left, node)
        self.waiting.append(node)

    def compute_root(self) -> str | None:
        node: str | None = None
        for level, left in enumerate(self.waiting):
            if node is None:
                # Below the top level, a last node without a sibling is paired with itself.
                top = level == len(self.waiting) - 1
                node = left if left is None or top else _hash_pair(left, left)
            else:
                node = _hash_pair(node if left is None else left, node)
        return node


def _hash_pair(left: str, right: str) -> str:
    return hashlib.sha256((left + right).encode("utf-8", "surrogateescape")).hexdigest()


def _check_roots(connection: apsw.Connection, log: _Log, columns: set[str], chain: ChainFinding | None) -> ChainFinding:
    start, end, count = (f"{log.prefix}_{name}" for name in ("start_id", "end_id", "count"))
    if missing := {"id", "root_hash", start, end} - columns:
        return _make_unchecked_finding(log.roots, f"it has no column {', '.join(sorted(missing))}")
    if chain is None or chain.what.startswith("not checked"):
        return _make_unchecked_finding(log.roots, f"it covers {log.table}, which could not be checked")
    wanted = sorted(columns & {"id", "root_hash", "tenant_id", start, end, count})
    rest = f"LIMIT {IMPORT_OLD_ROOTS_MAX + 1}"
    rows = [row for _, row in cortex4_facts.read_rows(connection, log.roots, wanted, bytes_max=_SHORT_BYTES, rest=rest)]
    if len(rows) > IMPORT_OLD_ROOTS_MAX:
        return _make_unchecked_finding(log.roots, f"it has more than {IMPORT_OLD_ROOTS_MAX} rows")
    remaining = IMPORT_OLD_LEAVES_MAX
    bad: list[tuple[str, str]] = []
    for row in rows:
        leaves, fault = _check_root(connection, log, row, remaining)
        remaining -= leaves
        if remaining < 0:
            return _make_unchecked_finding(
                log.roots, f"its roots cover more than {IMPORT_OLD_LEAVES_MAX} rows in total"
            )
        if fault:
            bad.append((f"row {sanitize_label(_to_text(row['id']))}", fault))
    if not bad:
        what = "every root matches its rows" if rows else "it has no rows"
        return ChainFinding(table=log.roots, checked=len(rows), ok=True, first_bad=None, what=what)
    more = f"; {len(bad) - 1} more failed too" if len(bad) > 1 else ""
    what = f"{bad[0][0]} failed the check: {bad[0][1]}{more}"
    return ChainFinding(table=log.roots, checked=len(rows), ok=False, first_bad=bad[0][0], what=what)


def _check_root(connection: apsw.Connection, log: _Log, row: _Row, remaining: int) -> tuple[int, str]:
    """Verify one Merkle root. Return the number of rows read and the problem ("" if the root is valid)."""
    first = row[f"{log.prefix}_start_id"]
    last = row[f"{log.prefix}_end_id"]
    if not isinstance(first, int) or not isinstance(last, int) or first > last:
        return 0, "it has no valid range of rows"
    tenant = _to_text(row.get("tenant_id"), _EVERY_TENANT)
    all_tenants = _Tree()
    one_tenant = _Tree()
    for stored, of_tenant in _read_leaves(connection, log.table, (first, last), remaining):
        all_tenants.add(stored)
        if of_tenant == tenant:
            one_tenant.add(stored)
    stored_root = _to_text(row["root_hash"])
    count = row.get(f"{log.prefix}_count")
    # Some versions computed roots over all tenants, and others over a single tenant.
    trees = [tree for tree in (all_tenants, one_tenant) if tree.leaves and tree.compute_root() == stored_root]
    if not trees:
        return all_tenants.leaves, "its root does not match the rows that it covers"
    if isinstance(count, int) and all(tree.leaves != count for tree in trees):
        return all_tenants.leaves, f"it claims {count} rows but covers {trees[0].leaves}"
    return all_tenants.leaves, ""


def _read_leaves(
    connection: apsw.Connection, table: str, ids: tuple[int, int], remaining: int
) -> Iterator[tuple[str, str | None]]:
    columns = [name for name in ("hash", "tenant_id") if name in cortex4_facts.list_columns(connection, table)]
    rest = f"WHERE id BETWEEN {ids[0]} AND {ids[1]} ORDER BY id LIMIT {remaining + 1}"
    for _, row in cortex4_facts.read_rows(connection, table, columns, bytes_max=_SHORT_BYTES, rest=rest):
        yield _to_text(row["hash"]), cortex4_facts.to_text(row.get("tenant_id"))


def _to_text(value: cortex4_facts.Value, default: str = "") -> str:
    text = cortex4_facts.to_text(value)
    return default if text is None else text


def _shorten(text: str) -> str:
    """Replace long text with its hash, so that it can be compared without keeping it in memory."""
    return text if len(text) <= _SHORT_CHARS else hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()


def _join_fields(separator: str, *parts: str) -> bytes:
    return separator.join(parts).encode("utf-8", "surrogateescape")


def _get_transaction_fields(row: _Row) -> tuple[str, ...]:
    prev = _to_text(row["prev_hash"]) or "GENESIS"
    return (prev, *(_to_text(row[name]) for name in ("project", "action", "detail", "timestamp")))


def _encode_tenant_transaction(row: _Row) -> list[bytes]:
    tenant = _to_text(row.get("tenant_id"), "default")
    return [_join_fields("\0", *begin, tenant, *_get_transaction_fields(row)) for begin in ((), ("v3",))]


def _encode_plain_vote(row: _Row) -> list[bytes]:
    names = ("prev_hash", "fact_id", "agent_id", "vote", "vote_weight", "timestamp")
    # SQLite stores a weight of 1 as 1.0, and JSON tools write 1.0 as 1. The hash may have used either form.
    weight = row["vote_weight"]
    weights: list[cortex4_facts.Value] = [weight]
    if isinstance(weight, int | float) and abs(weight) <= limits.SEQ_MAX and weight == int(weight):
        weights.append(float(weight) if isinstance(weight, int) else int(weight))
    return [
        _join_fields(":", *(_to_text(one if name == "vote_weight" else row[name]) for name in names)) for one in weights
    ]


def _get_vote_fields(row: _Row) -> dict[str, object]:
    names = ("tenant_id", "prev_hash", "fact_id", "agent_id", "vote", "vote_weight", "timestamp")
    values = {name: row.get(name) for name in names}
    return {name: cortex4_facts.to_text(value) if isinstance(value, bytes) else value for name, value in values.items()}


def _encode_tenant_vote(row: _Row) -> list[bytes]:
    # Callers passed the vote as either a number or a string, so try both.
    fields = _get_vote_fields(row)
    return [
        json.dumps(fields | {"vote": vote}, sort_keys=True).encode() for vote in (fields["vote"], _to_text(row["vote"]))
    ]


def _encode_bound_vote(row: _Row) -> bytes:
    fields = _get_vote_fields(row) | {
        "schema": "vote_ledger_v2",
        "fact_hash": _to_text(row.get("fact_hash")),
        "vote": _to_text(row["vote"]),
        "signature": _to_text(row.get("signature")),
    }
    return json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()


_LOGS = (
    _Log(
        table="transactions",
        needed=frozenset({"id", "project", "action", "detail", "prev_hash", "hash", "timestamp"}),
        forms=(
            _HashFormat(
                name="1, with colons",
                of_tenant=False,
                preimages=lambda row: [_join_fields(":", *_get_transaction_fields(row))],
            ),
            _HashFormat(
                name="2, with NUL",
                of_tenant=False,
                preimages=lambda row: [_join_fields("\0", *_get_transaction_fields(row))],
            ),
            _HashFormat(name="3, with the tenant", of_tenant=True, preimages=_encode_tenant_transaction),
        ),
        roots="merkle_roots",
        prefix="tx",
    ),
    _Log(
        table="vote_ledger",
        needed=frozenset({"id", "fact_id", "agent_id", "vote", "vote_weight", "prev_hash", "hash", "timestamp"}),
        forms=(
            _HashFormat(name="1, with colons", of_tenant=False, preimages=_encode_plain_vote),
            _HashFormat(name="2, JSON with the tenant", of_tenant=True, preimages=_encode_tenant_vote),
            _HashFormat(
                name="3, JSON with the fact's hash", of_tenant=True, preimages=lambda row: [_encode_bound_vote(row)]
            ),
        ),
        roots="vote_merkle_roots",
        prefix="vote",
    ),
)
