"""The owner's choice of whether the project `user` and episodes are private."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta

from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict
from cortex.memory.ops.facts.share_request import SharePrivate
from cortex.memory.ops.private import moving, personal
from cortex.memory.projects import private_record
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.settings import Settings

SHARED_NOTE = "`user` facts are shared: everyone who uses this memory gets your personal preferences"
FRESH_NOTE = "the lost private database was replaced by an empty one; only earlier backups have its facts"

Episodes = Annotated[
    Literal["private", "shared"],
    Meta(description="Where new episodes and their patterns go. Default: unchanged, or private on a new device."),
]
ShareUser = Annotated[
    bool, Meta(description="Share the project `user` too. Use this only if the server has just your own machines.")
]


class PrivateFile(Result, frozen=True, kw_only=True):
    """The result of making `user` private.

    `moved` counts the facts removed from the shared database. `copied` counts those that another node may have,
    which stay in the shared database too.
    """

    path: str
    moved: int = 0
    copied: int = 0
    notes: list[str] = []


class EnablePrivate(Request[PrivateFile], frozen=True, kw_only=True):
    """Keep the project `user` on this machine."""

    episodes: Episodes | None = None
    share_user: ShareUser = False


async def make_user_private(ctx: Context, hub_heads: Mapping[str, str] | None) -> PrivateFile:
    """Move this machine's `user` facts to the private database. `hub_heads` are the hub's log heads, if known."""
    own = await ctx.database.read(lambda tx: personal.list_movable(tx, ctx, moving.USER_FACTS, hub_heads))
    await personal.move_user_facts(ctx, own)
    path = str(ctx.settings.private_db)
    copied = sum(own.values())
    moved = len(own) - copied
    notes = [f"`user` facts stay on this machine, in {path}"]
    if moved:
        notes.append(f"{format_count(moved, 'fact')} moved there")
    if copied:
        notes.append(f"{format_count(copied, 'fact')} copied: other nodes have them, and `cortex forget` erases both")
    return PrivateFile(path=path, moved=moved, copied=copied, notes=notes)


async def share_user(ctx: Context) -> list[str]:
    """Make `user` a shared project, with the facts that were private only because it was. Return notes."""
    if ctx.private.exists():
        await moving.set_switches(ctx.settings, await ctx.private.open(), keeps_user=False)
    else:
        await asyncio.to_thread(private_record.update_record, ctx.settings, keeps_user=False)
    shared = []
    for fact_id in await list_shareable(ctx):
        with suppress(Conflict):  # its key has a newer value
            shared += (await ctx.call(SharePrivate(ids=[fact_id]))).facts
    note = f"shared {format_count(len(shared), 'fact')} of `user` under new ids, and erased any earlier revisions"
    return [note] if shared else []


async def list_shareable(ctx: Context) -> list[str]:
    if ctx.caller.grant.key is not None or not ctx.private.exists():
        return []
    return await (await ctx.private.open()).database.read(partial(personal.list_shareable, now=ctx.now()))


def list_unsent_episodes(tx: Tx, ctx: Context, hub_heads: Mapping[str, str] | None) -> list[str]:
    """List this machine's episodes and patterns that no other node can have. Erasing others would erase them there."""
    own = personal.list_movable(tx, ctx, moving.EPISODES, hub_heads)
    return [fact_id for fact_id, is_sent in own.items() if not is_sent]


async def place_episodes(ctx: Context, place: Episodes | None, hub_heads: Mapping[str, str] | None) -> str:
    """Choose the database for episodes, unless `place` is None. Return a note that says where they go."""
    if place == "private" or (place == "shared" and ctx.private.exists()):
        await moving.set_switches(ctx.settings, await ctx.private.open(), keeps_episodes=place == "private")
    if place == "private":
        await moving.move_facts(ctx, await ctx.database.read(lambda tx: list_unsent_episodes(tx, ctx, hub_heads)))
    return describe_episodes(are_private=await ctx.private.keeps_episodes())


def describe_episodes(*, are_private: bool) -> str:
    if are_private:
        return "the episodes of new sessions stay on this machine"
    return "episodes are shared; `cortex private enable --episodes private` keeps new ones on this machine"


async def record_loss(private: Context) -> None:
    """Record in a new private database that it lacks the erasures and retractions of the lost one."""
    from cortex.memory.versions import dismissals  # a database is rarely lost

    await private.database.write(partial(dismissals.record_unknown, before=private.now()))


async def enable_for_client(
    settings: Settings, private: Context, request: EnablePrivate, *, was_lost: bool
) -> PrivateFile:
    """Set the switches of a server's client. No fact moves, because the server's `user` facts may be anyone's."""
    await moving.set_switches(settings, private, keeps_user=not request.share_user)
    if request.episodes is not None:
        await moving.set_switches(settings, private, keeps_episodes=request.episodes == "private")
    path = str(private.database.path)
    notes = [SHARED_NOTE if request.share_user else f"`user` facts stay on this machine, in {path}"]
    if request.episodes is not None:
        notes.append(describe_episodes(are_private=request.episodes == "private"))
    if was_lost:
        await record_loss(private)
        notes.append(FRESH_NOTE)
    return PrivateFile(path=path, notes=notes)
