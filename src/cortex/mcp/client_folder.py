"""The client's working directory, according to the MCP server's environment."""

import os
from collections.abc import Mapping
from pathlib import Path

# Clients set these for the servers that they start. A value is one folder, or several joined with `os.pathsep`.
_VARIABLES = ("CLAUDE_PROJECT_DIR", "WORKSPACE_FOLDER_PATHS")


def find_client_folder(environ: Mapping[str, str]) -> Path | None:
    for variable in _VARIABLES:
        first = environ.get(variable, "").split(os.pathsep)[0]
        if first and "\0" not in first and Path(first).is_absolute():
            return Path(first)
    return None
