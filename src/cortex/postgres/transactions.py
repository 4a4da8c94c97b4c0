"""Runs work on a user's working copy: a read after checking that the copy is current, a write under the user's lock."""

import secrets
import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

import apsw
import msgspec
import psycopg
from msgspec import structs

from cortex.base import times
from cortex.base.protocol import PROTOCOL
from cortex.base.system import forks
from cortex.db.connect import Tx, query_integer
from cortex.errors import Corrupt, CortexError, Internal, Unavailable
from cortex.ledger import chain, checkpoint
from cortex.memory.changes.derived_data import EXTRACT
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.index import full_text
from cortex.memory.index.vector_query import PASSAGE
from cortex.memory.messages import queries
from cortex.memory.search import near_duplicates
from cortex.ops.journal import OutcomeUnknown
from cortex.postgres import loading, signing, tables
from cortex.postgres.connections import (
    POSTGRES_CONNECTIONS_MAX,
    Connection,
    Connections,
    begin_locking,
    describe_error,
    is_lost_connection,
    make_busy_error,
    translate_errors,
)
from cortex.postgres.loading import CopyLoader, Part
from cortex.postgres.tables import ENTRY_COLUMNS, LOG_ID, REVISION_COLUMNS, ChainRow
from cortex.postgres.working_copy import USER_WAIT_SECONDS, CopyCache, OutdatedCopyError, WorkingCopy, hold_lock

# PostgreSQL takes a user's lock from a host that is silent for this long. Erasures and large writes are slow.
LOCK_HOLD_SECONDS = 20
SLOW_LOCK_HOLD_SECONDS = 900
# Writes may wait for locks or a standby, so they leave some connections to the reads.
_WRITERS_MAX = POSTGRES_CONNECTIONS_MAX - 2
_READ_ATTEMPTS = 10

type Work[T] = Callable[[WorkingCopy], Awaitable[T]]

_READ_STAMP = "SELECT stamp FROM cortex.chain WHERE project = %s"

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


class UserTransactions:
    """Access to every user's rows. Its methods block their thread, and may run `work` twice."""

    def __init__(self, connections: Connections, store_id: str, seed: bytes) -> None:
        self.copies = CopyCache()
        self.seed = seed
        self.connections = connections
        self._store_id = store_id
        self._writers = threading.Semaphore(_WRITERS_MAX)

    def make_signer(self, project: str) -> checkpoint.Signer:
        return checkpoint.Signer(signing.name_origin(self._store_id, project), self.seed)

    async def read[T](self, project: str, work: Work[T], parts: Collection[Part] = (), *, reloads: bool = False) -> T:
        """Run `work` on a copy that has every write committed so far. `reloads` reads all rows again."""
        for _ in range(_READ_ATTEMPTS):
            with suppress(OutdatedCopyError):
                return await _run_with_retry(partial(self._read_once, project, work, parts, reloads=reloads))
        raise make_busy_error()

    async def write[T](self, project: str, work: Work[T], parts: Collection[Part] = (), *, is_slow: bool = False) -> T:
        """Run `work`, and commit its changes in one transaction.

        As in SQLite, the commands that precede a CortexError still take effect, since its message may rely on that.
        """
        return await _run_with_retry(partial(self._write_once, project, work, parts, is_slow=is_slow))

    def start_chain(self, copy: WorkingCopy, actor: str, at: str | None = None) -> None:
        """Start the chain of a user who has none."""
        if chain.find_active_log(copy.tx) is None:
            signer = self.make_signer(copy.project)
            chain.start_log(copy.tx, signer.name, signer.vkey, at=at or times.now(), actor=actor)

    async def _read_once[T](
        self, project: str, work: Work[T], parts: Collection[Part], *, reloads: bool
    ) -> T | CortexError:
        with self._borrow_copy(project) as copy:
            if reloads:
                copy.clear(ignores_image=True)
            with self.connections.borrow() as connection:
                self._update_from_snapshot(connection, copy, parts)
            return await _capture_error(work(copy))

    async def _write_once[T](
        self, project: str, work: Work[T], parts: Collection[Part], *, is_slow: bool
    ) -> T | CortexError:
        with (
            self._borrow_copy(project) as copy,
            hold_lock(self._writers, USER_WAIT_SECONDS, _make_crowded_error),
            self.connections.borrow() as connection,
        ):
            # A large user takes long to load, so do that without the lock.
            self._update_from_snapshot(connection, copy, parts)
            if not _is_current(copy, _lock_user(connection, project, is_slow=is_slow)):
                self._update(connection, copy, parts)
            if is_slow and _lacks_rows(connection, copy):
                copy.clear(ignores_image=True)
                self._update(connection, copy, parts)
            signer = self.make_signer(project)
            check_signature(copy, signer)
            copy.connection = connection
            with record_changes(copy.tx) as changes:
                result = await _capture_error(work(copy))
            copy.connection = None
            state = chain.find_active_log(copy.tx)
            assert copy.row is not None, "the copy is loaded"
            if state is not None and (state.size > 1 or copy.row.has_erasure):
                _commit(connection, copy, changes, signer)
            else:  # Any other request that stored nothing must not create the user.
                copy.clear()
            return result

    @contextmanager
    def _borrow_copy(self, project: str) -> Iterator[WorkingCopy]:
        # A forked child would inherit the locks that SQLite and libpq hold.
        with forks.GATE.delay_fork(), self.copies.borrow(project) as copy:
            yield copy

    def _update_from_snapshot(self, connection: Connection, copy: WorkingCopy, parts: Collection[Part]) -> None:
        if _has_parts(copy, parts) and _is_current(copy, connection.execute(_READ_STAMP, (copy.project,))):
            return
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        self._update(connection, copy, parts)
        connection.commit()

    def _update(self, connection: Connection, copy: WorkingCopy, parts: Collection[Part]) -> None:
        try:
            CopyLoader(connection, copy, self.make_signer(copy.project)).update(parts)
        except (apsw.ConstraintError, apsw.SQLError, msgspec.DecodeError) as error:
            raise Corrupt(f"the user's rows were edited outside Cortex: {error}", signing.RESTORE_HINT) from None


def check_signature(copy: WorkingCopy, signer: checkpoint.Signer) -> None:
    """Raise Corrupt unless the end of the chain is signed. Otherwise the next write would sign a forged history."""
    state = chain.find_active_log(copy.tx)
    if state is None or copy.row is None:
        return
    # Ed25519 is deterministic, and signing is faster than verifying.
    if checkpoint.sign(checkpoint.Checkpoint(state.origin, state.size, state.root), signer) != copy.row.checkpoint:
        raise Corrupt("the user's chain does not match its signed checkpoint", signing.RESTORE_HINT)


async def _run_with_retry[T](attempt: Callable[[], Awaitable[T | CortexError]]) -> T:
    with translate_errors():
        try:
            result = await attempt()
        except psycopg.Error as error:
            if not is_lost_connection(error):
                raise
            result = await attempt()
    if isinstance(result, CortexError):
        raise result
    return result


async def _capture_error[T](work: Awaitable[T]) -> T | CortexError:
    """Return an operation's own error, which leaves the copy intact."""
    try:
        return await work
    except CortexError as error:
        return error


def _has_parts(copy: WorkingCopy, parts: Collection[Part]) -> bool:
    return copy.row is not None and copy.parts.issuperset(parts)


def _is_current(copy: WorkingCopy, stamps: psycopg.Cursor[tuple[object, ...]]) -> bool:
    (stamp,) = stamps.fetchone() or (0,)
    return copy.row is not None and copy.row.stamp == stamp


def _lacks_rows(connection: Connection, copy: WorkingCopy) -> bool:
    """Check for rows that an operator has restored since the copy was loaded. An erasure would miss them."""
    [(stored,)] = connection.execute("SELECT count(*) FROM cortex.revision WHERE project = %s", (copy.project,))
    return bool(stored != query_integer(copy.tx, "SELECT count(*) FROM revision"))


def _make_crowded_error() -> Unavailable:
    return Unavailable("too many writes are waiting for PostgreSQL", "try again", 1_000)


def _lock_user(connection: Connection, project: str, *, is_slow: bool) -> psycopg.Cursor[tuple[object, ...]]:
    """Begin a transaction, lock the user's row or create it, and select its stamp."""
    begin_locking(connection, USER_WAIT_SECONDS, SLOW_LOCK_HOLD_SECONDS if is_slow else LOCK_HOLD_SECONDS)
    return connection.execute(
        "INSERT INTO cortex.chain AS c (project, protocol) VALUES (%s, %s)"
        " ON CONFLICT (project) DO UPDATE SET stamp = c.stamp RETURNING stamp",
        (project, PROTOCOL),
    )


def _commit(connection: Connection, copy: WorkingCopy, changes: Changes, signer: checkpoint.Signer) -> None:
    # Even a retry that changed nothing commits. It then waits for a synchronous standby, as the original would have.
    saver = CopySaver(connection, copy, changes, signer)
    row = saver.save()
    try:
        connection.commit()
    except psycopg.Error as error:
        raise OutcomeUnknown(f"PostgreSQL did not confirm the commit: {describe_error(error)}") from None
    copy.row = row
    # Only making an image removes the erased words from a copy, and a copy never shrinks.
    if saver.erased_ids and (not loading.is_due(copy) or copy.is_mostly_free()):
        copy.clear()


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
