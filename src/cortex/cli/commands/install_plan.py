"""The plan of `cortex install` for one client: its file edits and their description."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from cortex import settings
from cortex.base.system.invocation import get_current_folder
from cortex.base.urls import is_loopback_url
from cortex.cli import terminal
from cortex.cli.commands.install_results import PlanItem
from cortex.cli.run import print_result
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.hooks import events, sessions
from cortex.integrations import (
    clients,
    config_paths,
    installation,
    launcher,
    mcp_entry,
    reversible_edit,
    tool_access,
    tool_permissions,
)
from cortex.integrations.clients import Approvals, ClientProgram, Files
from cortex.integrations.config_paths import MachinePaths, Scope
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit
from cortex.integrations.tool_access import ToolAccess
from cortex.integrations.tool_permissions import Grant
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.activity import keeping
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.kept import turns
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.settings import Settings, known_folders
from cortex.settings.connections import Connection, bind_settings, list_connections

_OFF_VALUES: dict[type, str] = {bool: "false", list: "[]", dict: "{}"}
_OTHER_PROJECTS = "To keep a project's existing sessions too, run this command again in that project."
_KEPT_CONVERSATIONS = (
    "Conversations that were already kept stay. To erase them with their sessions' episodes, run"
    " `cortex forget --type cortex.turn --all-projects`."
)


class Choices(NamedTuple):
    """The optional parts that the user chose. None keeps the choice of an earlier install."""

    hooks: bool | None = None
    no_keep: bool = False
    skill: bool = False
    code: bool = False
    allow_tools: bool | None = None
    follow_memory: bool | None = None
    keep_conversations: bool | None = None
    # These two concern the current project: its existing sessions, and its rule files and notes.
    history: bool | None = None
    notes: bool | None = None


class Plan(NamedTuple):
    """The edits for one client, the settings that it will use, and the features that it will have."""

    host: ClientProgram
    scope: Scope
    choices: Choices
    settings: Settings
    launch: LaunchCommand
    edits: list[FileEdit]
    hooks: bool
    # The tool permissions before `grant` is applied.
    access: ToolAccess
    grant: Grant
    # Whether a client without hooks has rules instead.
    rules: bool = False
    # The files that this client no longer needs, but that stay as they are for other clients.
    released: tuple[Path, ...] = ()
    connections: Sequence[Connection] = ()
    # Whether the hooks kept conversations before this install.
    kept_conversations: bool = False

    @property
    def reads_history(self) -> bool:
        """Whether to read the project's existing sessions. A preserved choice is no consent to that."""
        is_wanted = self.choices.history and self.launch.keep_conversations
        return bool(is_wanted and known_folders.find_checkout(get_current_folder()))

    @property
    def allowed_tools(self) -> list[str]:
        """The tools that will run without a prompt, whether Cortex or the user allowed them."""
        allowed = {*self.access.list_tools("allow"), *self.grant.adding}
        return [tool for tool in self.access.rules if tool in allowed]


def make_plan(host: ClientProgram, scope: Scope, home: Path, overrides: dict[str, str], choices: Choices) -> Plan:
    """Combine the choices and the setting overrides with those of an earlier install."""
    machine = config_paths.read_machine_paths()
    before = installation.read_installed_state(host, scope, machine, home)
    flags = before.given | overrides
    client_settings = settings.load(flags=flags)
    if before.has_rules_only and host.hooks is not None:
        # Without hooks, only the activity record's marker shows an earlier --no-keep.
        project = locate_project(client_settings, machine.project).name
        before = before._replace(keeps=keeping.is_recording(ActivityRecord.locate(client_settings), host.name, project))
    has_rules_only = host.hooks is None and host.rules != Files()
    _check_saving_options(host, before, choices)
    keeps_hooks = before.hooked and choices.hooks is not False
    asks_to_save = choices.hooks or choices.follow_memory or choices.keep_conversations
    keep = not choices.no_keep and bool(asks_to_save or (keeps_hooks and before.keeps))
    code = choices.code or ((keeps_hooks or has_rules_only) and before.code)
    hooks = keep or choices.no_keep or keeps_hooks or (code and host.hooks is not None)
    keep = keep and not has_rules_only
    follow = keep and (before.follows if choices.follow_memory is None else choices.follow_memory)
    conversations = before.keeps_conversations if choices.keep_conversations is None else choices.keep_conversations
    agent = (client_settings.agent if client_settings.url is not None else None) or _name_agent(
        host, scope, home, machine
    )
    folder = machine.project if scope == "project" and host.servers.needs_folder else None
    command = launcher.find_command(home)
    tool_sets = client_settings.mcp_tools
    launch = LaunchCommand(command, agent, flags, before.strange, keep, code, tool_sets, follow, folder)
    launch = launch._replace(keep_conversations=keep and conversations)
    grant = tool_permissions.read_grant(host, scope, machine, home)._replace(withdraw=choices.allow_tools is False)
    access = _predict_access(host, scope, machine, client_settings, launch, grant)
    if choices.allow_tools and can_allow_tools(host, scope):
        grant = grant._replace(adding=access.list_tools(None))
    edits = installation.list_install_edits(
        host,
        scope,
        machine,
        launch,
        hooks=hooks,
        skill=choices.skill,
        grant=grant,
        remove_hooks=before.hooked and not hooks,
    )
    released = tuple(
        edit.path
        for edit in edits
        if edit.is_shared and edit.withdraw and set(installation.list_users(home, edit.path, machine)) - {host.name}
    )
    edits = [edit for edit in edits if edit.path not in released]
    rules = hooks and has_rules_only
    hooks = hooks and not rules
    connections = list_connections(client_settings)
    plan = Plan(host, scope, choices, client_settings, launch, edits, hooks, access, grant, rules, released)
    return plan._replace(connections=connections, kept_conversations=before.keeps_conversations)


def can_allow_tools(host: ClientProgram, scope: Scope) -> bool:
    return host.approvals is not None and bool(scope == "user" or host.approvals.files.project)


def can_keep_conversations(host: ClientProgram) -> bool:
    return host.name in ADAPTERS


def _check_saving_options(host: ClientProgram, before: installation.InstalledState, choices: Choices) -> None:
    if choices.follow_memory and host.hooks is None:
        raise Invalid(f"cannot follow memory folders: {host.title} does not support hooks", "leave out --follow-memory")
    if choices.keep_conversations and not can_keep_conversations(host):
        raise Invalid(
            f"cannot keep conversations: Cortex cannot read the transcripts of {host.title}",
            "leave out --keep-conversations",
        )
    if (choices.follow_memory or choices.keep_conversations) and before.hooked and not (before.keeps or choices.hooks):
        action = "follow memory folders" if choices.follow_memory else "keep conversations"
        raise Invalid(
            f"cannot {action}: the hooks of {host.title} were installed with --no-keep",
            "pass --hooks, which also saves sessions",
        )


def _name_agent(host: ClientProgram, scope: Scope, home: Path, machine: MachinePaths) -> str:
    """Return a client's agent name. An entry that several clients read has the name of the first one in the table."""
    names = {host.name}
    for path in config_paths.choose_files_to_write(host.servers.files, scope, machine):
        if mcp_entry.is_shared_file(path):
            names.update(installation.list_users(home, path, machine))
    return clients.get_agent_name(next(name for name in clients.BY_NAME if name in names))


def _predict_access(
    host: ClientProgram,
    scope: Scope,
    machine: MachinePaths,
    client_settings: Settings,
    launch: LaunchCommand,
    grant: Grant,
) -> ToolAccess:
    """Predict the tool permissions after the server's entry is written and withdrawn grants are removed."""
    texts: dict[Path, str] = {}
    if grant.withdraw and host.approvals is not None:
        for path in config_paths.list_files(host.approvals.files, scope, machine):
            with suppress(CortexError):
                edit = tool_permissions.build_permissions_edit(host, path, grant, machine.project)
                texts[path] = edit.take(reversible_edit.read_text(path) or "", "")
    # If the client has no files in this scope, `list_install_edits` reports the error.
    path, *_ = [*config_paths.choose_files_to_write(host.servers.files, scope, machine), Path()]
    edit = mcp_entry.build_server_edit(host, path, launch)
    try:
        texts[path] = edit.put(texts[path] if path in texts else reversible_edit.read_text(path) or "")
    except CortexError:  # the write reports this error, and --dry-run still shows what to add by hand
        texts[path] = edit.put("")
    return tool_access.read_access(host, scope, machine, client_settings, texts[path], texts)


def describe_plan(plan: Plan) -> list[PlanItem]:
    """Describe everything that Cortex will do in the client, and how to turn each part on or off."""
    items = [_describe_visibility(plan), _describe_permissions(plan), *_describe_hooks(plan)]
    if plan.choices.notes:
        text = "The rule files and notes that `cortex import --discover --dry-run` lists are imported and followed."
        items.append(PlanItem(topic="notes", enabled=True, text=text))
    return [*items, _describe_privacy(plan)]


def list_warnings(plan: Plan) -> Iterator[str]:
    """Describe what differs from the user's likely expectation. A report without the details still shows this."""
    yield from _list_server_faults(plan)
    if plan.choices.allow_tools:
        yield from _describe_project_grant(plan)
        yield from (f"Not changed: {clause}." for clause in plan.access.describe_restrictions())
    if plan.choices.history and plan.launch.keep_conversations and not plan.reads_history:
        yield _OTHER_PROJECTS
    if plan.kept_conversations and not plan.launch.keep_conversations:
        yield _KEPT_CONVERSATIONS


def _list_server_faults(plan: Plan) -> Iterator[str]:
    if plan.access.is_off:
        yield f"The server is turned off in {plan.host.title}, so turn it on there."
    for name in plan.access.other_names:
        yield f"Your entry {name!r} also starts Cortex and was not changed. Remove it, or each tool appears twice."


def _describe_visibility(plan: Plan) -> PlanItem:
    host = plan.host
    visibility = plan.access.visibility
    field = " and ".join(f"`{name}`" for name in host.servers.visible)
    text = {
        "visible": "The model gets Cortex's tools, with advice on what to store, in every request.",
        "declined": f"You set {field} in the server's entry, so the model has to search for Cortex's tools.",
        "too_many": "The tool set `all` is too large for every request, so the model has to search for Cortex's tools.",
    }.get(visibility, "The client decides when its model sees Cortex's tools.")
    if visibility == "visible" and field and plan.access.offers_all:
        text = "Once the server has started, the model gets the seven memory tools. It has to search for the others."
    elif visibility == "visible" and field:
        off = " and ".join(f"`{_OFF_VALUES[type(value)]}`" for value in host.servers.visible.values())
        text += f" To turn that off, set {field} to {off} in the server's entry."
    if key := host.servers.wait_key:
        seconds = mcp_entry.STARTUP_WAIT_MS // 1_000
        text += f" {host.title} waits up to {seconds} seconds for MCP servers, unless you set `{key}`."
    text = " ".join([text, *_list_server_faults(plan)])
    return PlanItem(topic="tools visible", enabled=visibility == "visible", text=text)


def _describe_permissions(plan: Plan) -> PlanItem:
    host = plan.host
    approvals = plan.host.approvals
    if approvals is None:
        return PlanItem(topic="tools allowed", enabled=False, text=host.approvals_note)
    allowed = plan.allowed_tools
    sentences = list[str]()
    undecided = [tool for tool in plan.access.list_tools(None) if tool not in allowed]
    if allowed:
        sentences.append(f"These tools run without a prompt: {', '.join(allowed)}.")
        if plan.grant.tools and not plan.grant.withdraw:
            sentences.append("Cortex adds no permission for any other tool, such as retract or forget.")
            sentences += [
                *_describe_project_grant(plan),
                *filter(None, [approvals.note]),
                "Turn off: --no-allow-tools.",
            ]
        else:
            sentences.append("Your own rules allow them.")
    if not plan.access.asks_by_default:
        sentences.append(
            f"By default, {host.title} runs all seven memory tools without asking, including retract, unless you "
            f"set {_name_asking_setting(approvals)}."
        )
    elif undecided:
        which = ", ".join(undecided) if len(undecided) < len(plan.access.rules) else "Cortex's tools"
        sentences.append(f"The client asks before it runs {which}, and denies the call if it cannot ask.")
    if undecided and can_allow_tools(host, plan.scope):
        sentences += ["To allow reading, storing, revising and voting: --allow-tools.", *filter(None, [approvals.note])]
    elif undecided:
        sentences.append(f"{host.title} has no permissions per project, so --allow-tools works only without --scope.")
    sentences += [f"Not changed: {clause}." for clause in plan.access.describe_restrictions()]
    return PlanItem(topic="tools allowed", enabled=bool(allowed), text=" ".join(sentences))


def _name_asking_setting(approvals: Approvals) -> str:
    if approvals.asks_if:
        return f"`{'.'.join(approvals.asks_if)}` to `{approvals.asking_values[0]}`"
    return '`default_tools_approval_mode = "writes"` in the server\'s entry'


def _describe_project_grant(plan: Plan) -> Iterator[str]:
    if plan.scope == "project" and (approvals := plan.host.approvals) is not None and not approvals.is_per_folder:
        machine = config_paths.read_machine_paths()
        path, *_ = config_paths.choose_files_to_write(approvals.files, "project", machine)
        name = path.relative_to(machine.project).as_posix()
        yield f"This is written to {name}. If you commit that file, the tools are allowed for your whole team."
        if approvals.style == "policies":
            yield "In this project, its `tools.allowed` replaces the one in your own settings."


def _describe_rules(plan: Plan) -> Iterator[PlanItem]:
    text = "Cortex has no hooks for this client, so sessions get no briefing and are not saved. "
    if plan.rules:
        text += "It gets rules instead, which tell the model to use Cortex. Turn off: --no-hooks."
    else:
        text += "For rules that tell the model to use Cortex: --hooks."
    if plan.host.rules != Files():
        yield PlanItem(topic="hooks", enabled=False, text=text)


def _describe_hooks(plan: Plan) -> Iterator[PlanItem]:
    if plan.host.hooks is None:
        yield from _describe_rules(plan)
        return
    if not plan.hooks:
        text = "Off. Sessions get no briefing, and only what the model stores is saved. Turn on: --hooks."
        yield PlanItem(topic="hooks", enabled=False, text=text)
    else:
        text = "Each session starts with a briefing, and relevant facts are added to prompts. Turn off: --no-hooks."
        yield PlanItem(topic="hooks", enabled=True, text=text)
    if plan.launch.keep:
        yield from _describe_capture(plan.host)
    elif plan.hooks:
        text = "Nothing from your sessions and prompts is saved, unless the model stores it. Turn on: --hooks."
        yield PlanItem(topic="sessions", enabled=False, text=text)
    if can_keep_conversations(plan.host):
        yield _describe_conversations(plan)
    if plan.launch.follow_memory:
        text = (
            "Hooks read the notes that Claude Code and Codex keep for themselves (~/.claude/projects/*/memory,"
            " .claude/agent-memory* and ~/.codex/memories) and show them to your other clients. Cortex never writes"
            " there, and the copies are private. Turn off: --no-follow-memory."
        )
    else:
        option = "--follow-memory" if plan.launch.keep else "--hooks --follow-memory"
        text = f"Cortex does not read the notes that Claude Code and Codex keep for themselves. Turn on: {option}."
    yield PlanItem(topic="memory folders", enabled=plan.launch.follow_memory, text=text)


def _describe_conversations(plan: Plan) -> PlanItem:
    if not plan.launch.keep_conversations:
        option = "--keep-conversations" if plan.launch.keep else "--hooks --keep-conversations"
        text = f"Hooks do not keep the full text of your prompts and the answers. Turn on: {option}."
        if plan.kept_conversations or plan.choices.keep_conversations is False:
            text += f" {_KEPT_CONVERSATIONS}"
        return PlanItem(topic="conversations", enabled=False, text=text)
    sentences = [
        "Hooks keep each prompt and final answer, without tool output, in the private database on this machine.",
        f"They stay for {turns.RETENTION_DAYS} days, up to {turns.PROJECT_TURNS_MAX:,} turns per project.",
        "Backups will hold this text.",
        "An agent that opens a pointer to a conversation, or finds it in a search, shows it to its own provider.",
    ]
    if plan.reads_history:
        sentences.append("This project's existing sessions are kept too, from every client that Cortex can read.")
    elif plan.choices.keep_conversations:
        sentences.append(_OTHER_PROJECTS)
    sentences.append("Turn off: --no-keep-conversations.")
    return PlanItem(topic="conversations", enabled=True, text=" ".join(sentences))


def _describe_capture(host: ClientProgram) -> Iterator[PlanItem]:
    saves_sessions = "turn" in map(events.get_action, host.events)
    for topic, text in _CAPTURE.items():
        if topic != "sessions" or saves_sessions:
            yield PlanItem(topic=topic, enabled=True, text=f"{text} Turn off: --no-keep.")
        else:
            yield PlanItem(topic=topic, enabled=False, text="Not saved, because the client gives hooks no transcript.")


_CAPTURE = {
    "sessions": (
        "Each session's outcome is saved with its files, its commits and excerpts of your prompts. The excerpts are "
        "omitted if the outcome goes to a server or a synced database. Root causes that the model identifies are saved "
        "as unconfirmed lessons."
    ),
    "rules": 'An explicit rule in your prompt ("from now on ...", "remember that ...") is stored immediately.',
    "nudge": "If a prompt seems to contain a lasting fact, Cortex adds a sentence that asks the model to store it.",
}


def _describe_privacy(plan: Plan) -> PlanItem:
    sentences = list(describe_destinations(plan))
    if plan.hooks and (plan.settings.url or plan.connections):
        where = "Hooks" if plan.settings.url else "In a connected project, hooks"
        sentences.append(f"{where} send each prompt to the server as a search query, which it does not store.")
    if plan.launch.keep:
        sentences.append("Rules, lessons and notes from memory folders are private until you share them.")
        if keeps_outcomes_private(plan.settings):
            sentences.append("Session outcomes are private too.")
        else:
            sentences.append("Session outcomes go where the model's facts go, and may quote a lesson.")
        if plan.launch.keep_conversations:
            sentences.append("Kept conversations are never synced or stored on a server.")
        sentences.append("Hooks never save credentials, and neither save nor send text in <private> tags.")
    return PlanItem(topic="privacy", enabled=True, text=" ".join(sentences))


def describe_destinations(plan: Plan) -> Iterator[str]:
    facts = "Facts that the model stores"
    if plan.settings.url:
        yield f"{facts} go to the server at {plan.settings.url}, in all projects."
        return
    for connection in plan.connections:
        yield f"{facts} in {', '.join(connection.projects)} go to the team at {connection.url}, except preferences."
    if plan.connections:
        yield f"In other projects, they go to {plan.settings.db}."
    elif plan.settings.has_hub_file or plan.settings.hub_url:
        yield f"{facts} go to {plan.settings.db}, which syncs with your hub and its other devices."
    else:
        yield f"{facts} go to {plan.settings.db}."
        yield "They are shared only if you connect a project, or serve or sync that file."


def list_embedder(settings: Settings) -> Iterator[str]:
    if settings.embedder_kind == "http" and settings.embedder_url and not is_loopback_url(settings.embedder_url):
        yield "your HTTP embedder"


def list_fact_recipients(settings: Settings) -> Iterator[str]:
    """Name the other machines that get the text of the current project's facts."""
    if url := bind_settings(settings, locate_project(settings, get_current_folder()).name).url:
        yield f"the server at {url}"
    if settings.has_hub_file or settings.hub_url:
        yield "your hub"
    yield from list_embedder(settings)


def list_hook_recipients(settings: Settings) -> Iterator[str]:
    if settings.url is not None:
        yield f"the server at {settings.url}"
    elif settings.has_connections:
        yield "the servers of your connected projects"
    if (settings.has_hub_file or settings.hub_url) and not keeps_outcomes_private(settings):
        yield "your hub"
    yield from list_embedder(settings)


def keeps_outcomes_private(client_settings: Settings) -> bool:
    """Predict the choice of `save_private.place_episodes`."""
    record = private_record.read_record(client_settings)
    if record is not None and record.keeps_episodes is not None:
        return record.keeps_episodes
    url = client_settings.url
    return url is not None and not sessions.has_saved_episode(client_settings.home, url)


class PrintedEntry(Struct, frozen=True, kw_only=True):
    """A configuration that has only Cortex's entry. `client` and `path` are None if no client was named."""

    client: str | None = None
    path: str | None = None
    text: str


class PrintedEntries(Struct, frozen=True, kw_only=True):
    """The entry for each client."""

    entries: list[PrintedEntry]


def print_entries(
    names: Sequence[str],
    scope: config_paths.Scope,
    current: Settings,
    overrides: dict[str, str],
    choices: Choices,
    *,
    as_json: bool,
) -> int:
    """Print each client's entry, or the usual form if none is named. File names go to standard error."""
    command = launcher.find_command(current.home)
    if shutil.which(command[0]) is None:
        raise Unavailable(
            "cannot print a lasting command: Cortex is running from a temporary cache",
            "install it permanently, with `uv tool install` or `pipx install`",
        )
    entries = []
    for name in dict.fromkeys(names):
        plan = make_plan(clients.BY_NAME[name], scope, current.home, overrides, choices)
        path, *_ = config_paths.choose_files_to_write(plan.host.servers.files, scope, config_paths.read_machine_paths())
        text = mcp_entry.build_server_edit(plan.host, path, plan.launch).put("")
        entries.append(PrintedEntry(client=name, path=str(path), text=text))
    if not names:
        # Without an agent name, the server uses the name that the client sends.
        launch = LaunchCommand(command, "", overrides, code=choices.code, tool_sets=current.mcp_tools)
        entries.append(PrintedEntry(text=mcp_entry.format_usual_entry(launch)))
    if as_json:
        return print_result(PrintedEntries(entries=entries), as_json=True)
    for entry in entries:
        terminal.note([f"add this to {terminal.one_line(entry.path)}:"] if entry.path else [])
        terminal.say(terminal.format_block(entry.text.rstrip(), ""))
    return 0
