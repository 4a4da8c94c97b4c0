"""The subscriber's copy of a project: ordinary facts, each with a row for the publisher's proof."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from cortex.base import ids, limits, times
from cortex.base.subscribed_projects import ACTOR, PREFIX
from cortex.db.connect import Tx, insert_rows, query_integer, query_value
from cortex.errors import NotFound
from cortex.ledger import encoding, proof
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import COPY_OUTDATED
from cortex.memory.changes import bulk_insert, facts
from cortex.memory.facts import lookup, marks
from cortex.memory.model import PUBLISHER_KEY, Fact, PublishedOrigin, RevisionContent
from cortex.memory.projects import projects
from cortex.sync.exchange.messages import WireText
from cortex.sync.subscriptions.feed import LONG_FIELDS, PublishedFact, split_hashes

_COLUMNS = "fact_id, project, remote_id, stamp, leaf, path, note, vkey, salt, meta"
_SAVE = f"INSERT OR REPLACE INTO subscribed_fact ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
# An earlier release let cluster members edit a copy. Such an edit gets no stamp, so the next refresh overwrites it.
_HELD = (
    f"SELECT s.remote_id, s.fact_id, r.id IS NOT NULL, iif(r.actor = '{ACTOR}', s.stamp, '') FROM subscribed_fact AS s"
    " LEFT JOIN revision AS r ON r.fact_id = s.fact_id AND r.retired_at IS NULL WHERE s.project = ?"
)
_IN_PROJECT = "FROM revision AS r WHERE r.project_id = (SELECT id FROM project WHERE name = ?)"


class CopyContents(NamedTuple):
    """The facts of a copy, by their ids at the publisher. In older data, one that returned has several local ids."""

    stamps: dict[str, str]
    current_ids: dict[str, str]
    all_ids: dict[str, list[str]]


class CopiedFact(Struct, frozen=True, kw_only=True):
    """A verified fact, and the local id and salt of its copy. `note` and `vkey` complete its proof."""

    published: PublishedFact
    id: str
    is_new: bool
    salt: bytes
    note: str
    vkey: str


def list_copies(tx: Tx) -> list[str]:
    """List the copies that this machine has made, unlike those that it got from its hub or cluster."""
    query = (
        f"SELECT name FROM project WHERE name GLOB '{PREFIX}*'"
        " AND EXISTS (SELECT 1 FROM subscribed_fact WHERE project = name) ORDER BY name"
    )
    return [str(name) for (name,) in tx.execute(query)]


def read_contents(tx: Tx, project: str) -> CopyContents:
    contents = CopyContents({}, {}, {})
    rows: Any = tx.execute(_HELD, (project,))
    for remote_id, fact_id, is_current, stamp in rows:
        contents.all_ids.setdefault(remote_id, []).append(fact_id)
        if is_current:
            contents.stamps[remote_id] = stamp
            contents.current_ids[remote_id] = fact_id
    return contents


def list_fact_ids(tx: Tx, project: str) -> list[str]:
    return [str(fact_id) for (fact_id,) in tx.execute(f"SELECT DISTINCT r.fact_id {_IN_PROJECT}", (project,))]


def count_current(tx: Tx, project: str) -> int:
    return query_integer(tx, f"SELECT count(*) {_IN_PROJECT} AND r.retired_at IS NULL", (project,))


def has_foreign_facts(tx: Tx, project: str) -> bool:
    """Check for facts that this machine did not copy, as when another cluster member subscribes."""
    unproven = "NOT EXISTS (SELECT 1 FROM subscribed_fact WHERE fact_id = r.fact_id)"
    return query_value(tx, f"SELECT 1 {_IN_PROJECT} AND {unproven} LIMIT 1", (project,)) is not None


def measure_bytes(tx: Tx, project: str) -> int:
    size = " + ".join(f"ifnull(octet_length(r.{name}), 0)" for name in LONG_FIELDS)
    return query_integer(tx, f"SELECT ifnull(sum({size}), 0) {_IN_PROJECT}", (project,))


def store_facts(tx: Tx, log: LogAppender, project: str, copied: Sequence[CopiedFact]) -> None:
    bulk_insert.insert_all_unchecked(tx, log, [_build_revision(project, each) for each in copied if each.is_new])
    for each in copied:
        if not each.is_new:
            facts.add_revision(tx, log, _build_revision(project, each), None, may_restore=True)
    insert_rows(tx, _SAVE, [_build_proof_row(project, each) for each in copied])


def _build_proof_row(project: str, copied: CopiedFact) -> tuple[object, ...]:
    fact = copied.published
    return (
        copied.id, project, fact.id, fact.stamp, fact.leaf, fact.path, copied.note, copied.vkey, fact.text.salt,
        fact.text.meta,
    )  # fmt: skip


def _build_revision(project: str, copied: CopiedFact) -> RevisionContent:
    """Build the copy of a fact. Its labels go into `meta`, so that they reach devices and cluster members too."""
    fact = copied.published
    labels = {PUBLISHER_KEY: {"id": fact.id, **msgspec.structs.asdict(fact.labels)}}
    meta = msgspec.json.encode(msgspec.json.decode(fact.text.meta or "{}") | labels)
    if len(meta) > limits.META_BYTES_MAX:  # A peer would refuse the entry. The proof still has all of `meta`.
        meta = msgspec.json.encode(labels)
    values: dict[str, Any] = fact.text._asdict() | {"meta": meta.decode(), "salt": copied.salt}
    return RevisionContent(id=copied.id, project=project, dated=True, **values)


def find_last_change(tx: Tx, project: str) -> str | None:
    last = query_value(tx, f"SELECT max(r.recorded_at) {_IN_PROJECT}", (project,))
    return None if last is None else str(last)


def is_outdated(tx: Tx, project: str) -> bool:
    mark = query_value(tx, f"SELECT {lookup.OUTDATED_MARK} FROM project AS p WHERE name = ?", (project,))
    return lookup.read_outdated_time(mark) is not None


def mark_outdated(tx: Tx, log: LogAppender, project: str, since: str | None) -> None:
    """Mark all facts of a copy with the time of its last refresh, or with None remove that mark."""
    if projects.find_number(tx, project) is not None:
        micros = 0 if since is None else times.to_micros(since)
        marks.write_mark(tx, log, COPY_OUTDATED, ids.uuid8(f"copy\n{project}"), project, micros)


def read_proof(tx: Tx, fact_id: str, number: int | None) -> tuple[str, str, WireText]:
    """Return the publisher's ledger entry, its proof as text, and the fact as the publisher stored it."""
    last = _find_last_number(tx, fact_id)
    if number not in (None, last):
        raise NotFound(f"a subscription keeps only the proof of a fact's latest revision, {last}", "leave it out")
    row: Any = tx.execute(
        f"SELECT s.leaf, s.path, s.note, s.meta, {lookup.FIELD_COLUMNS}, s.salt FROM subscribed_fact AS s"
        " JOIN revision AS r ON r.fact_id = s.fact_id AND r.number = ? WHERE s.fact_id = ?",
        (last, fact_id),
    ).fetchone()
    if row is None:
        raise NotFound(
            f"this machine lacks the source server's proof of fact {fact_id}",
            "run this on the hub or the cluster member that subscribes",
        )
    leaf, path, note, meta, *text = row
    inclusion = proof.Proof(encoding.parse_leaf(leaf.encode())["idx"], tuple(split_hashes(path)), note)
    return leaf, proof.encode(inclusion), WireText(*text)._replace(meta=meta)


def read_origin(tx: Tx, fact: Fact) -> PublishedOrigin | None:
    labels = lookup.read_publisher_labels(fact.project, fact.meta)
    if labels is None:
        return None
    origin = PublishedOrigin(
        publisher=fact.project.removeprefix(PREFIX),
        id=str(labels.get("id")),
        author=str(labels.get("author")),
        verdict=str(labels.get("verdict")),
    )
    row: Any = tx.execute("SELECT leaf, vkey FROM subscribed_fact WHERE fact_id = ?", (fact.id,)).fetchone()
    if row is None or fact.revision != _find_last_number(tx, fact.id):
        return origin
    return msgspec.structs.replace(origin, recorded_at=encoding.parse_leaf(row[0].encode())["ts"], key=row[1])


def _find_last_number(tx: Tx, fact_id: str) -> int:
    return query_integer(tx, "SELECT max(number) FROM revision WHERE fact_id = ?", (fact_id,))
