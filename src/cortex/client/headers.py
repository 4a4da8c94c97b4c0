"""What a client says of itself with each request."""

from pathlib import Path
from urllib.parse import quote

from cortex.base.version import __version__
from cortex.errors import Unauthenticated
from cortex.server.headers import AGENT, FOLDER, FOR_MODEL, FORMER_PROJECTS, PROJECT
from cortex.settings import Settings, known_folders


def headers(settings: Settings, project: str, *, for_model: bool = False) -> dict[str, str]:
    """Its version, the project that it works in, and where they are set its agent and its key."""
    said = {"user-agent": f"cortex/{__version__}", PROJECT: quote(project, safe="")}
    if settings.agent is not None:
        said[AGENT] = quote(settings.agent, safe="")
    if settings.key is not None:
        said["authorization"] = f"Bearer {settings.key!s}"
    if for_model:
        said[FOR_MODEL] = "1"
    return said


def folder_header(folder: Path | None) -> dict[str, str]:
    """The folder that it works in, for the node that serves its own file."""
    return {FOLDER: quote(bytes((folder or Path()).absolute()))}


def former_projects_header(settings: Settings, folder: Path) -> dict[str, str]:
    """The former project names of a folder, for a node that cannot look into it; empty if there are none."""
    entry = known_folders.record_folder(settings, folder)
    return {FORMER_PROJECTS: ",".join(quote(name, safe="") for name in entry.former)} if entry and entry.former else {}


def missing_key_error(node: str) -> Unauthenticated:
    """The error for a client that was given a node but no API key."""
    return Unauthenticated(
        f"{node} needs an API key, and none is set",
        "set CORTEX_KEY (the setting `key`); `cortex key create --name NAME` on the node's machine makes one",
    )
