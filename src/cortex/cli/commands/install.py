"""`cortex install` and `cortex uninstall`: Cortex in the configuration of the programs in which agents work."""

import asyncio
import sys
from contextlib import closing
from pathlib import Path

import click
from msgspec import structs

from cortex import settings
from cortex.app import App, open_app
from cortex.base.system.invocation import current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, globals_of
from cortex.cli.commands.install_consent import ask_for_consent, confirm_clients
from cortex.cli.commands.install_plan import Choices, Plan, describe_plan, make_plan
from cortex.cli.commands.install_results import (
    GIT,
    ChangedFile,
    InstallResult,
    PlanItem,
    UninstallResult,
    print_installed,
    print_uninstalled,
)
from cortex.cli.commands.stop import stop_background
from cortex.cli.load_settings import load
from cortex.cli.run import call_operation
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unavailable
from cortex.integrations import clients, config_paths, file_backup, git_driver, installation, launcher, reversible_edit
from cortex.integrations.clients import ClientProgram, Files
from cortex.integrations.find_clients import find_clients
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileChange
from cortex.memory.activity import keeping
from cortex.memory.activity.client_names import name_client
from cortex.memory.activity.installed import list_installed
from cortex.memory.activity.record import ActivityRecord
from cortex.memory.project_location import locate_project
from cortex.ops.agents import persons
from cortex.ops.agents.agents import AddAgent
from cortex.ops.facts.projects import ListProjects
from cortex.ops.votes import ballots, client_agents
from cortex.settings import Loaded, Settings, project_detection

_CLIENTS = click.Choice(list(clients.BY_NAME))
_SCOPES = click.Choice(["user", "project"])
_NO_CHOICES = Choices(hooks=None, no_keep=False, skill=False, code=False, allow_tools=None, follow_memory=None)
_DRY_RUN = click.option("--dry-run", is_flag=True, help="Only show what would be written.")


@click.command(cls=CommandLine)
@click.option(
    "--client",
    multiple=True,
    type=_CLIENTS,
    help="The program in which your agent works; may be repeated.  [default: those found]",
)
@click.option(
    "--scope", type=_SCOPES, default="user", help="For all your projects, or for this one alone.  [default: user]"
)
@click.option(
    "--hooks/--no-hooks", default=None, help="Add what matters to sessions and prompts, and keep what happened."
)
@click.option("--no-keep", is_flag=True, help="With --hooks: tell sessions what matters, and keep nothing of them.")
@click.option(
    "--allow-tools/--no-allow-tools",
    default=None,
    help="Let the model read, store, revise and vote without a prompt.",
)
@click.option(
    "--follow-memory/--no-follow-memory",
    default=None,
    help="Show what Claude Code and Codex remember to your other clients. Implies --hooks.",
)
@click.option("--skill", is_flag=True, help="Write a skill, which tells the model when to use the memory.")
@click.option("--code", is_flag=True, help="Add code memory: its tools, a map at the start, and notes after edits.")
@click.option("--git-merge", is_flag=True, help="Make git merge files by their syntax. Alone, it connects no client.")
@click.option("--yes", is_flag=True, help="Connect without asking. This allows no tools and follows no folders.")
@_DRY_RUN
@click.pass_context
def install(
    ctx: click.Context,
    client: tuple[str, ...],
    scope: config_paths.Scope,
    *,
    hooks: bool | None,
    no_keep: bool,
    allow_tools: bool | None,
    follow_memory: bool | None,
    skill: bool,
    code: bool,
    git_merge: bool,
    yes: bool,
    dry_run: bool,
) -> int:
    """Connect Cortex to the program in which your agent works.

    Writes Cortex into that program's configuration and leaves all else there as it is. `cortex uninstall` puts every
    file back as it was. Without --client it finds the programs on this machine. At a terminal it asks before it adds
    hooks, allows tools or follows memory folders. Installing again keeps your earlier choices.
    """
    given, choices = globals_of(ctx), Choices(hooks, no_keep, skill, code, allow_tools, follow_memory)
    loaded = load(given)
    home = loaded.settings.home
    _check_choices(choices, loaded.settings)
    git_config = git_driver.plan_driver(scope) if git_merge else None
    if git_merge and not client and choices == _NO_CHOICES:
        if not dry_run:
            _keep_program(home)
        return print_installed(_install_driver(git_config, loaded, dry_run=dry_run), given)
    hosts = [clients.BY_NAME[name] for name in dict.fromkeys(client)] or _find_hosts(scope)
    named = _named(loaded)
    # One client that is named is refused a part that it lacks; of several, each gets the parts that it has.
    fit = _apply_no_keep_to_server if len(client) == 1 else _supported
    plans = [make_plan(host, scope, home, named, fit(host, choices)) for host in hosts]
    if dry_run:
        return print_installed([*_install_driver(git_config, loaded, dry_run=True), *map(_preview, plans)], given)
    shown: set[PlanItem] = set()
    if not (yes or given.json) and terminal.is_interactive():
        if not (client or confirm_clients(plans, shown)):
            terminal.note(["nothing was written"])
            return 0
        plans = ask_for_consent(plans, lambda plan, answers: make_plan(plan.host, scope, home, named, answers), shown)
    elif not (yes or client):
        titles = ", ".join(host.title for host in hosts)
        hint = "add --yes to connect what was found, or choose with --client"
        raise Invalid(f"found {titles}, and cannot ask here", hint)
    _keep_program(home)
    results = [
        structs.replace(result, plan=[item for item in result.plan if item not in shown])
        for result in _apply(plans, scope, home, choices)
    ]
    return print_installed([*_install_driver(git_config, loaded, dry_run=False), *results], given)


def _check_choices(choices: Choices, chosen: Settings) -> None:
    if choices.code and chosen.code_enabled == "off":
        raise Invalid("code memory is turned off", "set code.enabled to on, or leave out --code")
    if choices.follow_memory and choices.no_keep:
        raise Invalid("--follow-memory contradicts --no-keep, which keeps nothing", "leave out one of them")
    needs_hooks = {"--follow-memory": choices.follow_memory, "--no-keep": choices.no_keep, "--code": choices.code}
    for option, is_given in needs_hooks.items():
        if is_given and choices.hooks is False:
            raise Invalid(f"{option} needs hooks, and --no-hooks removes them", "leave out one of them")


def _install_driver(config: Path | None, loaded: Loaded, *, dry_run: bool) -> list[InstallResult]:
    if config is None:
        return []
    command = launcher.find_command(loaded.settings.home)
    if dry_run:
        text = "\n".join(f"{key} = {value}" for key, value in git_driver.list_driver_settings(command).items())
        file = ChangedFile(path=str(config), done="to be written", text=text)
    else:
        is_changed = git_driver.install_driver(config, command, loaded.settings.home)
        file = ChangedFile(path=str(config), done="added to" if is_changed else "as it should be")
    todo = [] if dry_run else ["merge and rebase as usual; `cortex uninstall --git-merge` brings git's own merge back"]
    return [InstallResult(client=GIT, agent="", files=[file], todo=todo)]


def _find_hosts(scope: config_paths.Scope) -> list[ClientProgram]:
    hosts = [
        host for host in find_clients(config_paths.this_machine()) if scope == "user" or host.servers.files.project
    ]
    if not hosts:
        raise NotFound("no program for agents was found here", f"name one with --client: {', '.join(clients.BY_NAME)}")
    return hosts


def _apply_no_keep_to_server(host: ClientProgram, choices: Choices) -> Choices:
    """Keep --no-keep from implying hooks for a client that runs none. It still turns off the activity record."""
    return choices._replace(no_keep=False) if host.hooks is None else choices


def _supported(host: ClientProgram, choices: Choices) -> Choices:
    supported = choices._replace(skill=choices.skill and host.skills != Files())
    if host.hooks is None and (choices.hooks or choices.no_keep or choices.follow_memory):
        supported = supported._replace(hooks=None, no_keep=False, follow_memory=None)
    if supported != choices:
        terminal.note([f"note: {host.title} takes only the server"])
    return supported


def _preview(plan: Plan) -> InstallResult:
    files = [
        ChangedFile(path=str(edit.path), done="to be written" if text else "to be taken out of", text=text or None)
        for edit in plan.edits
        for text in [edit.put("")]
    ]
    return _report(plan, files, [])


def _report(plan: Plan, files: list[ChangedFile], todo: list[str]) -> InstallResult:
    return InstallResult(
        client=plan.host.name,
        agent=plan.launch.agent,
        files=files,
        todo=todo,
        plan=describe_plan(plan),
        allowed_tools=plan.allowed_tools,
    )


def _apply(plans: list[Plan], scope: config_paths.Scope, home: Path, asked: Choices) -> list[InstallResult]:
    # All files of all clients are read and checked before the first one is written.
    checked = [[reversible_edit.add_part(home, edit) for edit in plan.edits] for plan in plans]
    levels: dict[str, str | None] = {}
    for plan in plans:
        if plan.settings.url is None:
            levels[plan.host.name] = _register(plan.settings, plan.launch.agent)
        else:
            _check_agent(plan.settings, plan.launch.agent)
    results: list[InstallResult] = []
    for plan, first_read in zip(plans, checked, strict=True):
        # Clients may share a file through a link, which an earlier one has changed by now.
        changes = [reversible_edit.add_part(home, edit) for edit in plan.edits] if results else first_read
        _set_recording(plan, asked)
        files = [_write(home, change, scope) for change in changes]
        result = _report(plan, files, _todo(plan.host, scope, changes, hooks=plan.hooks))
        results.append(structs.replace(result, trust=levels.get(plan.host.name)))
    return results


def _set_recording(plan: Plan, asked: Choices) -> None:
    """Turn the activity record of a client on, or turn it off and clear it."""
    own, host = plan.settings, plan.host
    record = ActivityRecord.locate(own)
    project = locate_project(own, current_folder()).name if plan.scope == "project" else None
    # On a node all clients may share one agent's name.
    names = {host.name, name_client(own.agent)} if own.url is not None and own.agent else {host.name}
    if asked.no_keep or (plan.hooks and not plan.launch.keep):
        keeping.stop_keeping(record, names, project)
    elif project is None and asked.hooks is None and not record.has_mark("off", host.name):
        pass  # a --no-keep for a single project stays in force
    # For a client that runs no hooks, the mark is all that remembers an earlier --no-keep.
    elif host.hooks is not None or asked.hooks is not None or host.name not in list_installed(own):
        keeping.resume_keeping(record, names, project)


@click.command(cls=CommandLine)
@click.option(
    "--client",
    multiple=True,
    type=_CLIENTS,
    help="The program to take it out of; may be repeated.  [default: every one]",
)
@click.option("--scope", type=_SCOPES, help="What is for all your projects, or for this one.  [default: everything]")
@click.option("--git-merge", is_flag=True, help="Take the merge driver out of git. Alone, it leaves the clients.")
@_DRY_RUN
@click.pass_context
def uninstall(
    ctx: click.Context, client: tuple[str, ...], scope: config_paths.Scope | None, *, git_merge: bool, dry_run: bool
) -> int:
    """Take Cortex out of the programs in which your agents work again.

    Files are put back as they were. Where somebody changed one since, only what Cortex wrote is taken out. Your memory
    stays, and Cortex's background processes are stopped.
    """
    given = globals_of(ctx)
    settings = load(given).settings
    home = settings.home
    hosts, files = dict[str, None](), list[ChangedFile]()
    changes, damaged = ([], []) if git_merge and not client else _undoing(home, client, scope)
    # All files were read and checked before the first one is written.
    for host, change in changes:
        if not dry_run:
            reversible_edit.write(home, change, private=True)
        if change.found != change.after:
            hosts[host.name] = None
            done = "removed" if change.after is None else "taken out of"
            files.append(ChangedFile(path=str(change.path), done=f"to be {done}" if dry_run else done))
    for config in git_driver.uninstall_driver(scope, home, dry_run=dry_run) if git_merge or not client else ():
        hosts[GIT] = None
        files.append(ChangedFile(path=str(config), done="to be taken out of" if dry_run else "taken out of"))
    if given.json or files:
        print_uninstalled(UninstallResult(clients=list(hosts), files=files), given, dry_run=dry_run)
    elif not damaged:
        everywhere = "" if not client and scope is None else "; `cortex uninstall` alone looks everywhere"
        terminal.note([f"nothing of Cortex was there{everywhere}"])
    terminal.note(() if dry_run else stop_background(settings).describe())
    if damaged:
        raise damaged[0]
    return 0


def _undoing(
    home: Path, client: tuple[str, ...], scope: config_paths.Scope | None
) -> tuple[list[tuple[ClientProgram, FileChange]], list[CortexError]]:
    """What is to be done with each file, and whose it is; and what keeps Cortex in files of programs not named."""
    ground, launch = config_paths.this_machine(), LaunchCommand((sys.executable,), "")
    found: dict[Path, tuple[ClientProgram, FileChange]] = {}
    damaged: list[CortexError] = []
    staying = clients.BY_NAME.keys() - set(client or clients.BY_NAME)
    for host in [clients.BY_NAME[name] for name in client] or clients.HOSTS:
        for edit in installation.uninstall_edits(host, scope, ground, home, launch, staying):
            target = project_detection.resolve_path(edit.path)
            try:
                found.setdefault(target, (host, reversible_edit.remove_part(home, edit)))
            except CortexError as error:
                if client:
                    raise
                if file_backup.load(home, target) is not None:  # else nothing was installed there
                    damaged.append(error)
    return list(found.values()), damaged


def _keep_program(home: Path) -> None:
    if (copy := launcher.copy_if_cached(home)) is not None:
        terminal.note([f"note: this Cortex runs from a cache, so a copy of it in {copy} will be used"])


def _named(loaded: Loaded) -> dict[str, str]:
    """The settings that this line or the shell names: programs that others start would not know of them.

    A project counts on the line alone: a shell often names that of its folder, and this is for all folders.
    """
    chosen, origins = loaded.settings, loaded.origins
    for name in ("url", "key", "agent") if chosen.url is not None else ():
        if origins[name].startswith(settings.ENVIRONMENT_PREFIX):
            raise Invalid(
                f"{origins[name]} is set, and programs that your shell does not start will not know of it",
                f"put `{name}` into {chosen.home / settings.CONFIG_FILE}",
            )
    named = {}
    if origins["home"] == "CORTEX_HOME":
        named["home"] = str(chosen.home)
    if origins["db"] in {"CORTEX_DB", "flag --db"}:
        named["db"] = str(chosen.db)
    if origins["project"] == "flag --project":
        named["project"] = str(chosen.project)
    return named


def _write(home: Path, change: FileChange, scope: config_paths.Scope) -> ChangedFile:
    reversible_edit.write(home, change, private=scope == "user")
    path = str(change.path)
    if change.found == change.after:
        return ChangedFile(path=path, done="as it should be")
    if change.after == change.before:
        return ChangedFile(path=path, done="removed" if change.after is None else "taken out of")
    backup = None if change.before is None else str(file_backup.copy_path(home, change.path))
    return ChangedFile(path=path, done="wrote" if change.found is None else "added to", backup=backup)


def _register(own: Settings, agent: str) -> str | None:
    """Register the agent with a key of its own, and vouch for it. Returns its level of trust, if it has one here.

    Raises what opening the database does: a host is not led to a file that cannot be used.
    """
    with closing(open_app(own, face="cli")) as app:
        return asyncio.run(_add_and_vouch(app, agent))


async def _add_and_vouch(app: App, agent: str) -> str | None:
    try:
        added = await app.call(AddAgent(name=agent))
    except Conflict:
        pass  # it is registered already, here or on this device's hub
    except CortexError as error:
        terminal.note([f"note: {agent} will be registered by its first vote: {terminal.one_line(error.message)}"])
        return None
    else:
        terminal.note(f"note: {terminal.one_line(note)}" for note in added.notes)
        return added.level
    if ballots.find_hub_loop(app.context) is not None:
        return None
    try:
        await client_agents.vouch_for_clients(app.context, [agent])
    except CortexError as error:
        terminal.note([f"note: could not vouch for {agent}: {terminal.one_line(error.message)}"])
    return await app.context.database.read(lambda tx: persons.read_level(tx, agent))


def _check_agent(node: Settings, agent: str) -> None:
    """Raise Forbidden where the key is that of another agent: the node would refuse all that the host's agents do."""
    try:
        call_operation(structs.replace(node, agent=agent), ListProjects())
    except Unavailable as error:
        terminal.note([f"note: nobody knows yet whether the key will do: {terminal.one_line(error.message)}"])
    except Forbidden as error:
        hint = f"put the agent that the key was made for into {node.home / settings.CONFIG_FILE}, as `agent`"
        raise Forbidden(error.message, hint) from None


def _todo(host: ClientProgram, scope: config_paths.Scope, changes: list[FileChange], *, hooks: bool) -> list[str]:
    """What is left to the person."""
    steps = [host.project_todo or host.todo if scope == "project" else host.todo]
    if hooks and host.hooks_todo:
        steps.append(host.hooks_todo)
    if scope == "project":
        # Texts for models are the same for everybody; commands are not.
        names = [change.path.name for change in changes if change.after and change.path.suffix in {".json", ".toml"}]
        steps.append(f"keep {' and '.join(names)} out of the repository: paths of this machine stand there")
    return steps
