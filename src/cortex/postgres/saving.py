"""Writes the changes of a working copy to PostgreSQL, in the transaction that holds the user's lock."""

import secrets
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, NamedTuple

import apsw
import msgspec
from msgspec import structs

from cortex.db.connect import Tx
from cortex.errors import Internal
from cortex.ledger import chain, checkpoint
from cortex.memory.changes.derived_data import EXTRACT
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.index import full_text
from cortex.memory.index.vector_query import PASSAGE
from cortex.memory.messages import queries
from cortex.memory.search import near_duplicates
from cortex.postgres import tables
from cortex.postgres.connections import Connection
from cortex.postgres.tables import ENTRY_COLUMNS, LOG_ID, REVISION_COLUMNS, ChainRow
from cortex.postgres.working_copy import WorkingCopy

_WATCHED_TABLES = frozenset({"revision", *tables.PLAIN_TABLES, *tables.LINK_TABLES})
# These are saved without a record of their changes, or a load derives them, or they serve a database file's caches.
_UNWATCHED_TABLES = frozenset({
    "transactions", "ledger_log", "file_state", "vector", "likeness", "likeness_recent",
    "project", "fact", "ledger_node", "ledger_checkpoint", "embedder", "api_key",
    "answer_lock", "vector_change", "vector_epoch", "turn_window", "entry",
    *(f"{index.table}_{name}" for index in (full_text.FACTS, full_text.WINDOWS) for name in ("data", "idx", "docsize")),
})  # fmt: skip
_VECTOR_COLUMNS = ("kind", "revision_id", "part_start", "part_end", "scale", "codes")
_READ_REVISIONS = (
    f"SELECT {', '.join(f'r.{name}' for name in REVISION_COLUMNS)}, (SELECT json_group_array(mark) FROM"
    " (SELECT mark FROM likeness WHERE revision_id = r.id UNION SELECT mark FROM likeness_recent"
    " WHERE revision_id = r.id)) FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
)
_RETIRE = "UPDATE cortex.revision SET retired_at = %s, retired_idx = %s WHERE project = %s AND id = %s"
_CHANGED_AT = f"SELECT recorded_at FROM revision WHERE type <> '{PROGRESS_TYPE}' ORDER BY id DESC LIMIT 1"
_LAST_MESSAGE = (
    "SELECT max(r.recorded_at), substr(max(r.valid_from), 1, 10) FROM json_each(?) AS j CROSS JOIN revision AS r"
    " ON r.id = j.value WHERE r.thread IS NOT NULL AND r.meta ->> '$.role' = 'user'"
)
_QUEUE_USER = (
    "INSERT INTO cortex.learn_user AS u (project, message_at, sent_on, queued_at) VALUES (%s, %s, %s, %s)"
    " ON CONFLICT (project) DO UPDATE SET messages = u.messages + 1, message_at = excluded.message_at,"
    " sent_on = greatest(u.sent_on, excluded.sent_on), queued_at = coalesce(u.queued_at, excluded.queued_at)"
)


class RowChange(NamedTuple):
    """A row before and after. An update has only the changed columns, and `old` also has the key."""

    old: dict[str, Any]
    new: dict[str, Any]


Changes = defaultdict[str, list[RowChange]]


@contextmanager
def record_changes(tx: Tx) -> Iterator[Changes]:
    """Yield a mapping that has the net changes of each table once the block ends."""
    changes: Changes = defaultdict(list)
    with closing(apsw.Session(tx, "main")) as session:
        session.table_filter(lambda table: table not in _UNWATCHED_TABLES)
        yield changes
        _drop_extraction_tasks(tx)
        changeset = session.changeset()
    columns: dict[str, list[Any]] = {}
    for change in apsw.Changeset.iter(changeset):
        table = change.name
        if table not in _WATCHED_TABLES:
            raise Internal(f"cannot save the table {table} in PostgreSQL, so nothing was changed", "report this bug")
        if table not in columns:
            columns[table] = [name for (name,) in tx.execute("SELECT name FROM pragma_table_info(?)", (table,))]
        changes[table].append(
            RowChange(_name_values(columns[table], change.old), _name_values(columns[table], change.new))
        )


def _name_values(columns: list[str], values: Sequence[object] | None) -> dict[str, Any]:
    return {name: value for name, value in zip(columns, values or (), strict=False) if value is not apsw.no_change}


def _drop_extraction_tasks(tx: Tx) -> None:
    """Add the minhashes that a bulk insert postpones. No operation of a user needs entities."""
    tasks: list[Any] = tx.execute("DELETE FROM pending WHERE task = ? RETURNING revision_id", (EXTRACT,)).fetchall()
    near_duplicates.add_missing_minhashes(tx, [row_id for (row_id,) in tasks])


class CopySaver:
    """The statements that save one set of changes. `signer` is that of the user's chain."""

    def __init__(self, connection: Connection, copy: WorkingCopy, changes: Changes, signer: checkpoint.Signer) -> None:
        assert copy.row is not None, "a copy is loaded before it is changed"
        self._connection = connection
        self._project = copy.project
        self._tx = copy.tx
        self._before = copy.row
        self._changes = changes
        self._signer = signer
        # SQLite reuses the ids of deleted rows, so an update with another `rev` is both a removal and an addition.
        self.erased_ids = [old["id"] for old, _ in changes["revision"] if "rev" in old]

    def save(self) -> ChainRow:
        """Write all changes, and return the user's new row."""
        with self._connection.pipeline():
            written_ids = self._save_revisions()
            self._queue_for_learning(written_ids)
            self._save_vectors()
            if self._changes["revision"]:
                self._delete_window_vectors()
            for table in tables.PLAIN_TABLES:
                self._save_plain_table(table)
            entries = f"SELECT {', '.join(ENTRY_COLUMNS)} FROM transactions WHERE log = {LOG_ID} AND idx >= ?"
            self._insert("entry", ENTRY_COLUMNS, self._tx.execute(entries, (self._before.size,)))
            row = self._build_row(written_ids)
            if self.erased_ids:
                self._connection.execute("DELETE FROM cortex.image WHERE project = %s", (self._project,))
                row = structs.replace(row, image_size=0)
            if row.changed_at is None:  # the user is erased
                self._connection.execute("DELETE FROM cortex.learn_user WHERE project = %s", (self._project,))
            self._save_row(row)
        return row

    def _save_revisions(self) -> list[int]:
        self._delete("revision", "id", self.erased_ids)
        written_ids = []
        for old, new in self._changes["revision"]:
            if "rev" in new:
                written_ids.append((old or new)["id"])
            elif changed := [name for name in REVISION_COLUMNS if name in new]:
                assert changed == ["retired_at", "retired_idx"], "a stored revision can only be retired"
                self._connection.execute(_RETIRE, (new["retired_at"], new["retired_idx"], self._project, old["id"]))
        written_ids.sort()
        rows: Any = self._tx.execute(_READ_REVISIONS, (str(written_ids),))
        escaped = ((tables.escape_content(row[0]), *row[1:]) for row in rows)
        self._insert("revision", (*REVISION_COLUMNS, "minhashes"), escaped)
        return written_ids

    def _queue_for_learning(self, written_ids: list[int]) -> None:
        stored_at, sent_on = self._tx.execute(_LAST_MESSAGE, (str(written_ids),)).get
        if stored_at is not None:
            self._connection.execute(_QUEUE_USER, (self._project, stored_at, sent_on, stored_at))

    def _save_vectors(self) -> None:
        """Delete the vectors of erased texts, and move the new ones out of the copy."""
        added: list[Any] = self._tx.execute(f"DELETE FROM vector RETURNING {', '.join(_VECTOR_COLUMNS)}").fetchall()
        self._delete("vector", "revision_id", list({*self.erased_ids, *(row[1] for row in added)}), f"kind = {PASSAGE}")
        self._insert("vector", _VECTOR_COLUMNS, ((*row[:-1], _format_codes(row[-1])) for row in added))

    def _delete_window_vectors(self) -> None:
        """Delete the vectors of messages with their neighbours, which could hold traces of an erased or edited text.

        Only a database from format 2 has them, and a migration that deleted them all would be too slow.
        """
        for table, column in (("vector", "kind"), ("pending", "task")):
            query = f"DELETE FROM cortex.{table} WHERE project = %s AND {column} = {tables.WINDOW_KIND}"
            self._connection.execute(query, (self._project,))

    def _save_plain_table(self, table: str) -> None:
        columns = tables.PLAIN_TABLES[table]
        changes = self._changes[table]
        assert not any(old and new for old, new in changes), f"rows of {table} are never updated"
        matches = " AND ".join(f"{name} = %s" for name in ("project", *columns))
        removed = ([old[name] for name in columns] for old, _ in changes if old)
        self._execute_for_each(f"DELETE FROM cortex.{table} WHERE {matches}", removed)
        self._insert(table, columns, ([new[name] for name in columns] for _, new in changes if new))

    def _build_row(self, written_ids: list[int]) -> ChainRow:
        tx = self._tx
        before = self._before
        row = structs.replace(before, stamp=secrets.randbits(63))
        if any(self._changes[table] for table in tables.LINK_TABLES):
            links = {table: tx.execute(f"SELECT * FROM {table}").fetchall() for table in tables.LINK_TABLES}
            row = structs.replace(row, links=msgspec.json.encode(links).decode())
        state = chain.find_active_log(tx)
        assert state is not None, "a write starts the chain"
        if state.size == before.size:
            return row
        if self.erased_ids:
            oldest_message_at, oldest_learned_at = queries.find_oldest_times(tx, None)
        else:
            message_at, learned_at = queries.find_oldest_times(tx, written_ids)
            oldest_message_at = min(filter(None, (message_at, before.oldest_message_at)), default=None)
            oldest_learned_at = min(filter(None, (learned_at, before.oldest_learned_at)), default=None)
        return structs.replace(
            row,
            size=state.size,
            head=state.head,
            range=state.range,
            ts=state.ts,
            clock=state.clock,
            checkpoint=checkpoint.sign(checkpoint.Checkpoint(state.origin, state.size, state.root), self._signer),
            attribution_head=tx.execute("SELECT attribution_head FROM file_state").get,
            changed_at=tx.execute(_CHANGED_AT).get,
            oldest_message_at=oldest_message_at,
            oldest_learned_at=oldest_learned_at,
        )

    def _save_row(self, row: ChainRow) -> None:
        values = structs.asdict(row)
        if row.links == self._before.links:  # PostgreSQL then keeps a large value instead of writing it again
            del values["links"]
        assignments = ", ".join(f"{name} = %s" for name in values)
        self._connection.execute(
            f"UPDATE cortex.chain SET {assignments} WHERE project = %s", (*values.values(), self._project)
        )

    def _delete(self, table: str, column: str, ids: list[int], condition: str = "true") -> None:
        if ids:
            query = f"DELETE FROM cortex.{table} WHERE project = %s AND {condition} AND {column} = ANY(%s::bigint[])"
            self._connection.execute(query, (self._project, ids))

    def _insert(self, table: str, columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
        query = f"INSERT INTO cortex.{table} (project, {', '.join(columns)}) VALUES (%s{', %s' * len(columns)})"
        self._execute_for_each(query, rows)

    def _execute_for_each(self, query: str, rows: Iterable[Sequence[object]]) -> None:
        if parameters := [(self._project, *row) for row in rows]:
            self._connection.cursor().executemany(query, parameters)


def _format_codes(codes: bytes) -> str:
    return msgspec.json.encode(memoryview(codes).cast("b").tolist()).decode()
