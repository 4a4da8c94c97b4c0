"""`cortex vfs ...` and `cortex workspace fork|import` on all faces."""

from cortex.code.vfs import jobs
from cortex.ops.code.declare import HELP_GROUP, declare
from cortex.ops.operation import Cli, Tool
from cortex.ops.vfs import output

OPERATIONS = (
    declare("vfs.read", jobs.ReadFile, cli='vfs read PATH', http="GET /v1/vfs/read", mcp=Tool("all", "Read a file"), output=output.CONTENT),
    declare("vfs.write", jobs.WriteFile, cli=(Cli("vfs write PATH CONTENT", HELP_GROUP, stdin="content", stdin_encoding="encoding", also=("content",)),), http="POST /v1/vfs/write", mcp=Tool("all", "Write a file"), output=output.WRITTEN),
    declare("vfs.create_file", jobs.CreateFile, cli=(Cli("vfs create PATH CONTENT", HELP_GROUP, stdin="content", stdin_encoding="encoding", also=("content",)),), http="POST /v1/vfs/create", mcp=Tool("all", "Create a file"), output=output.WRITTEN),
    declare("vfs.update_file", jobs.UpdateFile, cli=(Cli("vfs update PATH CONTENT", HELP_GROUP, stdin="content", stdin_encoding="encoding", also=("content",)),), http="POST /v1/vfs/update", mcp=Tool("all", "Update a file"), output=output.WRITTEN),
    declare("vfs.edit", jobs.EditFile, cli=(Cli("vfs edit PATH", HELP_GROUP, rename={"old_text": "old", "new_text": "new"}),), http="POST /v1/vfs/edit", mcp=Tool("all", "Edit a file"), output=output.WRITTEN),
    declare("vfs.move", jobs.MoveFiles, cli='vfs move PATH TO', http="POST /v1/vfs/move", mcp=Tool("all", "Move files"), output=output.CHANGED),
    declare("vfs.copy", jobs.CopyFiles, cli='vfs copy PATH TO', http="POST /v1/vfs/copy", mcp=Tool("all", "Copy files"), output=output.CHANGED),
    declare("vfs.delete", jobs.DeleteFiles, cli='vfs delete PATH', http="POST /v1/vfs/delete", mcp=Tool("all", "Delete files"), output=output.CHANGED),
    declare("vfs.list", jobs.ListFiles, cli='vfs list [PATH]', http="GET /v1/vfs/list", mcp=Tool("all", "List files"), output=output.LISTING),
    declare("vfs.history", jobs.ShowFileHistory, cli='vfs history [PATH]', http="GET /v1/vfs/history", mcp=Tool("all", "History of files"), output=output.HISTORY),
    declare("vfs.diff", jobs.DiffFiles, cli='vfs diff [PATH]', http="GET /v1/vfs/diff", mcp=Tool("all", "Compare versions"), output=output.DIFFERENCES),
    declare("vfs.restore", jobs.RestoreFiles, cli='vfs restore [PATH]', http="POST /v1/vfs/restore", mcp=Tool("code", "Restore files", hidden=("folder",)), output=output.RESTORED),
    declare("vfs.snapshot", jobs.SnapshotTree, cli=(Cli("vfs snapshot [NAME]", HELP_GROUP, also=("name",)),), http="POST /v1/vfs/snapshot", mcp=Tool("all", "Take a snapshot"), output=output.COPY),
    declare("vfs.drop", jobs.DropTree, cli='vfs drop NAME', http="POST /v1/vfs/drop", mcp=Tool("all", "Drop a stored tree", destructive=True), output=output.DROPPED),
    declare("vfs.forget", jobs.ForgetVersions, cli='vfs forget [PATH]', http="POST /v1/vfs/forget", mcp=Tool("all", "Erase versions", destructive=True), output=output.FORGOTTEN, scope="admin"),
    declare("vfs.status", jobs.ShowVersionsStatus, cli='vfs status', http="GET /v1/vfs/status", mcp=Tool("all", "Status of kept versions"), output=output.STATUS),
    declare("vfs.watch", jobs.WatchWorkspace, cli='vfs watch', http="POST /v1/vfs/watch", mcp=Tool("all", "Keep watching", idempotent=True), output=output.STATUS, scope="admin"),
    declare("workspace.fork", jobs.ForkTree, cli='workspace fork NAME', http="POST /v1/vfs/fork", mcp=Tool("all", "Fork a tree"), output=output.COPY),
    declare("workspace.import", jobs.ImportSource, cli=(Cli("workspace import FOLDER [NAME]", HELP_GROUP, also=("name",)),), http="POST /v1/vfs/import", mcp=Tool("all", "Import a source"), output=output.COPY, scope="admin"),
)
