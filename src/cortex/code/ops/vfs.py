"""The operations behind `cortex vfs`, `cortex workspace fork` and `cortex workspace import`."""

from contextlib import closing

from msgspec import structs

from cortex.base.system import invocation
from cortex.code.ops import vfs_output as output
from cortex.code.ops.running import declare, run_job
from cortex.code.vfs import jobs
from cortex.code.vfs.jobs import ShowFileHistory
from cortex.code.vfs.results import FileHistory
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Tool

HISTORY_SESSIONS_MAX = 5


async def _show_with_sessions(ctx: Context, request: ShowFileHistory) -> FileHistory:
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


OPERATIONS = (
    declare(
        "vfs.read",
        jobs.ReadFile,
        cli="vfs read PATH",
        http="GET /v1/vfs/read",
        mcp=Tool("all", "Read a file"),
        output=output.CONTENT,
    ),
    declare(
        "vfs.write",
        jobs.WriteFile,
        cli=(Cli("vfs write PATH CONTENT", stdin="content", stdin_encoding="encoding", also=("content",)),),
        http="POST /v1/vfs/write",
        mcp=Tool("all", "Write a file"),
        output=output.WRITTEN,
    ),
    declare(
        "vfs.create_file",
        jobs.CreateFile,
        cli=(Cli("vfs create PATH CONTENT", stdin="content", stdin_encoding="encoding", also=("content",)),),
        http="POST /v1/vfs/create",
        mcp=Tool("all", "Create a file"),
        output=output.WRITTEN,
    ),
    declare(
        "vfs.update_file",
        jobs.UpdateFile,
        cli=(Cli("vfs update PATH CONTENT", stdin="content", stdin_encoding="encoding", also=("content",)),),
        http="POST /v1/vfs/update",
        mcp=Tool("all", "Update a file"),
        output=output.WRITTEN,
    ),
    declare(
        "vfs.edit",
        jobs.EditFile,
        cli=(Cli("vfs edit PATH", rename={"old_text": "old", "new_text": "new"}),),
        http="POST /v1/vfs/edit",
        mcp=Tool("all", "Edit a file"),
        output=output.WRITTEN,
    ),
    declare(
        "vfs.move",
        jobs.MoveFiles,
        cli="vfs move PATH TO",
        http="POST /v1/vfs/move",
        mcp=Tool("all", "Move files"),
        output=output.CHANGED,
    ),
    declare(
        "vfs.copy",
        jobs.CopyFiles,
        cli="vfs copy PATH TO",
        http="POST /v1/vfs/copy",
        mcp=Tool("all", "Copy files"),
        output=output.CHANGED,
    ),
    declare(
        "vfs.delete",
        jobs.DeleteFiles,
        cli="vfs delete PATH",
        http="POST /v1/vfs/delete",
        mcp=Tool("all", "Delete files"),
        output=output.CHANGED,
    ),
    declare(
        "vfs.list",
        jobs.ListFiles,
        cli="vfs list [PATH]",
        http="GET /v1/vfs/list",
        mcp=Tool("all", "List files"),
        output=output.LISTING,
    ),
    declare(
        "vfs.history",
        jobs.ShowFileHistory,
        cli="vfs history [PATH]",
        http="GET /v1/vfs/history",
        mcp=Tool("all", "History of files"),
        output=output.HISTORY,
        answer=_show_with_sessions,
    ),
    declare(
        "vfs.diff",
        jobs.DiffFiles,
        cli="vfs diff [PATH]",
        http="GET /v1/vfs/diff",
        mcp=Tool("all", "Compare versions"),
        output=output.DIFFERENCES,
    ),
    declare(
        "vfs.restore",
        jobs.RestoreFiles,
        cli="vfs restore [PATH]",
        http="POST /v1/vfs/restore",
        mcp=Tool("code", "Restore files", hidden=("folder",)),
        output=output.RESTORED,
    ),
    declare(
        "vfs.snapshot",
        jobs.SnapshotTree,
        cli=(Cli("vfs snapshot [NAME]", also=("name",)),),
        http="POST /v1/vfs/snapshot",
        mcp=Tool("all", "Take a snapshot"),
        output=output.COPY,
    ),
    declare(
        "vfs.drop",
        jobs.DropTree,
        cli="vfs drop NAME",
        http="POST /v1/vfs/drop",
        mcp=Tool("all", "Drop a stored tree", destructive=True),
        output=output.DROPPED,
    ),
    declare(
        "vfs.forget",
        jobs.ForgetVersions,
        cli="vfs forget [PATH]",
        http="POST /v1/vfs/forget",
        mcp=Tool("all", "Erase versions", destructive=True),
        output=output.FORGOTTEN,
        scope="admin",
    ),
    declare(
        "vfs.status",
        jobs.ShowVersionsStatus,
        cli="vfs status",
        http="GET /v1/vfs/status",
        mcp=Tool("all", "Status of stored versions"),
        output=output.STATUS,
    ),
    declare(
        "vfs.watch",
        jobs.WatchWorkspace,
        cli="vfs watch",
        http="POST /v1/vfs/watch",
        mcp=Tool("all", "Watch for file changes", idempotent=True),
        output=output.STATUS,
        scope="admin",
    ),
    declare(
        "workspace.fork",
        jobs.ForkTree,
        cli="workspace fork NAME",
        http="POST /v1/vfs/fork",
        mcp=Tool("all", "Fork a tree"),
        output=output.COPY,
    ),
    declare(
        "workspace.import",
        jobs.ImportSource,
        cli=(Cli("workspace import FOLDER [NAME]", also=("name",)),),
        http="POST /v1/vfs/import",
        mcp=Tool("all", "Import a source"),
        output=output.COPY,
        scope="admin",
    ),
)
