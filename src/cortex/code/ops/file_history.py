"""`vfs history`, which adds the last sessions that changed a path to its versions."""

from contextlib import closing

from msgspec import structs

from cortex.base.system import invocation
from cortex.code.ops.running import run_job
from cortex.code.vfs.jobs import ShowFileHistory
from cortex.code.vfs.results import FileHistory
from cortex.errors import CortexError
from cortex.ops.context import Context

HISTORY_SESSIONS_MAX = 5


async def show_with_sessions(ctx: Context, request: ShowFileHistory) -> FileHistory:
    history = await run_job(ctx, request)
    if not history.path:
        return history
    try:
        if ctx.database:
            return await _add_sessions(ctx, history)
        if not ctx.settings.db.exists():
            return history
        from cortex.client.opening import open_routed_app  # other code commands open no database

        invocation.CURRENT.get().wait_for_turn()
        with closing(open_routed_app(ctx.settings, face="cli", project=ctx.caller.project, create=False)) as app:
            return await _add_sessions(app.context, history)
    except CortexError as error:
        return structs.replace(history, notes=[f"Sessions are not shown: {error.message}."])


async def _add_sessions(ctx: Context, history: FileHistory) -> FileHistory:
    # Imported late, because the other `vfs` commands do not need them.
    from cortex.dispatch.invoke import PartialRead, require_operation
    from cortex.sessions.ops.episodes.messages import ListEpisodes

    request = ListEpisodes(at=f"/{history.path}", project=history.project, limit=HISTORY_SESSIONS_MAX)
    with PartialRead(require_operation(request)) as reading:
        listing = reading.mark(request, await ctx.call(request))
    changes = [episode.change for episode in listing.episodes if episode.change]
    return structs.replace(history, changes=changes, notes=listing.notes)
