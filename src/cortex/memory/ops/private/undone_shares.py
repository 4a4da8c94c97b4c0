"""Shares that a restore undid, although another node may still have the shared fact.

A restore cannot know whether that node will ever sync again, so it brings back the private fact. If a sync then
delivers the shared fact, the share is completed a second time. So is the replacement of a private fact by a shared one.
"""

from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Any, ClassVar

from cortex.base.request_base import Deadline
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.errors import Conflict, NotFound
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.erasure import erasure
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.state_records import UNDONE_REPLACEMENTS, UNDONE_SHARES
from cortex.memory.versions import histories, replacements
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import captured

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_STORED_SINCE = (
    f"SELECT r.fact_id, {file_parts.COLUMNS} FROM revision AS r WHERE r.project_id = ? AND r.recorded_at > ?"
    " AND r.retired_at IS NULL AND r.valid_until IS NULL"
)


class ShareCompleted(Command[None], frozen=True, kw_only=True, tag="share_completed"):
    """The command that puts back the hashes of a shared entry, so that no import stores it privately again."""

    order: ClassVar[Order] = "local"

    private_id: str
    shared_id: str
    project: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        is_lost = query_value(tx, _PROJECT, (self.private_id,)) is None
        if is_lost:
            record_lost_share(tx, log, self.private_id, self.shared_id, self.project)
        if is_lost or histories.find_shared_id(tx, self.private_id) is not None:
            rows = [(keyed_hash, self.private_id) for keyed_hash in _read_hashes(tx, self.private_id)]
            tx.executemany("INSERT OR IGNORE INTO forgotten_part VALUES (?, ?)", rows)
        tx.execute("DELETE FROM undone_share_hash WHERE private_id = ?", (self.private_id,))


def record_lost_share(tx: Tx, log: LogAppender, private_id: str, shared_id: str, project: str) -> None:
    """Record the share of a private fact that the restored database never had."""
    tx.execute(facts.INSERT_FACT, (private_id, projects.find_or_create(tx, project)))
    facts.erase(tx, log, private_id)
    erasure.mark_scrubbed(tx, [private_id], log.ts)
    histories.record_share(tx, log, private_id, shared_id, project)


def set_hashes_aside(replaced: Tx, restored: Tx, private_ids: Collection[str]) -> None:
    """Keep the hashes that identify the entries of undone shares. They hold nothing back while they are set aside."""
    rows: Any = replaced.execute("SELECT fact_id, mark FROM forgotten_part")
    hashes = [(fact_id, keyed_hash) for fact_id, keyed_hash in rows if fact_id in private_ids]
    restored.executemany("INSERT OR IGNORE INTO main.undone_share_hash VALUES (?, ?)", hashes)


def _read_hashes(tx: Tx, private_id: str) -> set[bytes]:
    rows: Any = tx.execute("SELECT mark FROM undone_share_hash WHERE private_id = ?", (private_id,))
    return {keyed_hash for (keyed_hash,) in rows}


async def complete_shares(ctx: Context) -> None:
    """Complete the shares whose shared facts have arrived. After a failure, a later sync tries again."""
    for kind, complete in ((UNDONE_REPLACEMENTS, _complete_replacement), (UNDONE_SHARES, _complete_share)):
        arrived = await ctx.database.read(kind.read_with_fact)
        for (private_id, shared_id), at in arrived.items():
            with suppress(Conflict, NotFound):  # The private fact has a newer version, or is gone.
                await complete(ctx, private_id, shared_id, at)
            await ctx.database.write(partial(kind.delete, key=(private_id, shared_id)))


async def _complete_share(ctx: Context, private_id: str, shared_id: str, at: str) -> None:
    from cortex.memory.ops.erasure import commands, received
    from cortex.memory.ops.private.sharing import erase_private  # few syncs follow a restore

    private = await ctx.private.open()
    if await private.database.read(partial(_is_forgotten, fact_id=private_id)):
        await commands.erase_remaining(ctx, [shared_id])
        await received.scrub_erased(ctx)
        return
    with suppress(Conflict, NotFound):  # Its file has been read again, or the backup did not have it.
        fact = await private.database.read(partial(lookup.get_current, fact_id=private_id))
        if fact.recorded_at <= at:  # A revision since the restore was never shared, so it must stay.
            await erase_private(private, fact, shared_id)
    hashes = await private.database.read(partial(_read_hashes, private_id=private_id))
    secret = file_parts.derive_secret(private.node_key)
    if not hashes or secret is None:
        return
    project = str(await ctx.database.read(lambda tx: query_value(tx, _PROJECT, (shared_id,))))
    for fact in await private.database.read(lambda tx: _list_imported_again(tx, project, at, secret, hashes)):
        await erase_private(private, fact, shared_id)
    await private.journal.commit(
        ShareCompleted(
            actor=ctx.caller.actor, at=ctx.now(), private_id=private_id, shared_id=shared_id, project=project
        )
    )


def _list_imported_again(tx: Tx, project: str, since: str, secret: bytes, hashes: set[bytes]) -> list[Fact]:
    """List the facts that were made of a shared entry while its hashes were set aside."""
    rows: Any = tx.execute(_STORED_SINCE, (projects.find_number(tx, project), since)).fetchall()
    copies = []
    for fact_id, *columns in rows:
        part = file_parts.FilePart(*columns)
        is_from_file = part.is_section or file_parts.list_files(part.meta) or captured.ORIGIN_KEY in (part.meta or "")
        if is_from_file and not hashes.isdisjoint(file_parts.compute_hashes(secret, part)):
            copies.append(lookup.get_current(tx, fact_id))
    return copies


async def _complete_replacement(ctx: Context, private_id: str, shared_id: str, at: str) -> None:
    from cortex.memory.ops.facts.replacing import choose_end  # few syncs follow a restore
    from cortex.memory.ops.facts.write import ReviseFact

    private = await ctx.private.open()
    old = await private.database.read(partial(lookup.get_current, fact_id=private_id))
    new = await ctx.database.read(partial(lookup.get_current, fact_id=shared_id))
    if old.recorded_at > at or old.retired_at or new.retired_at or replacements.read_link(old):
        return
    end = Deadline(choose_end(old, new.valid_from, ctx.now()))
    meta = {**(old.meta or {}), replacements.REPLACED_BY: shared_id}
    await private.call(ReviseFact(id=old.id, valid_until=end, meta=meta, if_revision=old.revision, allow_secret=True))


def _is_forgotten(tx: Tx, fact_id: str) -> bool:
    erased_at = query_value(tx, "SELECT erased_at FROM fact WHERE id = ?", (fact_id,))
    return erased_at is not None and histories.find_shared_id(tx, fact_id) is None
