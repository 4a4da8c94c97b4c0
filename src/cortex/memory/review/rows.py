"""Lightweight reads of the fact fields that the review queue needs."""

import heapq
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.errors import Invalid
from cortex.ledger.mark_entries import DECISION, OVERRULES_KEY
from cortex.memory.anchors.stored import META_KEY
from cortex.memory.facts import lookup, marks
from cortex.memory.facts.application_data import IS_APPLICATION_DATA
from cortex.memory.gate import gated
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.gate.tally_sql import NOT_FALSE
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import UNSHARED_KEY, Fact
from cortex.memory.review import decisions
from cortex.memory.review.decisions import TopicMark
from cortex.memory.updates.reading import GROUP_ID, WORDINGS_MAX, Source
from cortex.memory.versions.replacements import REPLACED_BY
from cortex.sessions.kept import captured, kept_sessions
from cortex.sessions.kept.turns import IS_NO_TURN
from cortex.sessions.learned.opening import open_records
from cortex.settings.project_detection import USER

# The queue examines this many revisions per database at once, so its cost does not grow with the database.
REVIEW_REVISIONS_MAX = 1_500
DISPUTED_MAX = 1_000
_TEXT_CHARS = 400
_ON_SERVER = -1

_OBJECTED = (
    "SELECT fact FROM vote_tally WHERE counted_con > 0 AND resolved >= 0 UNION"
    " SELECT fact FROM hub_verdict WHERE resolved >= 0"
    " AND (objection IS NOT NULL OR verdict IN ('disputed', 'contested'))"
)
_COLUMNS = (
    f"r.fact_id, r.id, r.number, r.fingerprint, r.salt, p.name, substr(r.content, 1, {_TEXT_CHARS}), r.type, r.key,"
    f" r.tags, r.recorded_at, {lookup.STATED_AT}, r.valid_until, r.log, r.idx, {marks.IS_PINNED},"
    f" {captured.IS_CANDIDATE},"
    f" r.thread IS NOT NULL OR {kept_sessions.IS_SAVED_SESSION} OR r.type = 'pattern',"
    f""" ifnull(instr(r.meta, '"{META_KEY}"'), 0) > 0,"""
    f""" iif(r.valid_until IS NULL, NULL, r.meta ->> '$."{REPLACED_BY}"'),"""
    " (SELECT trait FROM revision_trait WHERE revision_id = r.id),"
    f" {GROUP_ID},"
    f" ({file_parts.build_is_import_sql('r.log', 'r.idx')}) IS 1,"
    f""" ifnull(instr(r.meta, '"{OVERRULES_KEY}"'), 0) > 0,"""
    f""" ifnull(instr(r.meta, '"{UNSHARED_KEY}"'), 0) > 0 AND p.name <> '{USER}',"""
    f" {IS_PROPOSAL}"
)
_BY_ROW = "json_each(:wanted) AS j CROSS JOIN revision AS r ON r.id = j.value"
_BY_FACT = (
    "json_each(:wanted) AS j CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = j.value"
)
_GROUP = f"SELECT fact_id FROM fact_repeat WHERE group_id = ? ORDER BY since DESC LIMIT {WORDINGS_MAX}"
_GROUP_SIZES = (
    "SELECT min(j.key),"
    f" (SELECT count(*) FROM (SELECT 1 FROM fact_repeat WHERE group_id = g.group_id LIMIT {WORDINGS_MAX}))"
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
    " CROSS JOIN fact_repeat AS g ON g.fact_id = r.fact_id GROUP BY g.group_id ORDER BY 1"
)


class FactRow(NamedTuple):
    """The current revision of a fact. `file` is the index of its database in the sources.

    `is_generated` is true for dialogue turns, document sections, episodes and patterns.
    """

    file: int
    holds: bool
    id: str
    row_id: int
    revision: int
    fingerprint: int
    salt: bytes
    project: str
    text: str
    type: str
    key: str | None
    tags: str
    recorded_at: str
    stated_at: str
    valid_until: str | None
    log: int
    idx: int
    is_pinned: bool
    is_candidate: bool
    is_generated: bool
    is_anchored: bool
    successor: str | None
    trait: int | None
    group: str | None
    is_imported: bool
    may_overrule: bool
    awaits_sharing: bool
    is_proposal: bool

    @property
    def order(self) -> tuple[str, int]:
        return self.stated_at, self.row_id

    @property
    def is_on_server(self) -> bool:
        return self.row_id == _ON_SERVER

    def has_tag(self, tag: str) -> bool:
        """Check whether the fact has a tag. The tag must not need escaping in JSON."""
        return f'"{tag}"' in self.tags


class RowReader:
    """Reads and caches rows and their decisions, using one snapshot of each database."""

    def __init__(
        self, sources: Sequence[Source], now: str, named: Mapping[str, Fact] | None = None, *, has_server: bool = False
    ) -> None:
        """`named` has the server's facts that the private database has records about.

        With `has_server`, the only source is the private database of a server's client.
        """
        self.has_server = has_server
        self.sources = sources
        self.now = now
        holding = [Source(tx, filters.withhold("false")) for tx, filters in sources]
        self.records = open_records(holding, TimeView(now), named or {})
        names = sources[-1].filters.projects
        self.server_facts = {fact.id: fact for fact in (named or {}).values() if names is None or fact.project in names}
        self._rows: dict[str, FactRow | None] = {}
        self._decided: dict[tuple[int, str], dict[str, TopicMark]] = {}
        self._groups: dict[tuple[int, str], list[str]] = {}

    def read_window(self, file: int, before: str | None, size: int) -> tuple[list[FactRow], str | None]:
        """Return the facts among a database's newest revisions, and the cursor for older ones."""
        tx, filters = self.sources[file]
        past = 1 << 62 if before is None else query_value(tx, "SELECT id FROM revision WHERE rev = ?", (before,))
        if past is None:
            raise Invalid(f"cannot continue before {before!r}: that revision does not exist", "list the queue again")
        numbers = filters.find_project_numbers(tx)
        newest = f"SELECT id FROM revision AS r WHERE id < ? AND {IS_NO_TURN} {{}} ORDER BY id DESC LIMIT ?"
        queries = (
            [newest.format("")] if numbers is None else [newest.format(f"AND project_id = {n:d}") for n in numbers]
        )
        lists: list[Any] = [tx.execute(query, (past, size + 1)).fetchall() for query in queries]
        row_ids = heapq.nlargest(size + 1, (row_id for rows in lists for (row_id,) in rows))
        size = _shorten_window(tx, row_ids, size)
        last = (
            query_value(tx, "SELECT rev FROM revision WHERE id = ?", (row_ids[size - 1],))
            if len(row_ids) > size
            else None
        )
        return self._read(file, _BY_ROW, row_ids[:size]), None if last is None else str(last)

    def read_objected(self) -> list[FactRow]:
        rows: list[FactRow] = []
        for file, (tx, _) in enumerate(self.sources):
            fact_ids = [str(fact_id) for (fact_id,) in tx.execute(_OBJECTED)]
            rows += self._read(file, _BY_FACT, fact_ids[::-1], DISPUTED_MAX)
        return rows

    def load(self, fact_ids: Iterable[str]) -> None:
        missing = {fact_id for fact_id in fact_ids if fact_id not in self._rows}
        for file in range(len(self.sources)):
            if missing:
                missing -= {row.id for row in self._read(file, _BY_FACT, sorted(missing))}
        self._rows |= dict.fromkeys(missing)

    def get(self, fact_id: str) -> FactRow | None:
        if fact_id not in self._rows:
            self.load([fact_id])
        return self._rows[fact_id]

    def get_anywhere(self, fact_id: str) -> FactRow | None:
        """Like `get`, but also return a server's fact. Decisions about its mark go into the private database."""
        fact = self.server_facts.get(fact_id)
        return self.get(fact_id) if fact is None else _make_server_row(fact)

    def read_fact(self, row: FactRow) -> Fact:
        if row.is_on_server:
            return self.server_facts[row.id]
        tx, filters = self.sources[row.file]
        return gated.read_row(tx, filters.reader, row.row_id)

    def is_private(self, row: FactRow) -> bool:
        return self.has_server or row.file > 0

    def list_projects(self) -> set[str]:
        return {row.project for row in self._rows.values() if row}

    def list_members(self, file: int, group: str) -> list[str]:
        """Return the ids of all wordings of a statement, latest first."""
        if (file, group) not in self._groups:
            self._groups[file, group] = [str(one) for (one,) in self.sources[file].tx.execute(_GROUP, (group,))]
            self.load(self._groups[file, group])
        return self._groups[file, group]

    def list_group(self, file: int, group: str) -> list[FactRow]:
        """Return the currently valid wordings of a statement, latest first."""
        return [row for one in self.list_members(file, group) if (row := self._rows[one]) and row.holds]

    def read_decided_topics(self, file: int, fact_id: str) -> dict[str, TopicMark]:
        if (file, fact_id) not in self._decided:
            self._load_decided(file, [fact_id])
        return self._decided[file, fact_id]

    def is_reviewed(self, row: FactRow) -> bool:
        mark = self.read_decided_topics(row.file, row.id).get(decisions.REVIEWED)
        return mark is not None and mark.state == decisions.stamp_revision(row.salt, row.valid_until)

    def _read(self, file: int, source: str, wanted: Sequence[int | str], limit: int = -1) -> list[FactRow]:
        tx, filters = self.sources[file]
        narrow, params = filters.to_sql()
        valid, bindings = TimeView(self.now).to_sql()
        records: Any = tx.execute(
            f"SELECT {file:d}, {valid} AND {NOT_FALSE}, {_COLUMNS} FROM {source}"
            " CROSS JOIN project AS p ON p.id = r.project_id"
            f" WHERE r.retired_at IS NULL AND NOT {IS_APPLICATION_DATA} AND {narrow} LIMIT {limit:d}",
            {**params, **bindings, "wanted": msgspec.json.encode(wanted).decode()},
        )
        rows = [*map(FactRow._make, records)]
        self._rows |= {row.id: row for row in rows}
        self._load_decided(file, [row.id for row in rows])
        return rows

    def _load_decided(self, file: int, fact_ids: list[str]) -> None:
        by_fact = decisions.read_marks(self.sources[file].tx, DECISION, fact_ids)
        self._decided |= {(file, fact_id): by_fact.get(fact_id, {}) for fact_id in fact_ids}


def _make_server_row(fact: Fact) -> FactRow:
    """Fill in the fields that deciding needs. The others describe a local revision."""
    from cortex.sessions.learned.protection import make_server_salt  # only a server's client needs it

    values: dict[str, Any] = {name: getattr(fact, name, None) for name in FactRow._fields}
    return FactRow(**values)._replace(
        file=0, holds=True, row_id=_ON_SERVER, salt=make_server_salt(fact), tags="", is_pinned=fact.pinned
    )


def _shorten_window(tx: Tx, row_ids: list[int], size: int) -> int:
    """Return the number of revisions to examine. Each loads all wordings of its statement, and those count too."""
    room = max(size, WORDINGS_MAX) + WORDINGS_MAX
    groups: Any = tx.execute(_GROUP_SIZES, (msgspec.json.encode(row_ids[:size]).decode(),)).fetchall()
    for position, wordings in groups:
        if (room := room - wordings) < 0:
            return int(position)
    return size


def select_latest_revisions(tx: Tx, fact_id: str, limit: int) -> list[Any]:
    """Return the number, author, fingerprint, salt and end time of a fact's latest revisions, latest first."""
    query = "SELECT number, actor, fingerprint, salt, valid_until FROM revision WHERE fact_id = ? ORDER BY number DESC"
    return tx.execute(f"{query} LIMIT ?", (fact_id, limit)).fetchall()
