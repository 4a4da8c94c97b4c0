"""The chain from a host to memory, as its files have it: which command of ours stands there, and what is wrong."""

import re
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Literal, NamedTuple, TypeAlias

from cortex import settings
from cortex.errors import Conflict, CortexError, NotFound
from cortex.integrations import (
    config_paths,
    file_backup,
    hooks_entry,
    mcp_entry,
    reversible_edit,
    tool_access,
    tool_permissions,
)
from cortex.integrations.access_check import AccessReport, check_access
from cortex.integrations.clients import HOSTS, ClientProgram
from cortex.integrations.config_paths import MachinePaths, Scope
from cortex.integrations.hooks import events
from cortex.integrations.hooks.command import CODE, NO_KEEP, split_options
from cortex.integrations.json_edit import elements_of, members_of
from cortex.settings import project_detection

_PYTHON = re.compile(r"(?:python|pypy)[\d.]*[tw]?(?:\.exe)?", re.IGNORECASE)
_CORTEX = re.compile(r"cortex(?:-memory)?(?:\.exe)?", re.IGNORECASE)
# All that hosts pass on of their own environment to a server, and some nothing more.
_PASSED_ON = re.compile(
    "HOME|LOGNAME|PATH|SHELL|TERM|USER|APPDATA|HOMEDRIVE|HOMEPATH|LOCALAPPDATA|PATHEXT|PROCESSOR_ARCHITECTURE"
    "|SYSTEMDRIVE|SYSTEMROOT|TEMP|USERNAME|USERPROFILE"
)


class InstalledEntry(NamedTuple):
    """A file in which a host may have our server or our hooks; `remembered` where `cortex install` wrote them."""

    host: ClientProgram
    scope: Scope
    kind: Literal["server", "hooks"]
    path: Path
    remembered: bool
    keeps: bool = True
    # Of a server: whether the model sees its tools and may use them.
    access: AccessReport | None = None

    @property
    def name(self) -> str:
        """What people call it."""
        return f"{self.host.title} {self.kind}{' in this project' if self.scope == 'project' else ''}"

    @property
    def mending(self) -> str:
        """The command that writes it anew."""
        scope = " --scope project" if self.scope == "project" else ""
        hooks = (" --hooks" if self.keeps else f" --hooks {NO_KEEP}") if self.kind == "hooks" else ""
        return f"`cortex install --client {self.host.name}{scope}{hooks}`"


class TestableCommand(NamedTuple):
    """A command of ours: what to start, what it finds in its environment, and the file or node that it remembers in.

    Settings are left out of both: it is not to be started on somebody's memory. `note` is for the user.
    """

    words: tuple[str, ...]
    environment: Mapping[str, str]
    memory: str
    note: str = ""


class SkipReason(NamedTuple):
    """Why a command is not started."""

    why: str


# An error is what is wrong, with what mends it.
Found: TypeAlias = TestableCommand | SkipReason | CortexError


def find_installed(home: Path, ground: MachinePaths) -> list[tuple[InstalledEntry, Found]]:
    """What there is of Cortex in the files of all hosts, for the person and for the project."""
    found: dict[str, tuple[InstalledEntry, Found]] = {}
    for link in _links(home, ground):
        try:
            there = _read(link, ground)
            access = None if there is None else _check_tools(link, home, ground)
        except CortexError as error:
            # A damaged file that holds both server and hooks is told of once.
            found.setdefault(error.message, (link, error))
        else:
            if there is not None:
                found[f"{link.kind} {link.path}"] = link._replace(access=access), there
    return list(found.values())


def _check_tools(link: InstalledEntry, home: Path, ground: MachinePaths) -> AccessReport | None:
    """Whether the tools of a server are visible and allowed in the current project."""
    if link.kind != "server":
        return None
    text = reversible_edit.text_of(link.path) or ""
    chosen = settings.load(flags={"home": str(home)}, environ=_passed_on(ground), cwd=ground.project)
    access = tool_access.read_access(link.host, "project", ground, chosen, text, {})
    granted = tool_permissions.list_granted(link.host, link.scope, ground, home)
    is_own = link.remembered or link.scope == "user"
    return check_access(link.host, access, granted, link.mending.strip("`"), is_own=is_own)


def _passed_on(ground: MachinePaths) -> dict[str, str]:
    return {name: value for name, value in ground.environ.items() if _PASSED_ON.fullmatch(name)}


def _links(home: Path, ground: MachinePaths) -> list[InstalledEntry]:
    links: dict[tuple[str, Path], InstalledEntry] = {}
    scopes: tuple[Scope, ...] = ("user", "project")
    for host in HOSTS:
        for scope in scopes:
            own = config_paths.all_files(host.servers.files, scope, ground)
            hooks = [] if host.hooks is None else config_paths.all_files(host.hooks.files, scope, ground)
            for path in own:
                # In the home folder the project's files may be the person's.
                links.setdefault(
                    ("server", path), InstalledEntry(host, scope, "server", path, _is_remembered(home, path))
                )
            for path in hooks:
                # Of a file with both nobody knows whether hooks were wanted.
                known = path not in own and _had_hooks(home, path)
                links.setdefault(("hooks", path), InstalledEntry(host, scope, "hooks", path, known))
    return list(links.values())


def _is_remembered(home: Path, path: Path) -> bool:
    return file_backup.load(home, project_detection.resolve_path(path)) is not None


def _had_hooks(home: Path, path: Path) -> bool:
    """Whether Cortex wrote hooks to a file, which it may also have changed only to allow tools."""
    backup = file_backup.load(home, project_detection.resolve_path(path))
    return backup is not None and (backup.granted.has_hooks or not backup.granted.tools)


def _read(link: InstalledEntry, ground: MachinePaths) -> TestableCommand | SkipReason | None:
    """Our command in a file; None where nothing of ours is to be expected. Raises what is wrong with it."""
    try:
        text = reversible_edit.text_of(link.path, marked=link.host.marked)
    except CortexError:
        if link.remembered:
            raise
        return None
    if not link.remembered and "cortex" not in (text or ""):
        return None
    with reversible_edit.name_file_in_errors(link.path):
        return (_server if link.kind == "server" else _hooks)(link, text or "", ground)


def _server(link: InstalledEntry, text: str, ground: MachinePaths) -> TestableCommand | SkipReason | None:
    entry = mcp_entry.read_entry(link.host, text)
    if not mcp_entry.is_server(entry):
        if not link.remembered:
            return None  # somebody else's
        if entry is None:
            raise _gone(link, "Cortex was installed there, and its server is gone")
        raise Conflict("another server is named cortex there", f"rename that one, then {link.mending}")
    environment = {
        name: value for name, value in members_of(members_of(entry).get("env")).items() if isinstance(value, str)
    }
    words = [str(word) for word in (members_of(entry).get("command", ""), *elements_of(members_of(entry).get("args")))]
    return _command(link, words, ["mcp", "start"], environment, ground)


def _hooks(link: InstalledEntry, text: str, ground: MachinePaths) -> TestableCommand | SkipReason | None:
    lines = hooks_entry.installed_commands(link.host, link.path, text)
    if not lines and not link.remembered:
        return None
    link = link._replace(keeps=not any(NO_KEEP in hooks_entry.split_words(line) for line in lines.values()))
    code = any(CODE in hooks_entry.split_words(line) for line in lines.values())
    missing = [
        event for event in hooks_entry.wanted_events(link.host, keep=link.keeps, code=code) if event not in lines
    ]
    # Earlier versions installed no prompt hook, no shell hook, and with --no-keep none for compactions.
    newer = {"prompt", "shell"} if link.keeps else {"prompt", "shell", "compact"}
    if any(events.action_for(event) not in newer for event in missing):
        raise _gone(link, f"our hook is gone behind {', '.join(missing)}")
    event = next(event for event in link.host.events if events.action_for(event) == "recall")
    command = _command(link, hooks_entry.split_words(lines[event]), ["hook", link.host.name, event], {}, ground)
    if missing and isinstance(command, TestableCommand):
        lacks_shell = any(events.action_for(event) == "shell" for event in missing)
        purpose = "keeps uncommitted files before shell commands" if lacks_shell else "adds facts to prompts"
        return command._replace(note=f"no hook {purpose} yet: {link.mending} adds it")
    return command


def _gone(link: InstalledEntry, told: str) -> NotFound:
    undoing = f"`cortex uninstall --client {link.host.name} --scope {link.scope}`"
    return NotFound(told, f"{link.mending}; or {undoing}, if that was meant")


def _command(
    link: InstalledEntry, words: list[str], deed: list[str], environment: dict[str, str], ground: MachinePaths
) -> TestableCommand | SkipReason:
    """The command, if it is surely ours. Raises what is wrong with its program or its settings."""
    program = _program(words)
    given, flags = split_options(words[len(program) :])
    # A server may have options besides, a hook has none.
    if not program or (given[:2] if link.kind == "server" else given) != deed:
        return SkipReason(f"{link.path} starts it in a way of its own, by {words[0] or 'no command'}")
    if shutil.which(words[0]) is None:
        raise NotFound(f"{words[0]} cannot be started: it is gone, or no program", link.mending)
    if link.scope == "project":
        if words[0] != sys.executable:
            return SkipReason(f"{link.path} names {words[0]}, and what a project names may come from others")
        environment = {name: value for name, value in environment.items() if name.startswith("CORTEX_")}
    environment = _passed_on(ground) | environment
    chosen = settings.load(flags=flags, environ=environment, cwd=ground.project)
    others = {name: value for name, value in environment.items() if not name.startswith("CORTEX_")}
    return TestableCommand((*program, *given), others, chosen.url or str(chosen.db))


def _program(words: list[str]) -> list[str]:
    """The words that start our command line; none where something else is started."""
    name = PurePosixPath(words[0].replace("\\", "/")).name
    if "$" in words[0]:  # a variable of the host
        return []
    if _CORTEX.fullmatch(name):
        return words[:1]
    count = next((n for n in (3, 4) if words[n - 2 : n] == ["-m", "cortex"] and words[1 : n - 2] in ([], ["-P"])), 0)
    return words[:count] if _PYTHON.fullmatch(name) else []
