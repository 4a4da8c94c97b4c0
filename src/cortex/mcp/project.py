"""The project a client works in: what its roots say, else the folder that it was started in."""

import asyncio
import logging
import os
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from mcp.server.context import ServerRequestContext
from mcp.shared.exceptions import MCPError
from mcp.shared.message import ServerMessageMetadata
from mcp.types import ListRootsRequest, ListRootsResult

from cortex.app import App
from cortex.mcp import roots
from cortex.mcp.project_tracker import ProjectTracker
from cortex.ops.context import Caller
from cortex.settings import project_detection

MCP_ROOTS_SECONDS = 3
MCP_FOLDERS_MAX = 64

Calling = ServerRequestContext[Any, Any]

logger = logging.getLogger("cortex.mcp.workplace")


class ProjectResolver:
    """Finds the project at the first call and keeps it until the roots change.

    `folder` is where the client works if it names no roots; where that is not known either, `otherwise` is the project.
    Only roots of a client that is `here`, on this machine, name folders that can be looked into. `former` is the
    header in which a client elsewhere lists its former project names.
    """

    def __init__(self, folder: Path | None, otherwise: str = "", *, here: bool = True, former: str = "") -> None:
        self._folder = folder
        self._otherwise = otherwise
        self._here = here
        self._finding = asyncio.Lock()
        self._found: str | None = None
        self._changes = 0
        # Where roots come with each request: the last folder, and its project.
        self._last_root: tuple[Path | None, str] | None = None
        # The folder that each project was found from, the latest last.
        self._folders: dict[str, Path] = {}
        self.tracker = ProjectTracker(former)

    async def project(self, calling: Calling) -> str:
        """The project of a request that names none. Raises RootsNeeded."""
        if self._here and roots.sends_roots_with_requests(calling):
            return await self._project_of_roots(roots.request_roots(calling))
        if self._found is not None:
            return self._found
        async with self._finding:
            if self._found is not None:
                return self._found
            changes = self._changes
            folder = (await _root(calling) if self._here else None) or self._folder
            found = await self._detect(folder)
            if changes == self._changes:
                self._found = found
            return found

    async def folder(self, calling: Calling) -> Path | None:
        """The folder that the client works in, if that is known. Raises RootsNeeded."""
        return self._folders.get(await self.project(calling))

    def known_folder(self, project: str) -> Path | None:
        """The client's folder as far as it is known without asking. A setting may have named the project."""
        return self._folders.get(project) or next(reversed(self._folders.values()), self._folder)

    def changed(self) -> None:
        """The client has other roots now."""
        self._found = None
        self._changes += 1

    async def place_caller(self, app: App, caller: Caller) -> Caller:
        """The caller in the project that holds the memory of its folder, whose name may have changed."""
        return await self.tracker.place_caller(app, caller, self._folders.get(caller.project))

    async def _project_of_roots(self, uris: list[str] | None) -> str:
        folder = next(filter(None, map(folder_of, uris or ())), self._folder)
        if self._last_root is None or (uris is not None and self._last_root[0] != folder):
            self._last_root = folder, await self._detect(folder)
        return self._last_root[1]

    async def _detect(self, folder: Path | None) -> str:
        if folder is None:
            return self._otherwise
        project = await asyncio.to_thread(project_of, folder)
        if self._folders.pop(project, None) is None and len(self._folders) >= MCP_FOLDERS_MAX:
            del self._folders[next(iter(self._folders))]
        self._folders[project] = folder
        return project


def project_of(folder: Path) -> str:
    """The project that a folder of this machine belongs to."""
    return project_detection.detect(folder, home=project_detection.user_home() or Path("/"))


def folder_of(uri: str) -> Path | None:
    """The folder that a `file:` URI names; None for anything else."""
    try:
        parts = urlsplit(uri)
    except ValueError:
        return None
    path = unquote(parts.path)
    if os.name == "nt":
        path = path.lstrip("/")
    if parts.scheme != "file" or parts.netloc not in ("", "localhost") or "\0" in path:
        return None
    return Path(path) if Path(path).is_absolute() else None


async def _root(calling: Calling) -> Path | None:
    """The client's first root that is a folder. A client that does not answer in time is as one that has none."""
    capabilities = calling.session.client_capabilities
    if capabilities is None or capabilities.roots is None:
        return None
    try:
        listed = await calling.session.send_request(
            ListRootsRequest(),
            ListRootsResult,
            request_read_timeout_seconds=MCP_ROOTS_SECONDS,
            # Asked within the answer to the call: over HTTP there may be no other way to the client.
            metadata=ServerMessageMetadata(related_request_id=calling.request_id),
        )
    except (MCPError, ValueError) as error:  # a ValueError is an answer of the wrong form
        logger.warning("the client's roots are not known: %s", error)
        return None
    return next((folder for root in listed.roots if (folder := folder_of(str(root.uri)))), None)
