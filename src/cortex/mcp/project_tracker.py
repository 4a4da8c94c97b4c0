"""Tracking of a client's project. A folder's project name can change, even during a session."""

import asyncio
import logging
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from cortex.app import App
from cortex.errors import CortexError
from cortex.memory.ops.facts.projects import ListProjects, RenameProject
from cortex.memory.projects import projects
from cortex.memory.projects.project_location import ProjectLocation, locate_project
from cortex.ops.context import Caller
from cortex.settings import known_folders

logger = logging.getLogger("cortex.mcp.project")


class ProjectTracker:
    """A tracker of one client's project."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._folder: Path | None = None
        self._git_config = ""
        # The inputs from which the location was computed.
        self._state: object = None
        self._location = ProjectLocation("")
        self._notice: str | None = None

    async def place_caller(self, app: App, caller: Caller, folder: Path | None) -> Caller:
        """Return the caller with its project resolved. Pass `folder` only if the project was detected from it."""
        if folder is None:
            return caller
        async with self._lock:
            if self._state != self._read_state(caller, folder):
                await self._update(app, caller, folder)
        name = self._location.name
        return caller if name == caller.project else replace(caller, project=name)

    def take_notice(self) -> str | None:
        """Return the notice that facts remain under a former project name. It is returned once per change."""
        notice = self._notice
        self._notice = None
        return notice

    def _read_state(self, caller: Caller, folder: Path) -> object:
        """Return a value that changes if a git remote changes or the folder disappears. It runs for every call."""
        try:
            config = os.stat(self._git_config)  # noqa: PTH116
        except OSError, ValueError:
            return caller.project, folder, os.path.lexists(folder)
        return caller.project, folder, config.st_ino, config.st_mtime_ns, config.st_size

    async def _update(self, app: App, caller: Caller, folder: Path) -> None:
        checkout = await asyncio.to_thread(known_folders.find_checkout, folder)
        self._git_config = "" if checkout is None else str((checkout.git_dir or checkout.root / ".git") / "config")
        state = self._read_state(caller, folder)
        read = app.context.database.read
        if await asyncio.to_thread(os.path.lexists, folder):
            location = await _follow_folder(app, caller, folder)
        else:
            # The folder was moved. Its project is renamed when it is first used in its new location.
            last = self._location.name if folder == self._folder else caller.project
            location = ProjectLocation(await read(lambda tx: projects.follow_renames(tx, last)))
            state = None
        if location.rename_to is not None:
            state = None  # another process may rename it at any time
        reach = caller.grant.reach
        location = ProjectLocation(
            location.name if reach.includes(location.name) else caller.project,
            elsewhere=tuple(filter(reach.includes, location.elsewhere)),
            unconnected=location.unconnected if caller.grant.is_owner else None,
            left_local=location.left_local if caller.grant.is_owner else (),
        )
        if location != self._location:
            self._notice = location.notice
        self._state = state
        self._folder = folder
        self._location = location


async def _follow_folder(app: App, caller: Caller, folder: Path) -> ProjectLocation:
    """Locate a folder's project, and rename it to the folder's new name if the caller is allowed to."""
    context = app.context
    # the server's project setting does not apply to its clients
    settings = structs.replace(app.settings, project=None)
    location = await context.database.read(lambda tx: locate_project(settings, folder, tx))
    if location.elsewhere and settings.url is not None:
        with suppress(CortexError):  # the call itself reports an outage
            listed = await app.call(ListProjects(), context=replace(context, caller=caller))
            in_use = {project.name for project in listed.projects if project.facts}
            return ProjectLocation(location.name, elsewhere=tuple(old for old in location.elsewhere if old in in_use))
    if location.rename_to is None or not caller.grant.allows("admin"):
        return location
    try:
        await app.call(
            RenameProject(old=location.name, new=location.rename_to), context=replace(context, caller=caller)
        )
    except CortexError as error:  # another process renamed it first, or the database is read-only
        logger.info("the project %r was not renamed: %s", location.name, error.message)
    return await context.database.read(lambda tx: locate_project(settings, folder, tx))
