"""The client's working directory, according to the MCP server's environment, and the server of a client's project."""

import os
from collections.abc import Mapping
from pathlib import Path

from cortex.base.user_projects import is_user_project
from cortex.errors import CortexError
from cortex.settings import Settings, get_default_project

# Clients set these for the servers that they start. A value is one folder, or several joined with `os.pathsep`.
_VARIABLES = ("CLAUDE_PROJECT_DIR", "WORKSPACE_FOLDER_PATHS")


def find_client_folder(environ: Mapping[str, str]) -> Path | None:
    for variable in _VARIABLES:
        first = environ.get(variable, "").split(os.pathsep)[0]
        if first and "\0" not in first and Path(first).is_absolute():
            return Path(first)
    return None


def is_team_folder(settings: Settings) -> bool:
    """Check whether the project of the client's folder is on a server."""
    if settings.url is not None:
        return not is_user_project(settings.project or "")
    if not settings.has_connections:
        return False
    from cortex.settings.connections import find_connection  # most machines have no connections

    try:
        return find_connection(settings, get_default_project(settings, find_client_folder(os.environ))) is not None
    except CortexError:  # the first call reports it
        return False


def bind_project(settings: Settings, project: str, *, is_owner: bool) -> Settings:
    """Return the settings that reach a project for a caller. Only the owner's requests use the connections."""
    if not (is_owner and settings.has_connections):
        return settings
    from cortex.settings.connections import bind_settings  # most machines have no connections

    return bind_settings(settings, project)
