"""The `cortex doctor` command. It checks the database or server, and then this machine's clients."""

import asyncio
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import click
from msgspec import structs

from cortex.admin.doctor import Check, Diagnose, Diagnosis, check_runtime
from cortex.admin.forgotten_copies import diagnose_copies
from cortex.base import resident, times
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import sandbox, url_setup
from cortex.cli.click_classes import Globals, read_globals
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, is_new_memory, print_result
from cortex.cli.status import list_connection_faults
from cortex.client.server_checks import check_server
from cortex.dispatch.missing_private import describe_loss
from cortex.documents.following.listing import diagnose_followed
from cortex.errors import CortexError
from cortex.hooks import activity, error_log, recall_from_file, save_queue
from cortex.integrations import clients, config_paths, find_installed, launcher, self_test
from cortex.integrations.find_installed import Found, InstalledEntry, TestableCommand
from cortex.integrations.installation import MERGE_DRIVER, read_installed_state
from cortex.memory.embed import choose
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.private.enable import SHARED_NOTE
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import locate_project
from cortex.ops.operation import Cli, Operation
from cortex.sessions.activity.installed import list_enabled_plugins
from cortex.sessions.kept import recent_sessions
from cortex.sessions.learned.status import read_daily_learning
from cortex.sessions.learning.transcripts.finding import TranscriptSearch
from cortex.sessions.transcripts import endings
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.files import UNRECOGNIZED
from cortex.settings import Settings, get_default_project, off_switch, project_detection
from cortex.settings.connections import apply_connection, list_connections
from cortex.settings.embedder_consent import CONSENT_KEY, lacks_hook_consent
from cortex.settings.settings import PAUSE_FILE
from cortex.sync.ops.hub.repair_clock import RepairClock

_NAMED_TRANSCRIPTS = 5
_CLIENT_CHECKS_HELP = (
    "If you ran `cortex install` on this machine, it also starts the MCP server and the hooks as your clients do, "
    "and checks that a fact reaches an agent. It checks the health of each server that you use, and your API key "
    "there. Only an admin key also checks a server's database."
)


class DoctorCommand(OperationCommand):
    """The doctor operation, plus checks of the user's machine."""

    def __init__(self, operation: Operation, line: Cli) -> None:
        super().__init__(operation, line)
        self.help = f"{operation.about}\n\n{_CLIENT_CHECKS_HELP}"
        about = "First repair a ledger with future timestamps. Correct this machine's clock before you use this."
        self.params.append(click.Option(["--repair-clock"], is_flag=True, help=about))
        self.params.append(click.Option(["--full"], is_flag=True, help="Also list the checks with nothing to report."))

    def _run(self, **options: object) -> int:
        global_options = replace(read_globals(click.get_current_context()), full=bool(options.get("full")))
        accepts_postgres = not options.get("repair_clock")
        loaded = load(global_options, accepts_postgres=accepts_postgres, fallback_project=project_detection.USER)
        settings = loaded.settings
        sandbox.check_event_loop()
        if settings.postgres_url is not None:  # no client on this machine can use it
            return _print_checks(_check_database(settings, is_default=False), global_options)
        repairs = [_repair_clock(settings)] if options.get("repair_clock") else []
        checks = [
            *repairs,
            *_check_database(settings, is_default=loaded.origins["db"] == "default"),
            *_check_url(settings),
            *_check_connections(settings),
            *_check_private(settings),
            *_check_client_copies(settings),
            *_check_clients(settings),
            *_check_hook_embedder(settings),
            *_check_prompt_matching(settings),
            *_check_daily_learning(settings),
            *_check_renamed_project(settings),
        ]
        # The database's checks include this one, unless there is no database yet or it is on a server.
        checks += [check for check in check_runtime(settings) if check not in checks]
        checks += _check_merge_driver()
        return _print_checks(checks, global_options)


def _print_checks(checks: list[Check], options: Globals) -> int:
    diagnosis = Diagnosis(ok=all(check.ok for check in checks), checks=checks)
    return print_result(diagnosis, as_json=options.json, full=options.full)


def _repair_clock(settings: Settings) -> Check:
    result = call_operation(settings, RepairClock())
    done = f"started a new ledger origin and recorded {format_count(result.facts, 'fact')} again"
    return Check(name="clock repair", ok=True, found=done if result.repaired else "not needed", hint="")


def _check_database(settings: Settings, *, is_default: bool) -> list[Check]:
    """Run the doctor operation. Report an error as a failed check, so that the clients are still checked."""
    if is_default and is_new_memory(settings) and not private_record.find_loss(settings):
        hint = "run `cortex install` to create it and connect your AI tools"
        return [Check(name="memory", ok=True, found=f"no database at {settings.db} yet", hint=hint, warning=True)]
    try:
        return call_operation(settings, Diagnose()).checks
    except CortexError as error:
        checks = [Check(name="memory", ok=False, found=error.message, hint=error.hint), *diagnose_followed(settings)]
        if loss := private_record.find_loss(settings):
            checks.append(describe_loss(loss))
        return checks


def _check_url(settings: Settings) -> list[Check]:
    if settings.url is None:
        return []
    checks = asyncio.run(check_server(settings, get_default_project(settings, None)))
    if hidden := url_setup.describe_hidden(settings):
        checks.append(Check(name="local facts", ok=True, found=hidden, hint=url_setup.CONNECT_HINT, warning=True))
    return checks


def _check_connections(settings: Settings) -> list[Check]:
    try:
        connections = list_connections(settings)
        faults = list_connection_faults(settings)
    except CortexError as error:
        return [Check(name="connections", ok=False, found=error.message, hint=error.hint)]
    checks = [Check(name="connections", ok=False, found=fault, hint="") for fault in faults]
    for connection in connections:
        bound = apply_connection(settings, connection)
        checks += asyncio.run(check_server(bound, connection.projects[0]))
        checks += diagnose_followed(bound)
    return list(dict.fromkeys(checks))  # a server may have several API keys


def _check_private(settings: Settings) -> list[Check]:
    """Report where `user` facts are stored if this machine uses a hub or a server.

    Sharing them does not fail the check, because all the machines may belong to one person.
    """
    if (settings.url is None and not settings.hub_file.exists()) or private_record.find_loss(settings):
        return []
    try:
        is_private = recall_from_file.keeps_user(settings)
    except CortexError as error:
        return [Check(name="personal facts", ok=False, found=error.message, hint=error.hint)]
    if is_private:
        return [Check(name="personal facts", ok=True, found=f"`user` facts stay in {settings.private_db}", hint="")]
    hint = "`cortex private enable` keeps them on this machine"
    return [Check(name="personal facts", ok=True, found=SHARED_NOTE, hint=hint, warning=True)]


def _check_client_copies(settings: Settings) -> list[Check]:
    """Name the copies of forgotten private facts on a server's client, which the server cannot know."""
    copies = None if settings.url is None else diagnose_copies(settings, is_local=True)
    if copies is None:
        return []
    return [
        Check(name="private forgetting", ok=not copies.is_certain, found=copies.finding, hint=copies.hint, warning=True)
    ]


def _check_daily_learning(settings: Settings) -> list[Check]:
    try:
        daily = read_daily_learning(settings, get_default_project(settings, None))
    except CortexError as error:
        return [Check(name="daily learning", ok=False, found=error.message, hint=error.hint)]
    if daily is None or daily.failure is None:
        return []
    when = "with a later session" if daily.is_auto else "after a day"
    hint = f"Cortex tries again {when}; to try now, run `cortex learn`"
    return [Check(name="daily learning", ok=True, found=daily.failure, hint=hint, warning=True)]


def _check_merge_driver() -> list[Check]:
    """Suggest upgrading an outdated git merge driver. It still works, so the check passes."""
    git_driver = MERGE_DRIVER.find()
    if git_driver is None or project_detection.find_user_home() is None:
        return []
    try:
        scopes = git_driver.find_outdated_scopes()
    except CortexError as error:
        return [Check(name="merge driver", ok=True, found=f"not checked: {error.message}", hint=error.hint)]
    return [
        Check(
            name="merge driver",
            ok=True,
            found=f"the driver in git's {scope} configuration was installed by another version of Cortex",
            hint=f"update it with `cortex install --git-merge --scope {scope}`",
        )
        for scope in scopes
    ]


def _check_renamed_project(settings: Settings) -> list[Check]:
    """Report facts that seem lost because they are stored under an earlier name of the current project."""
    home = project_detection.find_user_home()
    if settings.project is not None or home is None:
        return []
    current = get_default_project(settings, None)
    location = locate_project(settings, get_current_folder())
    names = (location.name, *location.elsewhere, *project_detection.list_earlier_names(get_current_folder(), home=home))
    earlier_names = [name for name in names if name != current]
    try:
        facts = (
            {project.name: project.facts for project in call_operation(settings, ListProjects()).projects}
            if earlier_names
            else {}
        )
    except CortexError:
        return []  # `_check_database` has already reported the error
    old = next((name for name in earlier_names if facts.get(name)), None)
    if old is None:
        return []
    join_option = " --join" if current in facts else ""
    rename_command = f"`cortex project rename {shlex.join((old, current))}{join_option}`"
    message = f"the project is {current!r}, but its earlier name {old!r} still has {format_count(facts[old], 'fact')}"
    return [Check(name="project", ok=True, found=message, hint=rename_command)]


def _check_hook_embedder(settings: Settings) -> list[Check]:
    """Check that hooks may call an HTTP embedder, and that it responds in their time. A client uses its server's."""
    if settings.embedder_kind != "http":
        return []
    name = "semantic matching in hooks"
    if lacks_hook_consent(settings):
        command = f"cortex config set {CONSENT_KEY} {shlex.quote(str(settings.embedder_url))}"
        hint = f"to let hooks send your prompts and facts there, run `{command}`"
        state = "off" if settings.url is None else "off for new private facts"
        found = f"{state}: the embedder is on another machine, so hooks leave new facts for the next search to embed"
        return [Check(name=name, ok=True, found=found, hint=hint, warning=True)]
    if settings.url is not None:
        return []
    from cortex.hooks import recall_by_endpoint  # most memories use the local model

    try:
        recall_by_endpoint.embed_prompt(settings, "a test prompt", time.monotonic())
    except CortexError as error:
        return [Check(name=name, ok=True, found=f"off: {error.message}", hint=error.hint, warning=True)]
    return [Check(name=name, ok=True, found=f"on, with {settings.embedder_model}", hint="")]


def _check_prompt_matching(settings: Settings) -> list[Check]:
    """Report the last prompt that a hook matched without the embedder. Warn if no semantic match has followed."""
    if settings.embedder_kind == "none" or settings.url is not None or lacks_hook_consent(settings):
        return []
    name = "prompt matching"
    try:
        semantic_at, full_text_at = activity.read_matching_times(settings)
    except OSError as error:
        return [Check(name=name, ok=True, found=f"cannot read the activity record: {error}", hint="", warning=True)]
    if not full_text_at:
        return []
    when = times.format_local(times.from_micros(round(full_text_at * 1e6)))
    if semantic_at > full_text_at:
        return [
            Check(name=name, ok=True, found=f"semantic; the last fallback to full-text search was at {when}", hint="")
        ]
    found = f"the last prompt, at {when}, was matched with full-text search only"
    return [Check(name=name, ok=True, found=found, hint=_explain_full_text_match(settings), warning=True)]


def _explain_full_text_match(settings: Settings) -> str:
    if reason := choose.explain_unavailable(settings):
        return reason
    if settings.embedder_kind == "http":
        return "check that the embedder responds, then run `cortex embed`"
    if not resident.is_enabled(settings):
        return "hooks need the resident process for semantic search: run `cortex config set resident on`"
    log = resident.locate_files(settings.home).log
    return f"the resident process was not ready, which is normal just after it starts; if this persists, see {log}"


def _check_transcripts(settings: Settings) -> list[Check]:
    """Name the recent transcripts that cannot be read: those that the hooks saw, and the others of this project."""
    problems: list[str] = []
    paths = []
    with suppress(OSError):  # the hooks log it
        paths += [Path(entry.transcript) for entry in recent_sessions.read_sessions(settings.home)]
    if (home := project_detection.find_user_home()) is not None:
        since = times.add_seconds(times.now(), seconds=-recent_sessions.RECENT_SECONDS)
        search = TranscriptSearch(settings, get_current_folder(), home, since)
        paths += [file.path for client in ADAPTERS for file in search.find(client)]
        problems += search.problems
    problems += [f"cannot read {path}: {UNRECOGNIZED}" for path in paths if endings.is_unrecognized(path)]
    problems = list(dict.fromkeys(problems))
    if not problems:
        return []
    more = f" (and {len(problems) - _NAMED_TRANSCRIPTS} more)" if len(problems) > _NAMED_TRANSCRIPTS else ""
    found = "; ".join(problems[:_NAMED_TRANSCRIPTS]) + more
    hint = "these sessions are not saved, handed over or learned from; if the client is new, upgrade Cortex"
    return [Check(name="transcripts", ok=True, found=found, hint=hint, warning=True)]


def _check_switch() -> list[Check]:
    if origin := off_switch.find_origin(get_current_folder()):
        return [Check(name="off switch", ok=True, found=f"the hooks are turned off by {origin}", hint="")]
    return []


def _check_conversations(settings: Settings, entries: list[InstalledEntry]) -> list[Check]:
    """Offer --keep-conversations for hooks that save sessions without it. A plugin's hooks never have the option."""
    hooks = [entry for entry in entries if entry.kind == "hooks" and entry.host.name in ADAPTERS]
    installed = {entry.host.name for entry in hooks}
    by_scope = {"user": [clients.BY_NAME[name] for name in list_enabled_plugins() if name not in installed]}
    for entry in hooks:
        state = read_installed_state(entry.host, entry.scope, config_paths.read_machine_paths(), settings.home)
        if state.hooked and state.keeps and not state.keeps_conversations:
            by_scope.setdefault(entry.scope, []).append(entry.host)
    titles = dict.fromkeys(host.title for hosts in by_scope.values() for host in hosts)
    if not titles:
        return []
    commands = []
    for scope, hosts in by_scope.items():
        options = dict.fromkeys(f"--client {host.name}" for host in hosts)
        scope_option = " --scope project" if scope == "project" else ""
        if options:
            commands.append(f"`cortex install {' '.join(options)}{scope_option} --keep-conversations`")
    found = f"not kept in {', '.join(titles)}, so agents cannot read what you decided in earlier ones"
    hint = f"to keep them and this project's existing sessions, run {' and '.join(commands)}; --dry-run explains it"
    return [Check(name="conversations", ok=True, found=found, hint=hint)]


def _check_programs(settings: Settings, installed: list[tuple[InstalledEntry, Found]]) -> list[Check]:
    """Warn about clients that still start another installation, such as the one from before a change of Python."""
    own = Path(launcher.find_command(settings.home)[0]).parent
    commands = [command.words for _, command in installed if isinstance(command, TestableCommand)]
    others = {words[0] for words in commands if "-m" in words and Path(words[0]).parent != own}
    if not others:
        return []
    found = f"your clients start another installation of Cortex: {', '.join(sorted(others))}"
    return [Check(name="program", ok=True, found=found, hint="run `cortex install` to use this one", warning=True)]


def _check_clients(settings: Settings) -> list[Check]:
    installed = (
        []
        if project_detection.find_user_home() is None
        else find_installed.find_installed(settings.home, config_paths.read_machine_paths())
    )
    checks = asyncio.run(self_test.check(installed))
    if not installed and settings.url is None and not is_new_memory(settings):
        checks.append(Check(name="clients", ok=True, found="none was connected with `cortex install`", hint=""))
    checks += _check_programs(settings, installed)
    checks += _check_conversations(settings, [entry for entry, _ in installed])
    if (settings.home / PAUSE_FILE).exists():
        hint = "run `cortex resume` to turn them on again"
        checks.append(Check(name="pause", ok=True, found="the hooks are paused", hint=hint, warning=True))
    checks += [*_check_switch(), *_check_transcripts(settings)]
    if errors := error_log.read_lines(settings.home):
        # The error may be old, so it does not fail the check. The self-test above finds current problems.
        message = f"last error: {errors[-1]}"
        checks.append(Check(name="hooks", ok=True, found=message, hint=f"see {error_log.locate_log(settings.home)}"))
    if stuck := save_queue.count_stuck_rules(settings.home):
        message = f"{format_count(stuck, 'rule')} from your prompts could not be stored yet"
        checks.append(
            Check(name="rules", ok=False, found=message, hint="fix the hook errors, then run `cortex hook --waiting`")
        )
    if settings.url is None:
        return checks
    return [structs.replace(check, name=f"on this machine, {check.name}") for check in checks]
