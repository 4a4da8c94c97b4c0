"""Makes the `user` project private. Also has the `doctor` messages for when that project is still shared."""

from collections.abc import Mapping
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta

from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict, Unavailable
from cortex.memory.facts import change_order
from cortex.memory.state_records import LAST_SYNC
from cortex.ops.context import Context
from cortex.ops.node_state import hub_state
from cortex.ops.operation import Request
from cortex.ops.private import moving
from cortex.settings import Settings

SHARED_FOUND = "`user` facts are shared: everyone who uses this memory gets your personal preferences"
SHARED_HINT = "`cortex private enable` keeps them on this machine"
FRESH_NOTE = "the lost private database was replaced by an empty one; only earlier backups have its facts"

Episodes = Annotated[
    Literal["private", "shared"],
    Meta(description="Where new episodes and their patterns go. Default: unchanged, or private on a new device."),
]


class PrivateFile(Result, frozen=True, kw_only=True):
    """The result of making `user` private.

    `moved` counts the facts removed from the shared database. `copied` counts those that had already reached the hub,
    which still has them.
    """

    path: str
    moved: int = 0
    copied: int = 0
    notes: list[str] = []


class EnablePrivate(Request[PrivateFile], frozen=True, kw_only=True):
    """Keep the project `user` on this machine."""

    episodes: Episodes | None = None


async def make_user_private(ctx: Context, hub_heads: Mapping[str, str] | None) -> PrivateFile:
    """Move this machine's `user` facts to the private database. `hub_heads` are the hub's log heads, if known."""
    list_own = partial(moving.list_own_facts, ctx=ctx, condition=moving.USER_FACTS, hub_heads=hub_heads)

    def check(tx: Tx) -> None:
        # Erasing a fact that another node has would erase it there too.
        unsent = [one for one, is_sent in list_own(tx).items() if not is_sent]
        if unsent and hub_state.list_devices(tx):
            raise Conflict(
                "cannot make `user` private: this hub's devices already have its `user` facts",
                "keep sharing them with `cortex hub set URL --share-user`",
            )
        if unsent and hub_heads is None and (change_order.is_merged(tx) or LAST_SYNC.read(tx)):
            raise Unavailable(
                "cannot make `user` private: this database has synced before, and no hub responds",
                "try again when the hub can be reached",
            )

    await ctx.database.read(check)
    # Do this first, so that other processes stop storing `user` facts in the shared database.
    await moving.set_switches(ctx.settings, await ctx.private.open(), keeps_user=True)
    own = await ctx.database.read(list_own)
    sent = {one for one, is_sent in own.items() if is_sent}
    await moving.move_facts(ctx, own, keep=sent)
    path = str(ctx.settings.private_db)
    moved = len(own) - len(sent)
    notes = [f"`user` facts stay on this machine, in {path}; {format_count(moved, 'fact')} moved there"]
    if sent:
        notes.append(
            f"{format_count(len(sent), 'fact')} copied: the hub already has them, and `cortex forget` erases both"
        )
    return PrivateFile(path=path, moved=moved, copied=len(sent), notes=notes)


def list_unsent_episodes(tx: Tx, ctx: Context, hub_heads: Mapping[str, str] | None) -> list[str]:
    """List this machine's episodes and patterns that no other node can have. Erasing others would erase them there."""
    has_synced = change_order.is_merged(tx) or LAST_SYNC.read(tx)
    if hub_state.list_devices(tx) or (hub_heads is None and has_synced):
        return []
    return [one for one, is_sent in moving.list_own_facts(tx, ctx, moving.EPISODES, hub_heads).items() if not is_sent]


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
    """Make the `user` project private for a client that uses a remote server.

    Nothing is copied, because the server does not record which person a `user` fact is about.
    """
    await moving.set_switches(settings, private, keeps_user=True)
    if request.episodes is not None:
        await moving.set_switches(settings, private, keeps_episodes=request.episodes == "private")
    path = str(private.database.path)
    notes = [
        f"new `user` facts stay on this machine, in {path}; restart your agents, so that their MCP servers use it",
        "the server keeps its `user` facts, but they are no longer shown here: store yours again",
    ]
    if request.episodes is not None:
        notes.append(describe_episodes(are_private=request.episodes == "private"))
    if was_lost:
        await record_loss(private)
        notes.append(FRESH_NOTE)
    return PrivateFile(path=path, notes=notes)
