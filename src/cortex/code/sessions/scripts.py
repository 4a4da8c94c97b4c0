"""The workspace commands `setup` and `teardown`, which prepare and clean up a session's folder."""

from pathlib import Path
from typing import Literal

from cortex.base.quoting import quote
from cortex.code.commands import runs
from cortex.code.context import JobContext
from cortex.code.model import CodeSession, WorkspaceRecord
from cortex.code.workspaces.access import use_workspace
from cortex.errors import Forbidden, NotFound, Unavailable

_OUTPUT_CHARS_MAX = 300


def list_variables(session: CodeSession) -> dict[str, str]:
    """Return the environment variables for a command. The id is unique, so scripts can derive ports from it."""
    return {"SESSION_NAME": session.name, "SESSION_ID": str(session.id)}


def run_folder_script(
    ctx: JobContext, record: WorkspaceRecord, session: CodeSession, name: Literal["setup", "teardown"]
) -> list[str]:
    assert session.folder is not None
    try:
        with use_workspace(ctx, record) as workspace:
            command = runs.get_command(workspace.work_db, ctx.caller, name)
        place = runs.RunPlace(Path(session.folder), session.name, "")
        run = runs.run_command(ctx, record, command, place, list_variables(session))
    except NotFound:
        return []
    except (Forbidden, Unavailable) as error:
        return [f"The command {name} was not run: {error.message}."]
    return [f"The command {name} " + ("succeeded." if run.ok else f"failed: {quote(run.output[-_OUTPUT_CHARS_MAX:])}")]
