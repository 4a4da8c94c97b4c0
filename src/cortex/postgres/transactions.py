"""Runs work on a user's working copy: a read after checking that the copy is current, a write under the user's lock."""

import threading
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import apsw
import msgspec
import psycopg

from cortex.base import times
from cortex.base.protocol import PROTOCOL
from cortex.base.system import forks
from cortex.db.connect import query_integer
from cortex.errors import Corrupt, CortexError, Unavailable
from cortex.ledger import chain, checkpoint
from cortex.ops.journal import OutcomeUnknown
from cortex.postgres import images, signing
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
from cortex.postgres.saving import Changes, CopySaver, record_changes
from cortex.postgres.working_copy import USER_WAIT_SECONDS, CopyCache, OutdatedCopyError, WorkingCopy, hold_lock

# PostgreSQL takes a user's lock from a host that is silent for this long. Erasures and large writes are slow.
LOCK_HOLD_SECONDS = 20
SLOW_LOCK_HOLD_SECONDS = 900
# Writes may wait for locks or a standby, so they leave some connections to the reads.
_WRITERS_MAX = POSTGRES_CONNECTIONS_MAX - 2
_READ_ATTEMPTS = 10

type Work[T] = Callable[[WorkingCopy], Awaitable[T]]

_READ_STAMP = "SELECT stamp FROM cortex.chain WHERE project = %s"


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
    if saver.erased_ids and (not images.is_due(copy) or copy.is_mostly_free()):
        copy.clear()
