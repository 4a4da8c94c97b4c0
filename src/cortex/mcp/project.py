"""Detection of a client's project, from its roots or else from its working directory."""

import asyncio
import logging
import os
import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

from cortex.app import App
from cortex.mcp.calling import Calling, request_roots, sends_roots_with_requests
from cortex.mcp.project_tracker import ProjectTracker
from cortex.ops.context import Caller
from cortex.settings import project_detection

MCP_ROOTS_SECONDS = 3
MCP_FOLDERS_MAX = 64
_ROOTS_STEPS = 30

# Some Windows clients put a path directly after the scheme, so that its drive looks like a host.
_DRIVE_AS_HOST = re.compile(r"^file://(?=[A-Za-z]:)")

logger = logging.getLogger("cortex.mcp.workplace")


class ProjectResolver:
    """A resolver that finds the project at the first call and caches it until the roots change.

    `folder` is the client's working directory if it has no roots. If that is unknown too, `otherwise` is the project.
    Roots are used only if the client is `here`, on this machine.
    """

    def __init__(self, folder: Path | None, otherwise: str = "", *, here: bool = True) -> None:
        self._folder = folder
        self._default_project = otherwise
        self._is_local = here
        self._lock = asyncio.Lock()
        self._project: str | None = None
        self._changes = 0
        # For protocol versions that send roots with each request: the last folder and its project.
        self._last_root: tuple[Path | None, str] | None = None
        # The folder from which each project was detected, most recent last.
        self._folders: dict[str, Path] = {}
        self.tracker = ProjectTracker()
        # True if a network client names its project in a header or in the URL.
        self.is_project_named = False
        # True if the session lasts for one request, so the server cannot send requests to the client.
        self.is_stateless = False

    @property
    def uses_server_default(self) -> bool:
        """True if the client named no project and has no folder, so that the server chose the project."""
        return not self.is_project_named and self._folder is None and not self._folders

    def lacks_roots(self, calling: Calling) -> bool:
        """Check whether the project depends on roots that the server cannot request."""
        return self.is_stateless and self._is_local and not self.is_project_named and calling.client.has_roots

    async def project(self, calling: Calling) -> str:
        """Return the project for a request that names none. Raises RootsNeeded."""
        if self._is_local and sends_roots_with_requests(calling):
            return await self._detect_from_roots(request_roots(calling))
        if self._project is not None:
            return self._project
        async with self._lock:
            if self._project is not None:
                return self._project
            changes = self._changes
            folder = (await _fetch_root(calling) if self._is_local and not self.is_stateless else None) or self._folder
            detected = await self._detect(folder)
            if changes == self._changes:
                self._project = detected
            return detected

    async def folder(self, calling: Calling) -> Path | None:
        """Return the client's working directory, if it is known. Raises RootsNeeded."""
        return self._folders.get(await self.project(calling))

    def get_known_folder(self, project: str) -> Path | None:
        """Return the client's folder without asking the client. The project may have come from a setting instead."""
        return self._folders.get(project) or next(reversed(self._folders.values()), self._folder)

    def on_roots_changed(self) -> None:
        self._project = None
        self._changes += 1

    async def place_caller(self, app: App, caller: Caller) -> Caller:
        """Return the caller with its project resolved from its folder. The project may have been renamed."""
        return await self.tracker.place_caller(app, caller, self._folders.get(caller.project))

    async def _detect_from_roots(self, uris: list[str] | None) -> str:
        folder = next(filter(None, map(parse_folder_uri, uris or ())), self._folder)
        if self._last_root is None or (uris is not None and self._last_root[0] != folder):
            self._last_root = folder, await self._detect(folder)
        return self._last_root[1]

    async def _detect(self, folder: Path | None) -> str:
        if folder is None:
            return self._default_project
        project = await asyncio.to_thread(detect_project, folder)
        if self._folders.pop(project, None) is None and len(self._folders) >= MCP_FOLDERS_MAX:
            del self._folders[next(iter(self._folders))]
        self._folders[project] = folder
        return project


def detect_project(folder: Path) -> str:
    return project_detection.detect(folder, home=project_detection.find_user_home() or Path("/"))


def parse_folder_uri(uri: str) -> Path | None:
    try:
        parts = urlsplit(_DRIVE_AS_HOST.sub("file:///", uri))
    except ValueError:
        return None
    path = unquote(parts.path)
    if os.name == "nt":
        path = path.lstrip("/")
    if parts.scheme != "file" or parts.netloc not in ("", "localhost") or "\0" in path:
        return None
    return Path(path) if Path(path).is_absolute() else None


async def _fetch_root(calling: Calling) -> Path | None:
    """Ask the client for its first root folder. Return None if it has none or does not respond in time."""
    if not calling.client.has_roots:
        return None
    listing = asyncio.ensure_future(calling.list_roots())
    try:
        # Loading the SDK stalls the process. That uses up only one step, so the response can still be read in time.
        for _ in range(_ROOTS_STEPS):
            await asyncio.wait([listing], timeout=MCP_ROOTS_SECONDS / _ROOTS_STEPS)
            if listing.done():
                return next(filter(None, map(parse_folder_uri, listing.result())), None)
        logger.warning("cannot get the client's roots: it did not respond within %d s", MCP_ROOTS_SECONDS)
    except ValueError as error:
        logger.warning("cannot get the client's roots: %s", error)
    finally:
        listing.cancel()
    return None
