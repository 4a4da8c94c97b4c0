"""Loads and lifts the hashes of forgotten lines. Text that was forgotten in one database is held back from both."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager

import apsw

from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx, connect, connect_reader
from cortex.db.sqlite_errors import translate
from cortex.documents.stored import file_parts
from cortex.memory.erasure.forgotten_lines import DELETE_HASH, ForgottenLines
from cortex.memory.model import RevisionContent
from cortex.ops.context import Context

# A learned hash belongs in the database that has the hash of the whole entry.
_ADD_LEARNED = "INSERT OR IGNORE INTO forgotten_part SELECT ?1, ?2 FROM forgotten_part WHERE mark = ?3 AND fact_id = ?2"


def read(tx: Tx, ctx: Context) -> ForgottenLines:
    """Read the hashes in a transaction on the database of `ctx`, which may be the shared or the private one."""
    forgotten = ForgottenLines(file_parts.derive_secret(ctx.node_key) or b"", ctx.now())
    with open_counterpart(ctx) as other:
        forgotten.read(tx, other)
        if other is not None:
            forgotten.read(other, tx)
    return forgotten


async def lift(ctx: Context, forgotten: ForgottenLines, entries: Iterable[RevisionContent]) -> None:
    """Stop holding back the lines of these entries, which the user is importing again on purpose."""
    rows = [row for new in entries for row in forgotten.list_rows(new)] if forgotten else []
    await _write_both(ctx, DELETE_HASH, rows)


async def save_learned(ctx: Context, forgotten: ForgottenLines) -> None:
    await _write_both(ctx, _ADD_LEARNED, forgotten.learned)
    forgotten.learned.clear()


async def _write_both(ctx: Context, statement: str, rows: Sequence[tuple[bytes | str, ...]]) -> None:
    def write(tx: Tx) -> None:
        tx.executemany(statement, rows)

    def write_counterpart() -> None:
        with open_counterpart(ctx, writes=True) as other:
            if other is not None:
                with other:
                    write(other)

    if rows:
        await ctx.database.write(write)
        await asyncio.to_thread(write_counterpart)


@contextmanager
def open_counterpart(ctx: Context, *, writes: bool = False) -> Iterator[Tx | None]:
    """Connect to the other database of this memory, if it exists. A caller with an API key has only the shared one."""
    path = ctx.settings.place.db if ctx.settings.is_private_file else ctx.settings.private_db
    if not ctx.caller.grant.is_owner or stat_or_none(path) is None:
        yield None
        return
    open_database = connect if writes else connect_reader
    try:
        with closing(open_database(path, busy_timeout_ms=ctx.settings.busy_timeout_ms)) as other:
            yield other if other.table_exists("main", "forgotten_part") else None
    except apsw.Error as error:
        raise translate(error, str(path)) from error
