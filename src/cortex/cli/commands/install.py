"""The `cortex install` and `cortex uninstall` commands, which edit the configuration of AI tools."""

import asyncio
import sys
from collections.abc import Collection
from contextlib import closing
from pathlib import Path

import click
from msgspec import structs

from cortex import settings
from cortex.app import App
from cortex.base.system.invocation import get_current_folder
from cortex.base.version import DISTRIBUTION
from cortex.cli import sandbox, terminal, url_setup
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.commands import install_parts
from cortex.cli.commands.install_consent import Consent
from cortex.cli.commands.install_ending import finish_install
from cortex.cli.commands.install_findings import Findings
from cortex.cli.commands.install_learning import end_daily_learning
from cortex.cli.commands.install_plan import (
    Choices,
    Plan,
    can_keep_conversations,
    describe_plan,
    make_plan,
    print_entries,
)
from cortex.cli.commands.install_results import (
    GIT,
    ChangedFile,
    InstallResult,
    UninstallResult,
    print_details,
    print_uninstalled,
)
from cortex.cli.commands.stop import stop_background
from cortex.cli.load_settings import load
from cortex.cli.run import call_operation
from cortex.client.opening import open_routed_app
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unavailable
from cortex.integrations import clients, config_paths, file_backup, installation, launcher, reversible_edit
from cortex.integrations.clients import ClientProgram, Files
from cortex.integrations.config_paths import find_clients
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileChange
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.activity import keeping
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.activity.installed import REMOVAL_COMMANDS, list_enabled_plugins, list_installed
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.kept import recent_sessions
from cortex.settings import Loaded, Settings, project_detection, state_files, unkept
from cortex.trust.ops.agents import persons
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes import ballots, client_agents

_CLIENTS = click.Choice(list(clients.BY_NAME))
_SCOPES = click.Choice(["user", "project"])
_NO_CHOICES = Choices()
_DRY_RUN = click.option("--dry-run", is_flag=True, help="Show the changes without writing them.")


@click.command(cls=CommandLine)
@click.option(
    "--client",
    multiple=True,
    type=_CLIENTS,
    help="The AI tool to connect. May be repeated.  [default: all that are detected]",
)
@click.option(
    "--scope", type=_SCOPES, default="user", help="Install for all your projects or only this one.  [default: user]"
)
@click.option(
    "--hooks/--no-hooks", default=None, help="Add relevant facts to prompts, and save the outcome of sessions."
)
@click.option("--no-keep", is_flag=True, help="Install hooks that add facts but save nothing from sessions.")
@click.option(
    "--allow-tools/--no-allow-tools", default=None, help="Let the model read, store, revise and vote without a prompt."
)
@click.option(
    "--follow-memory/--no-follow-memory",
    default=None,
    help="Share the notes of Claude Code and Codex with your other clients. Implies --hooks.",
)
@click.option(
    "--keep-conversations/--no-keep-conversations",
    default=None,
    help="Keep prompts and final answers on this machine, also from this project's existing sessions. Implies --hooks.",
)
@click.option(
    "--notes/--no-notes", default=None, help="Import your rule files and this project's notes, and follow them."
)
@click.option("--skill", is_flag=True, help="Install a skill that tells the model when to use Cortex.")
@click.option("--code", is_flag=True, help="Add code memory: its tools, a code map, and notes after edits.")
@click.option("--git-merge", is_flag=True, help="Install the syntax-aware git merge driver. Alone, it skips clients.")
@click.option(
    "--yes",
    is_flag=True,
    help="Connect without asking. Enables only the parts that other options name, and no learning.",
)
@_DRY_RUN
@click.option("--print", "print_only", is_flag=True, help="Print the server's entry, for --client or any other client.")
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
    keep_conversations: bool | None,
    notes: bool | None,
    skill: bool,
    code: bool,
    git_merge: bool,
    yes: bool,
    dry_run: bool,
    print_only: bool,
) -> int:
    """Set up Cortex: connect your AI tools, and import this project's notes and past sessions.

    Run it in a repository. At a terminal, it shows what it found and asks once. A part that would send text off this
    machine, such as `cortex learn`, has its own question. Without --client, Cortex detects the tools on this machine.
    Installing again preserves your earlier choices, and `cortex uninstall` restores the tools' files.
    """
    options = read_globals(ctx)
    history = keep_conversations or None
    choices = Choices(hooks, no_keep, skill, code, allow_tools, follow_memory, keep_conversations, history, notes)
    loaded = load(options)
    home = loaded.settings.home
    _check_choices(choices, loaded.settings)
    if print_only:
        _check_printable(choices, git_merge=git_merge)
        return print_entries(client, scope, loaded.settings, _collect_overrides(loaded), choices, as_json=options.json)
    git_config = installation.MERGE_DRIVER.require("install the merge driver").plan_driver(scope) if git_merge else None
    if git_merge and not client and choices == _NO_CHOICES:
        return print_details(_install_only_driver(git_config, loaded, dry_run=dry_run), options)
    hosts = [clients.BY_NAME[name] for name in dict.fromkeys(client)] or _find_hosts(scope)
    overrides = _collect_overrides(loaded)
    # An unsupported option is an error if the user named a single client. Otherwise it is ignored for clients that lack
    # it.
    adapt_choices = _apply_no_keep_to_server if len(client) == 1 else _drop_unsupported_choices
    plans = [make_plan(host, scope, home, overrides, adapt_choices(host, choices)) for host in hosts]
    findings = Findings(plans)
    consent = Consent(home, findings, lambda plan, answers: make_plan(plan.host, scope, home, overrides, answers))
    may_ask = not (yes or options.json) and terminal.is_interactive()
    if dry_run:
        plans = consent.propose(plans, are_named=bool(client)) if may_ask else plans
        return print_details([*_install_driver(git_config, loaded, dry_run=True), *map(_preview_plan, plans)], options)
    sandbox.check_event_loop()
    if may_ask:
        plans = consent.ask(plans, are_named=bool(client))
        if not plans:
            terminal.note(["nothing was written"])
            return 0
    elif not (yes or client):
        titles = ", ".join(host.title for host in hosts)
        hint = (
            "pass --yes to connect them, or choose with --client;"
            " the whole set-up is `--yes --keep-conversations --notes --allow-tools --follow-memory`"
        )
        raise Invalid(f"cannot ask for confirmation without a terminal (found {titles})", hint)
    _copy_cached_program(home)
    remote = next((plan.settings for plan in plans if plan.settings.url is not None), None)
    results = _apply_plans(plans, scope, home, choices)
    if remote is not None:
        url_setup.set_up_client(remote)
    results = [*_install_driver(git_config, loaded, dry_run=False), *results]
    consent.record(plans)
    return finish_install(plans, results, findings, options, was_asked=consent.was_asked, may_ask=may_ask)


def _check_choices(choices: Choices, current: Settings) -> None:
    if choices.code and current.code_enabled == "off":
        raise Invalid("code memory is turned off", "set code.enabled to on, or omit --code")
    needs_saving = {"--follow-memory": choices.follow_memory, "--keep-conversations": choices.keep_conversations}
    for option, is_set in needs_saving.items():
        if is_set and choices.no_keep:
            raise Invalid(f"cannot combine {option} with --no-keep", "omit one of them")
    needs_hooks = needs_saving | {"--no-keep": choices.no_keep, "--code": choices.code}
    for option, is_set in needs_hooks.items():
        if is_set and choices.hooks is False:
            raise Invalid(f"cannot combine {option} with --no-hooks", "omit one of them")


def _check_printable(choices: Choices, *, git_merge: bool) -> None:
    if git_merge or choices._replace(code=False) != _NO_CHOICES:
        raise Invalid("--print shows only the server's entry", "use --dry-run to see hooks, rules and permissions")


def _install_only_driver(config: Path | None, loaded: Loaded, *, dry_run: bool) -> list[InstallResult]:
    if not dry_run:
        _copy_cached_program(loaded.settings.home)
    return _install_driver(config, loaded, dry_run=dry_run)


def _install_driver(config: Path | None, loaded: Loaded, *, dry_run: bool) -> list[InstallResult]:
    if config is None:
        return []
    git_driver = installation.MERGE_DRIVER.require("install the merge driver")
    command = launcher.find_command(loaded.settings.home)
    if dry_run:
        text = "\n".join(f"{key} = {value}" for key, value in git_driver.list_driver_settings(command).items())
        file = ChangedFile(path=str(config), done="to be written", text=text)
    else:
        is_changed = git_driver.install_driver(config, command, loaded.settings.home)
        file = ChangedFile(path=str(config), done="added to" if is_changed else "as it should be")
    todo = [] if dry_run else ["merge and rebase as usual; to remove the driver, run `cortex uninstall --git-merge`"]
    return [InstallResult(client=GIT, agent="", files=[file], todo=todo)]


def _find_hosts(scope: config_paths.Scope) -> list[ClientProgram]:
    hosts = [
        host
        for host in find_clients(config_paths.read_machine_paths())
        if scope == "user" or host.servers.files.project
    ]
    if not hosts:
        raise NotFound(
            "no supported AI tool found on this machine",
            f"choose one with --client: {', '.join(clients.BY_NAME)}; for any other, use --print",
        )
    return hosts


def _apply_no_keep_to_server(host: ClientProgram, choices: Choices) -> Choices:
    """Stop --no-keep from implying hooks for a client that has none. It still turns off the activity record."""
    return choices._replace(no_keep=False) if host.hooks is None else choices


def _drop_unsupported_choices(host: ClientProgram, choices: Choices) -> Choices:
    supported = choices._replace(skill=choices.skill and host.skills != Files())
    if host.hooks is None and (choices.hooks or choices.no_keep or choices.follow_memory):
        hooks = choices.hooks if host.rules != Files() else None
        supported = supported._replace(hooks=hooks, no_keep=False, follow_memory=None)
    if choices.keep_conversations and not can_keep_conversations(host):
        supported = supported._replace(keep_conversations=None)
    if supported != choices:
        terminal.note([f"note: skipped the options that {host.title} does not support"])
    return supported


def _preview_plan(plan: Plan) -> InstallResult:
    files = [
        ChangedFile(path=str(edit.path), done="to be written" if text else "to be taken out of", text=text or None)
        for edit in plan.edits
        for text in [edit.put("")]
    ]
    return _build_result(plan, files, [])


def _build_result(plan: Plan, files: list[ChangedFile], todo: list[str]) -> InstallResult:
    return InstallResult(
        client=plan.host.name,
        agent=plan.launch.agent,
        files=files,
        todo=todo,
        plan=describe_plan(plan),
        allowed_tools=plan.allowed_tools,
    )


def _apply_plans(plans: list[Plan], scope: config_paths.Scope, home: Path, choices: Choices) -> list[InstallResult]:
    # All files of all clients are read and checked before the first one is written.
    checked = [[reversible_edit.add_part(home, edit) for edit in plan.edits] for plan in plans]
    levels: dict[str, str | None] = {}
    for plan in plans:
        if plan.settings.url is None:
            levels[plan.host.name] = _register_agent(plan.settings, plan.launch.agent)
        else:
            _check_agent(plan.settings, plan.launch.agent)
    results: list[InstallResult] = []
    machine = config_paths.read_machine_paths()
    for first_plan, first_read in zip(plans, checked, strict=True):
        plan = first_plan
        if plan.edits[0].path not in config_paths.choose_files_to_write(plan.host.servers.files, scope, machine):
            # An earlier client's new file takes precedence over the one that was planned.
            plan = make_plan(plan.host, scope, home, dict(plan.launch.given), plan.choices)
        # Two clients may share a file through a link, so read it again after an earlier client's write.
        changes = [reversible_edit.add_part(home, edit) for edit in plan.edits] if results else first_read
        _set_recording(plan, choices)
        files: list[ChangedFile] = []
        # The server's entry is written last, so that an interrupted install does not count as the user's choice.
        for edit, change in reversed(list(zip(plan.edits, changes, strict=True))):
            users = installation.list_users(home, edit.path, machine)
            files.insert(0, _write_change(home, change, scope))
            installation.set_users(home, edit.path, [*users, plan.host.name])
        for path in plan.released:
            installation.set_users(home, path, set(installation.list_users(home, path, machine)) - {plan.host.name})
        result = _build_result(plan, files, _list_manual_steps(plan.host, scope, changes, hooks=plan.hooks))
        results.append(structs.replace(result, trust=levels.get(plan.host.name)))
    return results


def _set_recording(plan: Plan, choices: Choices) -> None:
    client_settings = plan.settings
    host = plan.host
    record = ActivityRecord.locate(client_settings)
    project = locate_project(client_settings, get_current_folder()).name if plan.scope == "project" else None
    if choices.keep_conversations is not None and can_keep_conversations(host):
        unkept.record_keeping(client_settings.home, host.name, project, keeps=choices.keep_conversations)
    # With a server, all clients may use the same agent name.
    names = (
        {host.name, identify_client(client_settings.agent)}
        if client_settings.url is not None and client_settings.agent
        else {host.name}
    )
    has_hooks = plan.hooks or (host.hooks is not None and not host.hooks.is_script)
    if choices.no_keep or (plan.hooks and not plan.launch.keep):
        keeping.stop_recording(record, names, project)
        recent_sessions.remove_sessions(
            client_settings.home, lambda entry: entry.host == host.name and project in (None, entry.project)
        )
    elif project is None and choices.hooks is None and not record.has_flag("off", host.name):
        pass  # a per-project --no-keep stays in effect
    # For a client without hooks, the "off" marker is the only record of an earlier --no-keep.
    elif has_hooks or choices.hooks is not None or host.name not in list_installed(client_settings):
        keeping.resume_recording(record, names, project)


@click.command(cls=CommandLine)
@click.option(
    "--client", multiple=True, type=_CLIENTS, help="The AI tool to remove Cortex from. May be repeated.  [default: all]"
)
@click.option("--scope", type=_SCOPES, help="Remove only this profile's or this project's install.  [default: all]")
@click.option("--git-merge", is_flag=True, help="Remove the git merge driver. Alone, it skips clients.")
@_DRY_RUN
@click.pass_context
def uninstall(
    ctx: click.Context, client: tuple[str, ...], scope: config_paths.Scope | None, *, git_merge: bool, dry_run: bool
) -> int:
    """Remove Cortex from your AI tools.

    Restores each configuration file. If a file has changed since the install, only Cortex's entries are removed.
    Cortex's background processes are stopped, auto learning ends, and your facts are not deleted. Without options,
    or with only --dry-run, it ends with a list of what stays and how to remove it.
    """
    options = read_globals(ctx)
    settings = load(options).settings
    home = settings.home
    git_driver = None if client else installation.MERGE_DRIVER.find()
    if git_merge:
        git_driver = installation.MERGE_DRIVER.require("remove the merge driver")
    if not dry_run and (client or not git_merge):
        end_daily_learning(settings, client, is_project_only=scope == "project")
    hosts = dict[str, None]()
    files = list[ChangedFile]()
    changes, staying, damaged = ([], {}, []) if git_merge and not client else _plan_uninstall(home, client, scope)
    # All files were read and checked before the first one is written.
    for host, change in changes:
        if not dry_run:
            reversible_edit.write(home, change, private=True)
        if change.found != change.after:
            hosts[host.name] = None
            done = "removed" if change.after is None else "taken out of"
            files.append(ChangedFile(path=str(change.path), done=f"to be {done}" if dry_run else done))
    _release_files(home, staying, dry_run=dry_run)
    if not (dry_run or scope):
        _forget_clients(home, hosts, client, is_everything=not (client or git_merge))
    for config in git_driver.uninstall_driver(scope, home, dry_run=dry_run) if git_driver else ():
        hosts[GIT] = None
        files.append(ChangedFile(path=str(config), done="to be taken out of" if dry_run else "taken out of"))
    if options.json or files:
        print_uninstalled(UninstallResult(clients=list(hosts), files=files), options, dry_run=dry_run)
    elif not (damaged or staying):
        hint = "" if not client and scope is None else "; run `cortex uninstall` without options to check everywhere"
        terminal.note([f"nothing to uninstall{hint}"])
    terminal.note(
        f"note: the plugin still connects {clients.BY_NAME[name].title}: run `{REMOVAL_COMMANDS[name]} {plugin}`"
        for name, plugin in list_enabled_plugins().items()
        if name in client or not (client or git_merge)
    )
    terminal.note(() if dry_run else stop_background(settings).describe())
    if damaged:
        raise damaged[0]
    if not (client or scope or git_merge or options.json):
        terminal.note(map(terminal.printable, _describe_remains(settings)))
    return 0


def _forget_clients(home: Path, removed: Collection[str], named: Collection[str], *, is_everything: bool) -> None:
    recent_sessions.remove_sessions(home, lambda entry: entry.host in removed)
    for name in set(named).intersection(removed):
        install_parts.record_decision(home, install_parts.CLIENT, name)
    if is_everything:
        install_parts.forget_decisions(home)


def _describe_remains(current: Settings) -> list[str]:
    """List what an uninstall leaves. The database's folder may hold the user's own files, so it is not named."""
    paths = {
        current.home: "facts, keys, settings, file versions and work sessions",
        current.embedder_folder: "models",
    }
    for row in state_files.STATE_FILES:
        for path in state_files.list_paths(current, row):
            if not any(map(path.is_relative_to, paths)):
                paths[path] = row.name
    lines = [f"  {path}  ({contents})" for path, contents in paths.items() if path.exists()]
    if lines:
        lines.insert(0, "Your data stays. To remove it permanently, close your AI tools and delete:")
    return [
        *lines,
        "Backups, exports, team files in repositories and facts on a server stay where they are.",
        f"To remove the program, run `pip uninstall {DISTRIBUTION}`, or the same with `uv tool` or `pipx`.",
    ]


def _release_files(home: Path, staying: dict[Path, list[str]], *, dry_run: bool) -> None:
    for path, users in staying.items():
        if not dry_run:
            installation.set_users(home, path, users)
        titles = ", ".join(clients.BY_NAME[name].title for name in users)
        terminal.note([f"note: Cortex stays in {terminal.one_line(str(path))}, for {titles}"])


def _plan_uninstall(
    home: Path, client: tuple[str, ...], scope: config_paths.Scope | None
) -> tuple[list[tuple[ClientProgram, FileChange]], dict[Path, list[str]], list[CortexError]]:
    """Return each file change with its client, the files that other clients still use, and the errors of damaged files.

    If the user named the clients, raise the first such error instead.
    """
    machine = config_paths.read_machine_paths()
    launch = LaunchCommand((sys.executable,), "")
    changes: dict[Path, tuple[ClientProgram, FileChange]] = {}
    damaged: list[CortexError] = []
    staying: dict[Path, list[str]] = {}
    remaining_clients = clients.BY_NAME.keys() - set(client or clients.BY_NAME)
    for host in [clients.BY_NAME[name] for name in client] or clients.HOSTS:
        for edit in installation.list_uninstall_edits(host, scope, machine, home, launch, remaining_clients):
            target = project_detection.resolve_path(edit.path)
            users = installation.list_users(home, edit.path, machine) if edit.is_shared else []
            if users and host.name not in users:
                continue
            if others := [name for name in users if name in remaining_clients]:
                staying[target] = others
                continue
            try:
                changes.setdefault(target, (host, reversible_edit.remove_part(home, edit)))
            except CortexError as error:
                if client:
                    raise
                # without a backup, Cortex never installed anything in this file
                if file_backup.load(home, target) is not None:
                    damaged.append(error)
    return list(changes.values()), staying, damaged


def _copy_cached_program(home: Path) -> None:
    if (copy := launcher.copy_if_cached(home)) is not None:
        terminal.note([f"note: Cortex is running from a temporary cache, so your tools will use a copy in {copy}"])


def _collect_overrides(loaded: Loaded) -> dict[str, str]:
    """Return the settings from options or environment variables that must be written into a client's configuration.

    Clients do not inherit them. The project is included only if it was passed as an option. A shell often sets
    CORTEX_PROJECT for one folder, but the install applies to all folders.
    """
    current = loaded.settings
    origins = loaded.origins
    for name in ("url", "key", "agent") if current.url is not None else ():
        if origins[name].startswith(settings.ENVIRONMENT_PREFIX):
            raise Invalid(
                f"{origins[name]} is set in your shell, but AI tools started elsewhere will not see it",
                f"set `{name}` in {current.home / settings.CONFIG_FILE} instead",
            )
    overrides = {}
    if origins["home"] in settings.HOME_VARIABLES:
        overrides["home"] = str(current.home)
    if origins["db"] in {"CORTEX_DB", "flag --db"}:
        overrides["db"] = str(current.db)
    if origins["project"] == "flag --project":
        overrides["project"] = str(current.project)
    return overrides


def _write_change(home: Path, change: FileChange, scope: config_paths.Scope) -> ChangedFile:
    reversible_edit.write(home, change, private=scope == "user")
    path = str(change.path)
    if change.found == change.after:
        return ChangedFile(path=path, done="as it should be")
    if change.after == change.before:
        return ChangedFile(path=path, done="removed" if change.after is None else "taken out of")
    backup = None if change.before is None else str(file_backup.locate_copy(home, change.path))
    return ChangedFile(path=path, done="wrote" if change.found is None else "added to", backup=backup)


def _register_agent(client_settings: Settings, agent: str) -> str | None:
    """Register the agent with its own signing key and vouch for it. Return its local trust level, if any.

    Errors from opening the database propagate, so that a client is never pointed at an unusable database.
    """
    # The agent belongs to this machine's vote ledger, even if the current folder is connected to a server.
    with closing(open_routed_app(structs.replace(client_settings, follows_connections=False), face="cli")) as app:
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


def _check_agent(server_settings: Settings, agent: str) -> None:
    """Raise Forbidden if the API key cannot act as this agent, since the server would reject every request."""
    try:
        call_operation(structs.replace(server_settings, agent=agent), ListProjects())
    except Unavailable as error:
        terminal.note([f"note: could not check the API key: {terminal.one_line(error.message)}"])
    except Forbidden as error:
        hint = f"set `agent` in {server_settings.home / settings.CONFIG_FILE} to the API key's agent"
        raise Forbidden(error.message, hint) from None


def _list_manual_steps(
    host: ClientProgram, scope: config_paths.Scope, changes: list[FileChange], *, hooks: bool
) -> list[str]:
    steps = [host.project_todo or host.todo if scope == "project" else host.todo]
    if hooks and host.hooks_todo:
        steps.append(host.hooks_todo)
    if scope == "project":
        # Instructions for models can be committed. Commands cannot, because they contain local paths.
        patterns = ("*.json", "*.jsonc", "*.toml", "*.js", *host.learn_skill.project)
        paths = [change.path for change in changes if change.after and any(map(change.path.match, patterns))]
        project = project_detection.resolve_path(config_paths.read_machine_paths().project)
        names = [path.name for path in paths if path.is_relative_to(project)]
        steps.append(
            f"keep {' and '.join(names)} out of the repository, because the paths in there are specific to this machine"
        )
    return steps
