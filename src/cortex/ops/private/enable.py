"""Makes the `user` project private. Also has the `doctor` messages for when that project is still shared."""

from collections.abc import Mapping
from functools import partial

from msgspec import Struct

from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import Conflict, Unavailable
from cortex.ledger.exchange import heads
from cortex.memory import change_order, private_facts
from cortex.ops.context import Context
from cortex.ops.node_state import hub_state
from cortex.ops.operation import Request
from cortex.ops.private import moving

SHARED_FOUND = "`user` facts are shared: everyone who uses this memory gets your personal preferences"
SHARED_HINT = "`cortex private enable` keeps them on this machine"


class PrivateFile(Struct, frozen=True, kw_only=True):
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


async def make_user_private(ctx: Context, hub_heads: Mapping[str, str] | None) -> PrivateFile:
    """Move this machine's `user` facts to the private database. `hub_heads` are the hub's log heads, if known."""
    sizes = {origin: heads.parse_size(head) for origin, head in (hub_heads or {}).items()}
    list_own = partial(moving.list_user_facts, ctx=ctx, hub_sizes=sizes)

    def check(tx: Tx) -> None:
        # Erasing a fact that another node has would erase it there too.
        unsent = [one for one, is_sent in list_own(tx).items() if not is_sent]
        if unsent and hub_state.list_devices(tx):
            raise Conflict(
                "cannot make `user` private: this hub's devices already have its `user` facts",
                "keep sharing them with `cortex hub set URL --share-user`",
            )
        if unsent and hub_heads is None and (change_order.is_merged(tx) or hub_state.read_value(tx, "synced_at")):
            raise Unavailable(
                "cannot make `user` private: this database has synced before, and no hub responds",
                "try again when the hub can be reached",
            )

    await ctx.database.read(check)
    # Do this first, so that other processes stop storing `user` facts in the shared database.
    await moving.set_keeps_user(ctx, keeps=True)
    own = await ctx.database.read(list_own)
    sent = {one for one, is_sent in own.items() if is_sent}
    await moving.move_facts(ctx, own, keep=sent)
    path, moved = str(ctx.settings.private_db), len(own) - len(sent)
    notes = [f"`user` facts stay on this machine, in {path}; {format_count(moved, 'fact')} moved there"]
    if sent:
        notes.append(
            f"{format_count(len(sent), 'fact')} copied: the hub already has them, and `cortex forget` erases both"
        )
    return PrivateFile(path=path, moved=moved, copied=len(sent), notes=notes)


async def enable_for_client(private: Context) -> PrivateFile:
    """Make the `user` project private for a client that uses a remote server.

    Nothing is copied, because the server does not record which person a `user` fact is about.
    """
    await private.database.write(partial(private_facts.set_keeps_user, keeps=True))
    path = str(private.database.path)
    notes = [
        f"new `user` facts stay on this machine, in {path}; restart your agents, so that their MCP servers use it",
        "the server keeps its `user` facts, but they are no longer shown here: store yours again",
    ]
    return PrivateFile(path=path, notes=notes)
