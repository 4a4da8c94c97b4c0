"""Project names that a model guesses: the repository's short name, its path, or "global".

Storing under such a name would create a project that no later session reads.
"""

import asyncio
import os
import re
from pathlib import Path
from typing import Any

from cortex.base.quoting import format_label
from cortex.base.request_base import get_project, replace_projects
from cortex.errors import Forbidden, Invalid, Unauthenticated, Unavailable
from cortex.mcp.calling import Calling
from cortex.mcp.project import detect_project
from cortex.mcp.session import ClientSession
from cortex.memory.ops.facts.read import ListFacts
from cortex.ops.context import Caller
from cortex.ops.operation import Request
from cortex.settings import known_folders
from cortex.settings.connections import find_connection
from cortex.settings.project_detection import USER, check_name

_NAME_CHARS = 80
_PATH = re.compile(r"(?:~|\.\.?)(?:[/\\]|\Z)|(?:[A-Za-z]:)?[/\\]")
_URL_START = re.compile(r"\A(?:\w+://)?(?:[\w.-]+@)?[\w-]+(?:\.[\w-]+)+(?::\d+)?[:/]")
# The project of a repository without a remote ends in a digest of its path.
_DIGEST = re.compile(r"-[0-9a-f]{6}\Z")


async def resolve_guesses(
    session: ClientSession, calling: Calling, request: Request[Any], *, is_read: bool
) -> tuple[Request[Any], list[str]]:
    """Replace the guessed names that no project has, and return a notice for each. Raises Invalid for other folders."""
    if session.grant.is_user_view:
        return request, []
    caller = None if session.resolver.lacks_roots(calling) else await session.identify_caller(calling)
    meant = {}
    for name in dict.fromkeys(filter(None, map(get_project, (request, *getattr(request, "facts", ()))))):
        if (caller and name == caller.project) or name in (USER, *(session.grant.reach.patterns or ())):
            continue
        if session.grant.key is None:  # only the owner's guesses are compared with folders
            project = await asyncio.to_thread(_interpret, session, caller, check_name(name))
        else:
            project = _interpret(session, caller, check_name(name))
        if not (project or _PATH.match(name)) or await _exists(session, calling, name, is_read=is_read):
            continue
        if project is None:
            raise Invalid(
                f"the project {name!r} does not exist, and looks like a folder",
                "pass a project's name, such as owner/repo, or leave `project` out to use the current one",
            )
        meant[name] = project
    notices = [
        f"Used the project {format_label(project, _NAME_CHARS)} for {format_label(name, _NAME_CHARS)}."
        for name, project in meant.items()
    ]
    return replace_projects(request, meant), notices


def _interpret(session: ClientSession, caller: Caller | None, name: str) -> str | None:
    """Return the project that a name probably means. It never reveals one that the caller may not access."""
    if name.lower() == "global":
        project = USER
    elif caller and caller.grant.reach.includes(caller.project) and _names_own_project(session, caller, name):
        project = caller.project
    else:
        return None
    # A name that the user connected to a server is no guess, and its facts must not go to another one.
    connection = find_connection(session.settings, name) if session.grant.key is None else None
    return project if connection in (None, find_connection(session.settings, project)) else None


def _names_own_project(session: ClientSession, caller: Caller, name: str) -> bool:
    if caller.project == USER:
        return False
    # A client with an API key must not learn about this machine's folders.
    folder = session.resolver.get_known_folder(caller.project) if session.grant.key is None else None
    if _PATH.match(name):
        path = Path(os.path.expanduser(name))  # noqa: PTH111 (Path.expanduser raises without a home)
        return name == "." or (folder is not None and detect_project(folder / path) == detect_project(folder))
    own = caller.project.lower()
    names = {own, own.rpartition("/")[2], _DIGEST.sub("", own), "current"}
    if folder is not None and (checkout := known_folders.find_checkout(folder)):
        names.add(checkout.root.name.lower())
    return _URL_START.sub("", name).removesuffix(".git").lower() in names


async def _exists(session: ClientSession, calling: Calling, name: str, *, is_read: bool) -> bool:
    """Look for a project where the request would run, and with the client's permissions."""
    try:
        for listing in (ListFacts(project=name, every=True, limit=1), ListFacts(project=name, retracted=True, limit=1)):
            if (await session.run(calling, listing)).facts:
                return True
    except Forbidden:
        return False
    except (Unauthenticated, Unavailable) as error:
        if not is_read and not error.is_outage:
            raise
        # A read reports the outage itself. A store is kept privately, where only the project that was meant finds it.
        return is_read
    return False
