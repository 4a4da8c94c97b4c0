"""Shares that a restore undid, although another node may still have the shared fact.

A restore cannot know whether that node will ever sync again, so it brings back the private fact. If a sync then
delivers the shared fact, the share is completed a second time. So is the replacement of a private fact by a shared one.
"""

from contextlib import suppress
from functools import partial
from typing import Any

from cortex.base.request_base import Deadline
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, NotFound
from cortex.memory import histories, lookup, replacements
from cortex.ops.context import Context
from cortex.ops.facts import erase
from cortex.ops.node_state import hub_state

_PREFIX = "undone "
_RECORDS = f"SELECT name, value FROM hub_state WHERE name GLOB '{_PREFIX}*'"


def record_undone_share(tx: Tx, private_id: str, shared_id: str, at: str) -> None:
    """Record in the shared database that the private fact, as it is at the time `at`, stands in for a shared one."""
    hub_state.write_value(tx, f"{_PREFIX}share {private_id} {shared_id}", at)


def record_undone_replacement(tx: Tx, private_id: str, shared_id: str, at: str) -> None:
    hub_state.write_value(tx, f"{_PREFIX}replacement {private_id} {shared_id}", at)


def copy_records(source: Tx, target: Tx) -> None:
    for name, at in source.execute(_RECORDS):
        hub_state.write_value(target, str(name), str(at))


async def complete_shares(ctx: Context) -> None:
    """Complete the shares whose shared facts have arrived. After a failure, a later sync tries again."""
    for name, at in await ctx.database.read(_list_arrived):
        kind, private_id, shared_id = name.removeprefix(_PREFIX).split()
        complete = _complete_share if kind == "share" else _complete_replacement
        with suppress(Conflict, NotFound):  # The private fact has a newer version, or is gone.
            await complete(ctx, private_id, shared_id, at)
        await ctx.database.write(partial(hub_state.delete_value, name=name))


def _list_arrived(tx: Tx) -> list[Any]:
    return tx.execute(f"{_RECORDS} AND EXISTS (SELECT 1 FROM fact WHERE id = substr(name, -36))").fetchall()


async def _complete_share(ctx: Context, private_id: str, shared_id: str, at: str) -> None:
    from cortex.ops.private.sharing import erase_private  # few syncs follow a restore

    private = await ctx.private.open()
    if await private.database.read(partial(_is_forgotten, fact_id=private_id)):
        await erase.erase_remaining(ctx, [shared_id])
        await erase.scrub_erased(ctx)
        return
    fact = await private.database.read(partial(lookup.get_current, fact_id=private_id))
    if fact.recorded_at <= at:  # A revision since the restore was never shared, so it must stay.
        await erase_private(private, fact, shared_id)


async def _complete_replacement(ctx: Context, private_id: str, shared_id: str, at: str) -> None:
    from cortex.ops.facts.replacing import choose_end  # few syncs follow a restore
    from cortex.ops.facts.write import ReviseFact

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
