"""The file edits that install Cortex in a client, or remove it."""

import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial, reduce
from pathlib import Path
from typing import Literal, NamedTuple, Protocol

from msgspec import structs

from cortex.base.system import client_folders
from cortex.errors import CortexError, Forbidden, Invalid, Unavailable
from cortex.integrations import (
    clients,
    file_backup,
    hooks_entry,
    json_edit,
    mcp_entry,
    reversible_edit,
    rules_text,
    tool_access,
    tool_permissions,
)
from cortex.integrations.clients import HOSTS, ClientProgram, Files
from cortex.integrations.config_paths import MachinePaths, Scope, choose_files_to_write, list_files
from cortex.integrations.hook_options import CODE, FOLLOW_MEMORY, KEEP_CONVERSATIONS, NO_KEEP
from cortex.integrations.json_edit import get_elements, get_members
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit
from cortex.integrations.tool_permissions import Grant
from cortex.mcp.learn_text import DESCRIPTION, compose_learn_text
from cortex.parts import PartSlot
from cortex.settings import project_detection
from cortex.settings.project_detection import resolve_path

type _Action = Literal["put", "keep", "withdraw"]

NAME = "cortex-learn"
# Codex reads its invocation policy from this file in the skill's folder, and not from the front matter.
CODEX_POLICY_FILE = "agents/openai.yaml"
CODEX_POLICY = "policy:\n  allow_implicit_invocation: false\n"

# These clients copy the git-ignored files listed in `.worktreeinclude`. They share one section of that file.
COPYING_HOSTS = ("claude-code", "codex")

_BEGIN = "# cortex: begin"
_END = "# cortex: end"
_SECTION = re.compile(rf"^{_BEGIN}\r?\n(?:/.*\n)*{_END}\r?\n?", re.MULTILINE)

_CURSOR_UNIX = "setup-worktree-unix"
_CURSOR_ANY = "setup-worktree"
_CURSOR_COPY = (
    'mkdir -p .cursor; cp "$ROOT_WORKTREE_PATH/.cursor/mcp.json" "$ROOT_WORKTREE_PATH/.cursor/hooks.json" .cursor/'
    " || true"
)


class MergeDriver(Protocol):
    """Code memory's merge driver, in git's configuration."""

    def plan_driver(self, scope: Scope) -> Path: ...
    def list_driver_settings(self, program: tuple[str, ...]) -> dict[str, str]: ...
    def install_driver(self, config: Path, program: tuple[str, ...], home: Path) -> bool: ...
    def uninstall_driver(self, scope: Scope | None, home: Path, *, dry_run: bool) -> list[Path]: ...
    def find_outdated_scopes(self) -> list[Scope]: ...


MERGE_DRIVER = PartSlot[MergeDriver]("merge driver")


def list_install_edits(
    host: ClientProgram,
    scope: Scope,
    machine: MachinePaths,
    launch: LaunchCommand,
    *,
    hooks: bool,
    skill: bool,
    grant: Grant = tool_permissions.NO_GRANT,
    remove_hooks: bool = False,
) -> list[FileEdit]:
    """List one edit per file to add or remove Cortex's entries. Without hooks, a client gets only rules for `hooks`.

    Raises Invalid for a feature that the client lacks, and Forbidden for a project file that links outside the project.
    """
    if scope == "project" and not host.servers.files.project:
        raise Invalid(f"{host.title} has no per-project configuration", "leave out --scope")
    if hooks and host.hooks is None and host.rules == Files():
        raise Invalid(
            f"{host.title} does not support hooks",
            "leave out --hooks; the model still gets the MCP server's instructions",
        )
    if skill and host.skills == Files():
        raise Invalid(f"{host.title} does not support skill files", "leave out --skill")
    # Rules are installed with hooks, as a fallback for clients that may lose a hook's output.
    wanted = {"server": True, "learn": True, "hooks": hooks, "rules": hooks, "skill": skill, "worktrees": launch.code}
    wanted["permissions"] = bool(grant.adding)
    withdrawn = {"hooks": remove_hooks, "rules": remove_hooks, "permissions": grant.withdraw and bool(grant.owned)}
    parts = _list_parts(host, choose_files_to_write, scope, machine, launch, grant)
    paths = dict.fromkeys(edit.path for part, edit in parts if wanted[part] or withdrawn.get(part))
    if scope == "project":
        for path in paths:
            if not _is_inside(path, machine.project):
                target = project_detection.resolve_path(path)
                raise Forbidden(f"{path} is a link to {target}, outside the project", "remove the link first")
    actions: dict[str, _Action] = {part: "put" if is_wanted else "keep" for part, is_wanted in wanted.items()}
    actions |= {part: "withdraw" for part, is_withdrawn in withdrawn.items() if is_withdrawn}
    hook_files = {edit.path for part, edit in parts if part == "hooks" and hooks}
    return [
        _combine_edits(
            [(edit, actions[part]) for part, edit in parts if edit.path == path], has_hooks=path in hook_files
        )
        for path in paths
    ]


class InstalledState(NamedTuple):
    """A client's current installation: the settings that it passes to Cortex, and its hooks.

    With `has_rules_only`, `hooked` says whether the client has rules instead of hooks.

    `strange` is true if there is no record of installing it, so it came with the project's code. `keeps`, `code` and
    `follows` say whether the hooks save sessions, describe the code, and follow the clients' memory folders.
    """

    given: dict[str, str]
    hooked: bool
    strange: bool
    keeps: bool
    code: bool
    follows: bool = False
    has_rules_only: bool = False
    keeps_conversations: bool = False


def read_installed_state(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> InstalledState:
    passed_settings: dict[str, str] = {}
    commands: list[str] = []
    if host.hooks is not None:
        for path, text in _read_trusted_files(host, host.hooks.files, scope, machine, home):
            with suppress(Invalid):  # a damaged file is reported when it is about to be written
                commands += hooks_entry.read_installed_commands(host, path, text).values()
    for command in commands:
        passed_settings |= mcp_entry.read_entry_settings(hooks_entry.split_words(command), {})
    tool_sets: set[str] = set()
    for _, text in _read_trusted_files(host, host.servers.files, scope, machine, home):
        with suppress(Invalid):
            entry = get_members(mcp_entry.read_entry(host, text))
            tool_sets |= mcp_entry.list_tool_sets(entry, ())
            passed_settings |= mcp_entry.read_entry_settings(
                map(str, get_elements(entry.get("args"))), get_members(entry.get("env"))
            )
    is_foreign = not any(_is_trusted(path, scope, home) for path in list_files(host.servers.files, scope, machine))
    if host.hooks is None or (host.hooks.is_script and not commands):  # earlier versions wrote no plugin
        has_rules = any(
            rules_text.has_section(text) and host.name in (list_users(home, path, machine) or [host.name])
            for path, text in _read_trusted_files(structs.replace(host, marked=True), host.rules, scope, machine, home)
        )
        return InstalledState(
            passed_settings, has_rules, is_foreign, keeps=False, code="code" in tool_sets, has_rules_only=True
        )
    words = {word for command in commands for word in hooks_entry.split_words(command)}
    return InstalledState(
        passed_settings,
        bool(commands),
        is_foreign,
        keeps=NO_KEEP not in words,
        code=CODE in words,
        follows=FOLLOW_MEMORY in words,
        keeps_conversations=KEEP_CONVERSATIONS in words,
    )


def has_server_entry(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> bool:
    for _, text in _read_trusted_files(host, host.servers.files, scope, machine, home):
        with suppress(Invalid):  # a damaged file is reported when it is about to be written
            if mcp_entry.read_entry(host, text):
                return True
    return False


def _read_trusted_files(
    host: ClientProgram, files: Files, scope: Scope, machine: MachinePaths, home: Path
) -> Iterator[tuple[Path, str]]:
    for path in list_files(files, scope, machine):
        if _is_trusted(path, scope, home):
            with suppress(CortexError):
                yield path, reversible_edit.read_text(path, marked=host.marked) or ""


def _is_trusted(path: Path, scope: Scope, home: Path) -> bool:
    """Trust the user's files, and only those project files that Cortex wrote. Others may have come with a clone."""
    return scope == "user" or file_backup.load(home, project_detection.resolve_path(path)) is not None


def _is_inside(path: Path, project: Path) -> bool:
    """Check that a project's file does not link outside the project. Such a link may have come with a clone."""
    if not path.is_relative_to(project):
        return True  # one of the user's files that holds settings for each project
    return project_detection.resolve_path(path).is_relative_to(project_detection.resolve_path(project))


def list_uninstall_edits(
    host: ClientProgram,
    scope: Scope | None,
    machine: MachinePaths,
    home: Path,
    launch: LaunchCommand,
    staying: Collection[str] = (),
) -> list[FileEdit]:
    """List the edits that remove Cortex, in reverse order so that folders are empty when they are removed.

    Without a scope, this covers every profile and project that Cortex changed. Project files that link outside the
    project are skipped, since Cortex never wrote them. Parts that the clients in `staying` need are kept.
    """
    if scope is None:
        edits = list_uninstall_edits(host, "user", machine, home, launch)
        edits += _list_profile_edits(host, machine, home, launch, edits)
        changed_files = file_backup.list_changed_project_files(home)
        for folder in dict.fromkeys(folder for path in changed_files for folder in path.parents):
            project_edits = list_uninstall_edits(
                host, "project", machine._replace(project=folder), home, launch, staying
            )
            edits += [edit for edit in project_edits if project_detection.resolve_path(edit.path) in changed_files]
        return edits
    sharing = COPYING_HOSTS if host.name in COPYING_HOSTS else ()
    is_shared = any(
        read_installed_state(clients.BY_NAME[name], scope, machine, home).code for name in sharing if name in staying
    )
    grant = tool_permissions.read_grant(host, scope, machine, home)
    if not grant.owned and _has_lost_records(host, scope, machine, home):
        grant = Grant(tool_access.ALLOWABLE_TOOLS)
    all_parts = _list_parts(host, list_files, scope, machine, launch, grant)
    parts = [edit for part, edit in all_parts if part != "worktrees" or not is_shared]
    if scope == "project":
        parts = [edit for edit in parts if _is_inside(edit.path, machine.project)]
    paths = dict.fromkeys(edit.path for edit in reversed(parts))
    return [_combine_edits([(edit, "keep") for edit in parts if edit.path == path]) for path in paths]


def _list_profile_edits(
    host: ClientProgram, machine: MachinePaths, home: Path, launch: LaunchCommand, known: list[FileEdit]
) -> list[FileEdit]:
    """List the edits for the user's files that were installed with another CLAUDE_CONFIG_DIR, or a similar variable.

    A record has only the file's path, so each folder above it is tried as each variable's value.
    """
    changed = file_backup.list_changed_user_files(home, host.name)
    changed -= {project_detection.resolve_path(edit.path) for edit in known}
    if not changed:
        return []
    folders = sorted({folder for path in changed for folder in path.parents}, reverse=True)
    profiles = [{}, *({name: str(folder)} for folder in folders for name in client_folders.PROFILE_VARIABLES)]
    if variable := host.servers.files.variable:
        profiles += [{variable: str(path)} for path in sorted(changed)]
    edits = []
    for environ in profiles:
        candidates = list_uninstall_edits(host, "user", machine._replace(environ=environ), home, launch)
        edits += [edit for edit in candidates if project_detection.resolve_path(edit.path) in changed]
    return edits


def _has_lost_records(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> bool:
    """Check whether `install` wrote the server's entry but the backup is gone. The backup lists the allowed tools."""
    for path in list_files(host.servers.files, scope, machine):
        with suppress(CortexError):  # a damaged file is reported when it is about to be written
            entry = mcp_entry.read_entry(host, reversible_edit.read_text(path, marked=host.marked) or "")
            if mcp_entry.is_written_by_install(entry):
                return file_backup.load(home, project_detection.resolve_path(path)) is None
    return False


def _list_parts(
    host: ClientProgram,
    find: Callable[[Files, Scope, MachinePaths], list[Path]],
    scope: Scope,
    machine: MachinePaths,
    launch: LaunchCommand,
    grant: Grant,
) -> list[tuple[str, FileEdit]]:
    parts: list[tuple[str, FileEdit]] = []
    parts += [
        ("server", mcp_entry.build_server_edit(host, path, launch)) for path in find(host.servers.files, scope, machine)
    ]
    if host.hooks is not None:
        parts += [
            ("hooks", hooks_entry.build_hooks_edit(host, path, launch))
            for path in find(host.hooks.files, scope, machine)
        ]
    if host.approvals is not None and (grant.owned or grant.adding):
        paths = find(host.approvals.files, scope, machine)
        parts += [
            ("permissions", tool_permissions.build_permissions_edit(host, path, grant, machine.project))
            for path in paths
        ]
    for rules in find(host.rules, scope, machine):
        parts.append(("rules", rules_text.build_rules_edit(rules, code=launch.code)))
        if host.rules_key is not None:
            names = [str(rules) if scope == "user" else rules.relative_to(machine.project).as_posix()]
            parts += [
                ("rules", tool_permissions.build_list_edit(path, host.servers.form, (host.rules_key,), names, names))
                for path in find(host.servers.files, scope, machine)
            ]
    parts += [
        ("skill", rules_text.build_skill_edit(path, code=launch.code)) for path in find(host.skills, scope, machine)
    ]
    for path in find(host.learn_skill, scope, machine):
        parts += [("learn", edit) for edit in list_edits(host.name, path, launch)]
    if scope == "project":
        parts += [("worktrees", edit) for edit in _list_worktree_edits(host, machine.project)]
    return parts


def _combine_edits(parts: list[tuple[FileEdit, _Action]], *, has_hooks: bool = False) -> FileEdit:
    """Combine a file's edits into one. Its `put` adds the wanted parts, and its `take` removes all parts."""
    first, _ = parts[0]

    def put(text: str) -> str:
        return reduce(lambda done, edit: edit.put(done), [edit for edit, action in parts if action == "put"], text)

    def take(text: str, before: str) -> str:
        return reduce(lambda done, edit: edit.take(done, before), [edit for edit, _ in reversed(parts)], text)

    unwanted = [edit for edit, action in reversed(parts) if action == "withdraw"]

    def withdraw(text: str, before: str) -> str:
        return reduce(lambda done, edit: edit.take(done, before), unwanted, text)

    records = (edit.granted for edit, _ in parts if edit.granted is not None)
    granted = next((structs.replace(record, has_hooks=has_hooks) for record in records), None)
    return first._replace(put=put, take=take, withdraw=withdraw if unwanted else None, granted=granted)


# The skill that runs `cortex learn` in a conversation. Only the user can invoke it, since it passes on sessions.


def format_front_matter(name: str) -> str:
    return f"---\nname: {name}\ndescription: {DESCRIPTION}\ndisable-model-invocation: true\n---\n\n"


def list_edits(client: str, path: Path, launch: LaunchCommand) -> list[FileEdit]:
    text = compose_learn_text(client, launch.words, launch.given)
    if path.suffix == ".toml":
        lines = [json.dumps(line, ensure_ascii=False)[1:-1] for line in text.splitlines()]
        content = "\n".join([f'description = "{DESCRIPTION}"', 'prompt = """', *lines, '"""\n'])
        return [rules_text.build_own_file_edit(path, content, comment="# ")]
    skill = rules_text.build_own_file_edit(path, text, head=format_front_matter(NAME))
    if client != "codex":
        return [skill]
    # The policy comes first, so that an interrupted install leaves no skill without it.
    return [rules_text.build_own_file_edit(path.parent / CODEX_POLICY_FILE, CODEX_POLICY, comment="# "), skill]


# Setup that copies a project installation into worktrees created by clients. Those get only committed files. A user-
# wide installation needs none of this.


def _list_worktree_edits(host: ClientProgram, project: Path) -> list[FileEdit]:
    if not (project / ".git").is_dir():
        return []
    if host.name in COPYING_HOSTS:
        return [
            _build_file_list_edit(project / ".worktreeinclude"),
            _build_file_list_edit(project / ".git" / "info" / "exclude"),
        ]
    return [_add_cursor_setup(project / ".cursor" / "worktrees.json")] if host.name == "cursor" else []


def _build_file_list_edit(path: Path) -> FileEdit:
    names: list[str] = []
    for host in map(clients.BY_NAME.__getitem__, COPYING_HOSTS):
        names += [*host.servers.files.project, *(host.hooks.files.project if host.hooks else ())]

    def put(text: str) -> str:
        if _SECTION.search(text):
            return text
        gap = [""] if text and not text.endswith("\n") else []
        return text + json_edit.detect_line_end(text).join([*gap, _BEGIN, *(f"/{name}" for name in names), _END, ""])

    def take(text: str, _before: str) -> str:
        return _SECTION.sub("", text)

    return FileEdit(path, put, take, lambda text: take(text, "").strip())


def _add_cursor_setup(path: Path) -> FileEdit:
    """Add a setup command for new worktrees. A project that uses a setup script instead is left unchanged."""

    def put(text: str) -> str:
        setup = get_members(json_edit.parse(text))
        # The Unix key would override the general key, so do not add it if the general key exists.
        key = _CURSOR_ANY if _CURSOR_ANY in setup and _CURSOR_UNIX not in setup else _CURSOR_UNIX
        commands = setup.get(key, [])
        if not isinstance(commands, list) or _CURSOR_COPY in commands:
            return text
        return json_edit.set_value(text, (key, len(commands)), _CURSOR_COPY)

    def take(text: str, before: str) -> str:
        for key in (_CURSOR_UNIX, _CURSOR_ANY):
            commands = get_elements(get_members(json_edit.parse(text)).get(key))
            if _CURSOR_COPY in commands:
                text = json_edit.remove_value(text, (key, commands.index(_CURSOR_COPY)))
                text = json_edit.remove_empty(text, before, (key,))
        return text

    return FileEdit(path, put, take, partial(json_edit.parse, form="commas"))


# Tracking of the clients that use a file, such as AGENTS.md. Cortex's part stays until the last of them is gone.


def list_users(home: Path, path: Path, machine: MachinePaths) -> list[str]:
    """Return the clients for which Cortex changed a file, in the order of HOSTS."""
    backup = file_backup.load(home, resolve_path(path))
    if backup is None:
        return []
    if backup.clients:
        return [host.name for host in HOSTS if host.name in backup.clients]
    # A record without names is from a version in which each file had one client. Those clients come first in HOSTS.
    return [host.name for host in HOSTS if _reads_file(host, path, machine)][:1]


def set_users(home: Path, path: Path, names: Iterable[str]) -> None:
    """Record the clients that use a file. Raises Unavailable if the record cannot be written."""
    try:
        file_backup.save_clients(home, resolve_path(path), tuple(sorted(set(names))))
    except OSError as error:
        raise Unavailable(f"cannot write to {home} ({error.strerror})", "check its permissions") from None


def _reads_file(host: ClientProgram, path: Path, machine: MachinePaths) -> bool:
    target = resolve_path(path)
    for files in (host.servers.files, host.rules, host.skills):
        if any(path.match(name) or target.match(name) for name in files.project):
            return True
        if target in map(resolve_path, list_files(files, "user", machine)):
            return True
    return False
