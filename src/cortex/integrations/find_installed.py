"""Discovery of the Cortex commands in clients' configuration files, and of problems with them."""

import re
import shutil
import sys
from collections.abc import Collection, Mapping
from pathlib import Path, PurePosixPath
from typing import Literal, NamedTuple

from cortex import settings
from cortex.base.system.python_command import ISOLATION_FLAGS
from cortex.errors import Conflict, CortexError, NotFound
from cortex.hooks import events
from cortex.integrations import (
    config_paths,
    file_backup,
    hooks_entry,
    installation,
    mcp_entry,
    reversible_edit,
    tool_access,
    tool_permissions,
)
from cortex.integrations.clients import HOSTS, ClientProgram
from cortex.integrations.config_paths import MachinePaths, Scope
from cortex.integrations.hook_options import CODE, NO_KEEP, split_options
from cortex.integrations.json_edit import get_elements, get_members
from cortex.integrations.tool_access import ToolAccess
from cortex.settings import project_detection

_PYTHON = re.compile(r"(?:python|pypy)[\d.]*[tw]?(?:\.exe)?", re.IGNORECASE)
_CORTEX = re.compile(r"cortex(?:-memory)?(?:\.exe)?", re.IGNORECASE)
# The environment variables that every client passes on to an MCP server. Some clients pass only these.
_INHERITED_VARIABLES = re.compile(
    "HOME|LOGNAME|PATH|SHELL|TERM|USER|APPDATA|HOMEDRIVE|HOMEPATH|LOCALAPPDATA|PATHEXT|PROCESSOR_ARCHITECTURE"
    "|SYSTEMDRIVE|SYSTEMROOT|TEMP|USERNAME|USERPROFILE"
)


class AccessReport(NamedTuple):
    """Findings, and the commands that fix them. A user's deliberate choice is reported but is not a failure."""

    ok: bool
    findings: list[str]
    hints: list[str]


def check_access(
    host: ClientProgram, access: ToolAccess, granted: Collection[str], install: str, *, is_own: bool
) -> AccessReport:
    """Evaluate tool access, given the tools that the user allowed and the `install` command for this client.

    If `is_own` is false, the entry came with the project, so the user is not expected to upgrade it.
    """
    visibility = {
        "visible": ["the tools are visible"],
        "deferred": ["the tools are not visible until the model searches for them"],
        "declined": [f"the tools are not visible, because you set {' and '.join(host.servers.visible)}"],
        "too_many": ["the tools are not visible, because the tool set `all` is too large to send with every request"],
        "unknown": [],
    }
    findings = visibility[access.visibility]
    hints = [f"`{install}` makes them visible"] if access.visibility == "deferred" else []
    undecided = access.list_tools(None) if host.approvals is not None else ()
    if access.is_off:
        findings.append(f"you turned the server off in {host.title}")
    lost = [tool for tool in undecided if tool in granted]
    if lost:
        findings.append(f"you allowed {', '.join(lost)}, but the permission is gone")
        hints.append(f"`{install} --allow-tools` restores the permission, and --no-allow-tools withdraws your consent")
    elif undecided and not access.asks_by_default:
        findings.append(f"{host.title} allows the tools without a prompt by default")
        hints.append(f"`{install} --allow-tools` keeps storing allowed if you choose a stricter approval mode")
    elif undecided:
        is_all = len(undecided) == len(access.rules)
        findings.append(f"{'none is' if is_all else ', '.join(undecided) + ' not'} allowed without a prompt")
        has_project_rules = host.approvals is not None and host.approvals.files.project
        command = install if has_project_rules else install.removesuffix(" --scope project")
        hints.append(f"`{command} --allow-tools` allows reading, storing, revising and voting")
    elif host.approvals is None:
        findings.append("only the client knows whether the tools are allowed")
    elif allowed := access.list_tools("allow"):
        findings.append(f"{len(allowed)} are allowed without a prompt")
    findings += access.describe_restrictions()
    findings += [f"the entry {name!r} starts Cortex too, so each tool appears twice" for name in access.other_names]
    return AccessReport(not (lost or (is_own and access.visibility == "deferred")), findings, hints)


class InstalledEntry(NamedTuple):
    """A client's file that may contain Cortex's server or hooks. `remembered` is true if `cortex install` wrote it."""

    host: ClientProgram
    scope: Scope
    kind: Literal["server", "hooks"]
    path: Path
    remembered: bool
    keeps: bool = True
    # For a server: whether the model can see its tools and may use them.
    access: AccessReport | None = None

    @property
    def name(self) -> str:
        return f"{self.host.title} {self.kind}{' in this project' if self.scope == 'project' else ''}"

    @property
    def repair_command(self) -> str:
        scope = " --scope project" if self.scope == "project" else ""
        hooks = (" --hooks" if self.keeps else f" --hooks {NO_KEEP}") if self.kind == "hooks" else ""
        return f"`cortex install --client {self.host.name}{scope}{hooks}`"


class TestableCommand(NamedTuple):
    """A Cortex command to test, its environment, and the database or server URL that it is configured to use.

    Cortex settings are removed from the command and the environment, so that a test never touches real data.
    """

    words: tuple[str, ...]
    environment: Mapping[str, str]
    memory: str


class SkipReason(NamedTuple):
    """The reason for not testing a command."""

    why: str


# An error describes a broken entry, and its hint says how to fix it.
type Found = TestableCommand | SkipReason | CortexError


def find_installed(home: Path, machine: MachinePaths) -> list[tuple[InstalledEntry, Found]]:
    entries: dict[str, tuple[InstalledEntry, Found]] = {}
    for link in _list_candidates(home, machine):
        try:
            command = _read(link, machine)
            access = None if command is None else _check_tools(link, home, machine)
        except CortexError as error:
            # Report a damaged file only once, even if it has both the server and the hooks.
            entries.setdefault(error.message, (link, error))
        else:
            if command is not None:
                entries[f"{link.kind} {link.path}"] = link._replace(access=access), command
    return list(entries.values())


def _check_tools(link: InstalledEntry, home: Path, machine: MachinePaths) -> AccessReport | None:
    if link.kind != "server":
        return None
    text = reversible_edit.read_text(link.path) or ""
    config = settings.load(flags={"home": str(home)}, environ=_filter_inherited_variables(machine), cwd=machine.project)
    access = tool_access.read_access(link.host, "project", machine, config, text, {})
    granted = tool_permissions.list_granted(link.host, link.scope, machine, home)
    is_own = link.remembered or link.scope == "user"
    return check_access(link.host, access, granted, link.repair_command.strip("`"), is_own=is_own)


def _filter_inherited_variables(machine: MachinePaths) -> dict[str, str]:
    return {name: value for name, value in machine.environ.items() if _INHERITED_VARIABLES.fullmatch(name)}


def _list_candidates(home: Path, machine: MachinePaths) -> list[InstalledEntry]:
    entries: dict[tuple[str, Path], InstalledEntry] = {}
    scopes: tuple[Scope, ...] = ("user", "project")
    for host in HOSTS:
        for scope in scopes:
            # A file that two clients read is checked for the first one that Cortex installed there.
            server_paths = [
                path
                for path in config_paths.list_files(host.servers.files, scope, machine)
                if not mcp_entry.is_shared_file(path)
                or host.name in (installation.list_users(home, path, machine) or [host.name])
            ]
            hooks = [] if host.hooks is None else config_paths.list_files(host.hooks.files, scope, machine)
            for path in server_paths:
                # If the project is the home folder, its files may also be the user's.
                entries.setdefault(
                    ("server", path), InstalledEntry(host, scope, "server", path, _has_backup(home, path))
                )
            for path in hooks:
                # If one file holds both the server and the hooks, its backup does not show whether hooks were
                # installed.
                had_hooks = path not in server_paths and _had_hooks(home, path)
                entries.setdefault(("hooks", path), InstalledEntry(host, scope, "hooks", path, had_hooks))
    return list(entries.values())


def _has_backup(home: Path, path: Path) -> bool:
    return file_backup.load(home, project_detection.resolve_path(path)) is not None


def _had_hooks(home: Path, path: Path) -> bool:
    """Check whether Cortex wrote hooks to a file. It may also have changed the file only to allow tools."""
    backup = file_backup.load(home, project_detection.resolve_path(path))
    return backup is not None and (backup.granted.has_hooks or not backup.granted.tools)


def _read(link: InstalledEntry, machine: MachinePaths) -> TestableCommand | SkipReason | None:
    """Return the Cortex command in a file, or None if none is expected there. Raises if the entry is broken."""
    try:
        text = reversible_edit.read_text(link.path, marked=link.host.marked)
    except CortexError:
        if link.remembered:
            raise
        return None
    if not link.remembered and "cortex" not in (text or ""):
        return None
    with reversible_edit.name_file_in_errors(link.path):
        return (_read_server if link.kind == "server" else _read_hooks)(link, text or "", machine)


def _read_server(link: InstalledEntry, text: str, machine: MachinePaths) -> TestableCommand | SkipReason | None:
    entry = mcp_entry.read_entry(link.host, text)
    if not mcp_entry.is_server(entry):
        if not link.remembered:
            return None  # not a Cortex server
        if entry is None:
            raise _make_missing_error(link, "Cortex was installed there, but its server entry is missing")
        raise Conflict(
            "the name cortex is used by another server there", f"rename that server, then run {link.repair_command}"
        )
    if skipped := _check_file_is_read(link, machine):
        return skipped
    environment = {
        name: value for name, value in get_members(get_members(entry).get("env")).items() if isinstance(value, str)
    }
    words = [
        str(word) for word in (get_members(entry).get("command", ""), *get_elements(get_members(entry).get("args")))
    ]
    return _parse_command(link, words, ["mcp", "start"], environment, machine)


def _check_file_is_read(link: InstalledEntry, machine: MachinePaths) -> SkipReason | None:
    """Return a reason if the client reads another file instead. Raises NotFound if that file lacks Cortex."""
    servers = link.host.servers
    first, *_ = config_paths.choose_files_to_write(servers.files, link.scope, machine)
    if not servers.files.default or servers.merges or first == link.path:
        return None
    why = f"{link.host.title} reads {first} instead"
    if not mcp_entry.is_server(mcp_entry.read_entry(link.host, reversible_edit.read_text(first) or "")):
        raise _make_missing_error(link, why)
    return SkipReason(why)


def _read_hooks(link: InstalledEntry, text: str, machine: MachinePaths) -> TestableCommand | SkipReason | None:
    lines = hooks_entry.read_installed_commands(link.host, link.path, text)
    if not lines and not link.remembered:
        return None
    link = link._replace(keeps=not any(NO_KEEP in hooks_entry.split_words(line) for line in lines.values()))
    code = any(CODE in hooks_entry.split_words(line) for line in lines.values())
    missing = [
        event for event in hooks_entry.list_wanted_events(link.host, keep=link.keeps, code=code) if event not in lines
    ]
    if missing:
        raise _make_missing_error(link, f"the Cortex hook is missing for {', '.join(missing)}")
    event = next(event for event in link.host.events if events.get_action(event) == "recall")
    command = _parse_command(link, hooks_entry.split_words(lines[event]), ["hook", link.host.name, event], {}, machine)
    is_unguarded = any(hooks_entry.lacks_guard(link.host, name, line) for name, line in lines.items())
    if is_unguarded and isinstance(command, TestableCommand):
        raise Conflict("a hook could block the client if Cortex is removed", f"run {link.repair_command}")
    return command


def _make_missing_error(link: InstalledEntry, message: str) -> NotFound:
    uninstall = f"`cortex uninstall --client {link.host.name} --scope {link.scope}`"
    return NotFound(message, f"run {link.repair_command}, or {uninstall} if you removed it on purpose")


def _parse_command(
    link: InstalledEntry,
    words: list[str],
    expected: list[str],
    environment: dict[str, str],
    machine: MachinePaths,
) -> TestableCommand | SkipReason:
    """Return the command to test if it is certainly Cortex. Raises if its program or settings are invalid."""
    program = _extract_program(words)
    arguments, flags = split_options(words[len(program) :])
    # A server may have extra options, but a hook may not.
    if not program or (arguments[:2] if link.kind == "server" else arguments) != expected:
        return SkipReason(f"{link.path} starts Cortex with a custom command ({words[0] or 'no command'})")
    if shutil.which(words[0]) is None:
        raise NotFound(f"cannot start {words[0]}: it is missing or not executable", link.repair_command)
    if link.scope == "project":
        if Path(words[0]) != Path(sys.executable):
            return SkipReason(f"{link.path} runs {words[0]}, and a project's files may come from an untrusted source")
        environment = {name: value for name, value in environment.items() if name.startswith("CORTEX_")}
    environment = _filter_inherited_variables(machine) | environment
    config = settings.load(flags=flags, environ=environment, cwd=machine.project)
    others = {name: value for name, value in environment.items() if not name.startswith("CORTEX_")}
    return TestableCommand((*program, *arguments), others, config.place.name)


def _extract_program(words: list[str]) -> list[str]:
    name = PurePosixPath(words[0].replace("\\", "/")).name
    if "$" in words[0]:  # a variable that the client expands
        return []
    if _CORTEX.fullmatch(name):
        return words[:1]
    count = 4 if words[1:] and words[1] in ISOLATION_FLAGS else 3
    return words[:count] if _PYTHON.fullmatch(name) and words[count - 2 : count] == ["-m", "cortex"] else []
