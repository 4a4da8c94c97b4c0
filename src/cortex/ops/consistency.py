"""Rules for what must be brought up to date before an operation: a cluster's votes and keys, and followed files."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.errors import Unavailable
from cortex.memory.state_records import UNSYNCED_RESTORE
from cortex.ops import journal
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.trust.admission.policy import has_reviewed

# If a majority does not respond within this time, an admin request proceeds anyway. That is safe, because the write
# itself fails without a majority.
REFRESH_SECONDS = 1.0

Consistency = Annotated[
    Literal["local", "linearizable"],
    Meta(
        description="In a cluster, `linearizable` makes the read wait for every vote that any member has acknowledged."
    ),
]

_IS_FOLLOWING_SUSPENDED: ContextVar[bool] = ContextVar("is_following_suspended", default=False)


def is_linearizable(request: Struct) -> bool:
    return getattr(request, "consistency", None) == "linearizable"


async def catch_up_if_needed(ctx: Context, operation: Operation, request: Struct) -> None:
    """Catch up with the cluster before a linearizable read, or a change that may depend on another member's change."""
    if is_linearizable(request):
        await ctx.journal.catch_up()
    elif operation.waits_for == "cluster":
        await refresh_view(ctx)
    elif operation.waits_for == "hub":
        await sync_after_restore(ctx)


async def is_behind_hub(ctx: Context) -> bool:
    """Check whether this is a device that has not synced since it was restored."""
    if not ctx.settings.hub_file.exists():
        return False
    return await ctx.database.read(UNSYNCED_RESTORE.exists)


async def sync_after_restore(ctx: Context) -> None:
    """Sync a restored device before it imports files, or raise Unavailable.

    The hub has the entries that were imported since the backup, with their pins and corrections. An import would store
    them a second time without those.
    """
    if not await is_behind_hub(ctx):
        return
    await ctx.sync.confirm_changes()
    if await is_behind_hub(ctx):
        raise Unavailable(
            "cannot import files: this device has not synced with its hub since it was restored",
            "run `cortex hub sync`, or `cortex hub unset` if the hub is gone",
        )


async def try_sync(ctx: Context) -> bool:
    """Sync before revising facts that nobody edited, and return whether all peers responded.

    Such a revision would undo a retraction or correction that this node has not received yet.
    """
    states = ctx.sync.peer_states()
    if any(state.error for state in states):
        return False
    before = {state.name: state.synced_at for state in states}
    await ctx.sync.confirm_changes()
    return all(state.synced_at != before.get(state.name) for state in ctx.sync.peer_states())


async def refresh_view(ctx: Context) -> bool:
    """Catch up with the other cluster members if a majority responds in time. Return whether that succeeded."""
    if await ctx.database.read(journal.read_ordering) == "cluster":
        with suppress(Unavailable):
            await ctx.journal.catch_up(REFRESH_SECONDS)
            return True
    return False


def is_following_suspended() -> bool:
    return _IS_FOLLOWING_SUSPENDED.get()


@contextmanager
def suspend_following() -> Iterator[None]:
    """Run the requests in this block without the steps of following, so that an import does not start another."""
    token = _IS_FOLLOWING_SUSPENDED.set(True)
    try:
        yield
    finally:
        _IS_FOLLOWING_SUSPENDED.reset(token)


async def has_reviewed_projects(ctx: Context) -> bool:
    has_any = ctx.database.try_read_now(has_reviewed)
    return await ctx.database.read(has_reviewed) if has_any is None else has_any
