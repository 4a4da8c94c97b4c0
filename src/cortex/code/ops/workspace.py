"""The operations behind `cortex code index`, `cortex code status` and `cortex workspace`."""

from cortex.code.ops import workspace_output as output
from cortex.code.ops.running import declare
from cortex.code.workspaces import jobs
from cortex.ops.operation import Cli, Output, Terminal, Tool

OPERATIONS = (
    declare(
        "code.index",
        jobs.IndexCode,
        cli=(Cli("code index [TREE]", also=("tree",)),),
        http="POST /v1/code/index",
        mcp=Tool("all", "Index code", idempotent=True),
        output=Output(output.format_status),
    ),
    declare(
        "code.status",
        jobs.ShowIndexStatus,
        cli=(Cli("code status [TREE]", also=("tree",)),),
        http="GET /v1/code/status",
        mcp=Tool("all", "Status of the code index"),
        output=Output(output.format_status),
    ),
    declare(
        "workspace.create",
        jobs.CreateWorkspace,
        cli=(Cli("workspace create NAME [ROOT_PATH]", rename={"workspace_type": "type"}, also=("root_path",)),),
        http="POST /v1/workspaces",
        mcp=Tool("all", "Create a workspace", idempotent=True, default_workspace="set"),
        output=Output(output.format_workspace),
        example={"name": "shop", "root_path": "/srv/shop", "workspace_type": "python"},
        scope="admin",
    ),
    declare(
        "workspace.list",
        jobs.ListWorkspaces,
        cli="workspace list",
        http="GET /v1/workspaces",
        mcp=Tool("all", "List workspaces"),
        output=Output(output.format_workspaces, notes=lambda listed: listed.unreadable),
    ),
    declare(
        "workspace.show",
        jobs.ShowWorkspace,
        cli=(Cli("workspace show [WORKSPACE]", also=("workspace",)),),
        http="GET /v1/workspaces/{workspace}",
        mcp=Tool("all", "Show a workspace"),
        output=Output(output.format_workspace),
    ),
    declare(
        "workspace.delete",
        jobs.DeleteWorkspace,
        cli="workspace delete WORKSPACE",
        http="DELETE /v1/workspaces/{workspace}",
        mcp=Tool("all", "Delete a workspace", destructive=True, default_workspace="clear"),
        output=Output(output.format_deleted),
        scope="admin",
    ),
    declare(
        "workspace.verify",
        jobs.VerifyWorkspace,
        cli=(Cli("workspace verify [WORKSPACE]", also=("workspace",)),),
        http="GET /v1/workspaces/{workspace}/verify",
        mcp=Tool("all", "Verify a workspace"),
        output=Output(output.format_verification),
        terminal=Terminal(verifies=True),
    ),
)
