"""All that Cortex writes for one host: which files, and what into each."""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

from cortex.errors import CortexError, Forbidden, Invalid
from cortex.integrations import (
    clients,
    file_backup,
    hooks_entry,
    mcp_entry,
    reversible_edit,
    rules_text,
    tool_access,
    tool_permissions,
    worktree_setup,
)
from cortex.integrations.clients import ClientProgram, Files
from cortex.integrations.config_paths import MachinePaths, Scope, all_files, files_to_write
from cortex.integrations.file_backup import GrantRecord
from cortex.integrations.hooks.command import CODE, FOLLOW_MEMORY, NO_KEEP
from cortex.integrations.json_edit import elements_of, members_of
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit
from cortex.integrations.tool_permissions import Grant
from cortex.settings import project_detection

_Action: TypeAlias = Literal["put", "keep", "withdraw"]


def install_edits(
    host: ClientProgram,
    scope: Scope,
    ground: MachinePaths,
    launch: LaunchCommand,
    *,
    hooks: bool,
    skill: bool,
    grant: Grant = tool_permissions.NO_GRANT,
    remove_hooks: bool = False,
) -> list[FileEdit]:
    """List the edits that add or withdraw parts, one for each file.

    Raises Invalid for what the host does not have, Forbidden for a file of the project that leads out of it.
    """
    if scope == "project" and not host.servers.files.project:
        raise Invalid(f"{host.title} has no configuration for one project", "leave out --scope")
    if hooks and host.hooks is None:
        raise Invalid(f"{host.title} runs no hooks", "leave out --hooks: what the server says of itself has to do")
    if skill and host.skills == Files():
        raise Invalid(f"{host.title} reads no skills from files", "leave out --skill")
    # Rules go with hooks: they are for where what a hook says may get lost.
    wanted = {"server": True, "hooks": hooks, "rules": hooks, "skill": skill, "worktrees": launch.code}
    wanted["permissions"] = bool(grant.adding)
    withdrawn = {"hooks": remove_hooks, "rules": remove_hooks, "permissions": grant.withdraw and bool(grant.owned)}
    parts = _parts(host, files_to_write, scope, ground, launch, grant)
    paths = dict.fromkeys(edit.path for part, edit in parts if wanted[part] or withdrawn.get(part))
    if scope == "project":
        for path in paths:
            if not _is_inside(path, ground.project):
                target = project_detection.resolve_path(path)
                raise Forbidden(f"{path} leads out of the project, to {target}", "take that link away first")
    actions: dict[str, _Action] = {part: "put" if is_wanted else "keep" for part, is_wanted in wanted.items()}
    actions |= {part: "withdraw" for part, is_withdrawn in withdrawn.items() if is_withdrawn}
    hook_files = {edit.path for part, edit in parts if part == "hooks" and hooks}
    return [
        _joined([(edit, actions[part]) for part, edit in parts if edit.path == path], has_hooks=path in hook_files)
        for path in paths
    ]


class InstalledState(NamedTuple):
    """What a host has of Cortex: the settings that it gives to it, whether it runs our hooks, and who wrote that.

    It is `strange` where nobody remembers writing it: then it came with the code of the project. `keeps` says whether
    the hooks keep what happens in sessions, `code` whether they speak of the code, `follows` whether they follow the
    clients' memory folders.
    """

    given: dict[str, str]
    hooked: bool
    strange: bool
    keeps: bool
    code: bool
    follows: bool = False


def installed_state(host: ClientProgram, scope: Scope, ground: MachinePaths, home: Path) -> InstalledState:
    """What the host has by now."""
    given: dict[str, str] = {}
    commands: list[str] = []
    if host.hooks is not None:
        for path, text in _texts(host, host.hooks.files, scope, ground, home):
            with suppress(Invalid):  # a damaged file is refused once it is to be written
                commands += hooks_entry.installed_commands(host, path, text).values()
    for command in commands:
        given |= mcp_entry.entry_settings(hooks_entry.split_words(command), {})
    for _, text in _texts(host, host.servers.files, scope, ground, home):
        with suppress(Invalid):
            entry = members_of(mcp_entry.read_entry(host, text))
            given |= mcp_entry.entry_settings(map(str, elements_of(entry.get("args"))), members_of(entry.get("env")))
    strange = not any(_is_ours(path, scope, home) for path in all_files(host.servers.files, scope, ground))
    keeps = not any(NO_KEEP in hooks_entry.split_words(command) for command in commands)
    code = any(CODE in hooks_entry.split_words(command) for command in commands)
    follows = any(FOLLOW_MEMORY in hooks_entry.split_words(command) for command in commands)
    return InstalledState(given, bool(commands), strange, keeps, code, follows)


def _texts(
    host: ClientProgram, files: Files, scope: Scope, ground: MachinePaths, home: Path
) -> Iterator[tuple[Path, str]]:
    """Those of the files that are ours and can be read."""
    for path in all_files(files, scope, ground):
        if _is_ours(path, scope, home):
            with suppress(CortexError):
                yield path, reversible_edit.text_of(path, marked=host.marked) or ""


def _is_ours(path: Path, scope: Scope, home: Path) -> bool:
    """Whether a file is its owner's. In a project only what Cortex wrote is: others may have come with cloned code."""
    return scope == "user" or file_backup.load(home, project_detection.resolve_path(path)) is not None


def _is_inside(path: Path, project: Path) -> bool:
    """Whether a file is no link that leads out of the project: such a link may have come with cloned code."""
    return project_detection.resolve_path(path).is_relative_to(project_detection.resolve_path(project))


def uninstall_edits(
    host: ClientProgram,
    scope: Scope | None,
    ground: MachinePaths,
    home: Path,
    launch: LaunchCommand,
    staying: Collection[str] = (),
) -> list[FileEdit]:
    """What to take out, the last thing first, so that folders are empty when their turn comes.

    Where a project's file leads out of it, nothing was put in for the project. Without a scope it is what the person
    has, and what was written for any project. What the hosts named in `staying` still need is left.
    """
    if scope is None:
        edits = uninstall_edits(host, "user", ground, home, launch)
        remembered = file_backup.files_in_projects(home)
        for folder in dict.fromkeys(folder for path in remembered for folder in path.parents):
            there = uninstall_edits(host, "project", ground._replace(project=folder), home, launch, staying)
            edits += [edit for edit in there if project_detection.resolve_path(edit.path) in remembered]
        return edits
    sharing = worktree_setup.COPYING_HOSTS if host.name in worktree_setup.COPYING_HOSTS else ()
    is_shared = any(
        installed_state(clients.BY_NAME[name], scope, ground, home).code for name in sharing if name in staying
    )
    granted = tool_permissions.list_granted(host, scope, ground, home)
    grant = Grant(granted or (tool_access.ALLOWABLE_TOOLS if _has_lost_records(host, scope, ground, home) else ()))
    all_parts = _parts(host, all_files, scope, ground, launch, grant)
    parts = [edit for part, edit in all_parts if part != "worktrees" or not is_shared]
    if scope == "project":
        parts = [edit for edit in parts if _is_inside(edit.path, ground.project)]
    paths = dict.fromkeys(edit.path for edit in reversed(parts))
    return [_joined([(edit, "keep") for edit in parts if edit.path == path]) for path in paths]


def _has_lost_records(host: ClientProgram, scope: Scope, ground: MachinePaths, home: Path) -> bool:
    """Whether `install` wrote the server's entry but its backup is gone, and with it the record of what it allowed."""
    for path in all_files(host.servers.files, scope, ground):
        with suppress(CortexError):  # a damaged file is reported once it is to be written
            entry = mcp_entry.read_entry(host, reversible_edit.text_of(path, marked=host.marked) or "")
            if mcp_entry.is_written_by_install(entry):
                return file_backup.load(home, project_detection.resolve_path(path)) is None
    return False


def _parts(
    host: ClientProgram,
    find: Callable[[Files, Scope, MachinePaths], list[Path]],
    scope: Scope,
    ground: MachinePaths,
    launch: LaunchCommand,
    grant: Grant,
) -> list[tuple[str, FileEdit]]:
    """Everything that there may be in the files that `find` finds, in the order in which it is written."""
    parts: list[tuple[str, FileEdit]] = []
    parts += [("server", mcp_entry.server_edit(host, path, launch)) for path in find(host.servers.files, scope, ground)]
    if host.hooks is not None:
        parts += [
            ("hooks", hooks_entry.hooks_edit(host, path, launch)) for path in find(host.hooks.files, scope, ground)
        ]
    if host.approvals is not None and (grant.owned or grant.adding):
        paths = find(host.approvals.files, scope, ground)
        parts += [("permissions", tool_permissions.permissions_edit(host, path, grant)) for path in paths]
    parts += [("rules", rules_text.rules(path, code=launch.code)) for path in find(host.rules, scope, ground)]
    parts += [("skill", rules_text.skill(path, code=launch.code)) for path in find(host.skills, scope, ground)]
    if scope == "project":
        parts += [("worktrees", edit) for edit in worktree_setup.list_edits(host, ground.project)]
    return parts


def _joined(parts: list[tuple[FileEdit, _Action]], *, has_hooks: bool = False) -> FileEdit:
    """One edit of a file: it puts in what is wanted, and takes out all that may be there."""
    first, _ = parts[0]

    def put(text: str) -> str:
        return reduce(lambda done, edit: edit.put(done), [edit for edit, action in parts if action == "put"], text)

    def take(text: str, before: str) -> str:
        return reduce(lambda done, edit: edit.take(done, before), [edit for edit, _ in reversed(parts)], text)

    unwanted = [edit for edit, action in reversed(parts) if action == "withdraw"]

    def withdraw(text: str, before: str) -> str:
        return reduce(lambda done, edit: edit.take(done, before), unwanted, text)

    granted = next((GrantRecord(edit.granted.tools, has_hooks) for edit, _ in parts if edit.granted is not None), None)
    return first._replace(put=put, take=take, withdraw=withdraw if unwanted else None, granted=granted)
