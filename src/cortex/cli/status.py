"""The `cortex status` command: the database's statistics, and where the current project's facts go."""

import asyncio
import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import apsw
import click
from msgspec import Struct, structs

from cortex.admin.database_file import ReadStatus, Status
from cortex.base import limits, resident, times
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder, require_own_process
from cortex.cli import background_embedding, exit_codes, terminal
from cortex.cli.click_classes import Globals, read_globals
from cortex.cli.forwarding import admit_operation
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.output import plain, reports
from cortex.cli.run import call_operation, encode_json, note_team_memory, print_result, require_memory
from cortex.db.connect import Tx, connect_reader
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError, Forbidden
from cortex.memory.embed import choose
from cortex.memory.gate import gated
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.projects import private_record
from cortex.memory.state_records import DEVICES
from cortex.settings import Settings, get_default_project, off_switch
from cortex.settings.project_detection import USER
from cortex.settings.settings import PAUSE_FILE
from cortex.sync.ops.subscriptions.state import SubscriptionState

if TYPE_CHECKING:
    from cortex.settings.connections import Connection

_DESTINATIONS = {
    "local": "are stored on this machine",
    "connection": "go to the server {url} (`cortex connect`)",
    "url": "go to the server {url} (the setting `url`)",
    "hub": "are stored here, and synced with the hub {url}",
    "node": "are stored here, and synced with this server's devices or cluster",
}


class ShownConnection(Struct, frozen=True, omit_defaults=True):
    """A connection without its API key."""

    url: str
    projects: tuple[str, ...]
    person: str | None = None
    is_admin: bool = False


class ShownHistory(Struct, frozen=True):
    """The outcome of the clone's check of its server. `key` is the pinned signing key."""

    state: str
    summary: str
    key: str | None
    checked_at: str | None


class ProjectSharing(Struct, kw_only=True):
    """Where a project's facts go, unless they are private.

    `server_facts` counts the project's facts on its server, and `problem` says why that failed. `is_refused` is true
    if the API key lacks the permission. `hidden_facts` counts the local copies in all connected projects.
    """

    project: str
    destination: Literal["local", "connection", "url", "hub", "node"] = "local"
    url: str | None = None
    server_facts: int | None = None
    is_read_only: bool = False
    server_subscriptions: list[SubscriptionState] = []
    history: ShownHistory | None = None
    problem: str | None = None
    is_refused: bool = False
    hidden_facts: int = 0
    connections: list[ShownConnection] = []
    suggested_server: str | None = None
    warnings: list[str] = []


class StatusCommand(OperationCommand):
    """The status operation, plus the servers that this machine uses. It contacts only the current project's."""

    def _build_options(self) -> list[click.Parameter]:
        about = "Also show the database's statistics and the state of the ledgers."
        return [*super()._build_options(), click.Option(["--full"], is_flag=True, help=about)]

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        options = replace(read_globals(ctx), full=ctx.params.pop("full"))
        return self.send(self.read(ctx), options)

    def send(self, data: dict[str, object], options: Globals) -> int:
        settings = load(options, accepts_postgres=True, fallback_project=USER).settings
        admit_operation(settings, self.operation, ReadStatus())
        if settings.postgres_url is not None:
            return _print_postgres(call_operation(settings, ReadStatus()), options)
        require_memory(settings, options)
        status: Status | CortexError | None
        if settings.url is None:
            status, sharing = _read_local(settings)
        else:
            status, sharing = _read_remote(settings)
        if sharing.project == USER and private_record.keeps_user(settings):
            sharing = structs.replace(sharing, destination="local", url=None, server_facts=None)
        if options.json:
            _print_json(status, sharing)
        else:
            _print_text(settings, status, sharing, full=options.full)
            terminal.note(map(terminal.one_line, _list_notes(settings)))
        resident.start_if_wanted(settings)
        # Scripts use `status --url` to check a server.
        return exit_codes.describe_error(status).exit_code if isinstance(status, CortexError) else exit_codes.DONE


def _print_postgres(status: Status, options: Globals) -> int:
    if options.json:
        return print_result(status, as_json=True)
    terminal.say(reports.render_postgres_status(status, terminal.detect_screen()))
    return exit_codes.DONE


def _read_remote(settings: Settings) -> tuple[Status | CortexError | None, ProjectSharing]:
    """Return the server's statistics, or its error, or None if the API key is limited to some projects."""
    project = get_default_project(settings, get_current_folder())
    sharing = ProjectSharing(project=project, destination="url", url=settings.url)
    try:
        return call_operation(settings, ReadStatus()), sharing
    except Forbidden:
        return _count_on_server(settings, sharing), sharing
    except CortexError as error:
        return error, sharing


def _count_on_server(settings: Settings, sharing: ProjectSharing) -> CortexError | None:
    require_own_process()  # the resident process does not have the caller's proxies and certificates
    from cortex.client import server_checks  # slow to import
    from cortex.settings.connections import Connection

    try:
        sharing.server_facts = asyncio.run(server_checks.count_server_facts(settings, sharing.project))
        sharing.is_read_only = asyncio.run(server_checks.is_read_only(settings, sharing.project))
        key = asyncio.run(server_checks.read_key_info(settings, sharing.project))
    except CortexError as error:
        sharing.problem = str(error)
        sharing.is_refused = isinstance(error, Forbidden)
        return error
    sharing.server_subscriptions = key.subscriptions
    for index, shown in enumerate(sharing.connections):  # The role may have changed since `connect`.
        if Connection(url=shown.url, key="", projects=shown.projects).binds(sharing.project):
            sharing.connections[index] = structs.replace(shown, is_admin=key.scope == "admin")
    return None


def _read_local(settings: Settings) -> tuple[Status, ProjectSharing]:
    status = call_operation(settings, ReadStatus())
    sharing = ProjectSharing(project=status.project, suggested_server=settings.suggested_server)
    if status.hub is not None:
        sharing.destination = "hub"
        sharing.url = status.hub.url
    elif settings.roster_path.exists() or _has_devices(settings):
        sharing.destination = "node"
    sharing.warnings = list_connection_faults(settings)
    if settings.has_connections:
        status = _add_connections(settings, status, sharing)
    return status, sharing


def list_connection_faults(settings: Settings) -> list[str]:
    """Describe lost connections, and facts that a connection hides although its server may lack them."""
    was_connected = settings.has_connections or Path(f"{settings.db}.uploads").exists()
    if not (was_connected and settings.url is None and private_record.has_content(settings.db)):
        return []
    from cortex.memory.projects.hidden_facts import describe_hidden  # most machines have no connections

    with _read_database(settings) as tx:
        return describe_hidden(tx, settings, times.now())


@contextmanager
def _read_database(settings: Settings) -> Iterator[Tx]:
    try:
        with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            yield tx
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error


def _has_devices(settings: Settings) -> bool:
    with _read_database(settings) as tx:
        return DEVICES.exists(tx)


def _add_connections(settings: Settings, status: Status, sharing: ProjectSharing) -> Status:
    """Fill in `sharing`. Return the status with counts that leave out the hidden local copies."""
    from cortex.memory.ops.review.model import ListReview  # most machines have no connections
    from cortex.settings.connections import bind_settings, list_connections

    connections = list_connections(settings)
    sharing.connections = [
        ShownConnection(each.url, each.projects, each.person, is_admin=each.scope == "admin") for each in connections
    ]
    sharing.hidden_facts = _count_hidden(settings, connections)
    status = structs.replace(status, current_facts=max(0, (status.current_facts or 0) - sharing.hidden_facts))
    bound = bind_settings(settings, sharing.project)
    if not bound.is_connection:
        return status
    sharing.destination = "connection"
    sharing.url = bound.url
    is_away = _count_on_server(bound, sharing) is not None
    sharing.history = _check_history(bound, sharing.project, is_away=is_away)
    if is_away:
        return structs.replace(status, review_waiting=0, review_pending=0)
    queue = call_operation(settings, ListReview(limit=1))
    return structs.replace(status, review_waiting=queue.waiting, review_pending=queue.pending)


def _check_history(bound: Settings, project: str, *, is_away: bool) -> ShownHistory:
    from cortex.client import server_checks  # slow to import

    history = server_checks.read_saved_history(bound)
    if not is_away:
        history = asyncio.run(server_checks.check_server_history(bound, project))
    check = server_checks.diagnose_history(bound, history)
    return ShownHistory(
        history.state, check.found if check.ok else f"WARNING: {check.found}", history.key, history.checked_at
    )


def _count_hidden(settings: Settings, connections: Sequence[Connection]) -> int:
    with _read_database(settings) as tx:
        names = [str(name) for (name,) in tx.execute("SELECT name FROM project")]
        bound = tuple(name for name in names if any(connection.binds(name) for connection in connections))
        if not bound:
            return 0
        return gated.count(tx, build_system_filters(bound), as_of=compute_effective_now(tx, times.now()))


def _print_json(status: Status | CortexError | None, sharing: ProjectSharing) -> None:
    body: dict[str, object] = {}
    if isinstance(status, CortexError):
        body = exit_codes.build_error_body(exit_codes.describe_error(status))
    elif status is not None:
        body = structs.asdict(status)
    terminal.say_json(encode_json(body | {"sharing": sharing}, pretty=terminal.detect_screen().width is not None))


def _print_text(
    settings: Settings, status: Status | CortexError | None, sharing: ProjectSharing, *, full: bool
) -> None:
    rows = list(_list_rows(sharing))
    if isinstance(status, Status) and status.postgres is not None:
        terminal.say(reports.render_postgres_status(status, terminal.detect_screen()))
        return
    if isinstance(status, Status):
        label = "local facts" if sharing.connections else "facts"
        screen = replace(terminal.detect_screen(), full=full)
        terminal.say(reports.render_status(status, screen, [*_describe_embedding(settings, status), *rows], label))
        return
    terminal.say(plain.format_pairs(rows))
    if status is not None:
        exit_codes.print_error(exit_codes.describe_error(status), as_json=False)


def _describe_embedding(settings: Settings, status: Status) -> Iterator[tuple[str, str]]:
    """Yield the progress of a backlog. The next search embeds a few pending facts by itself."""
    waiting = status.private_pending or 0
    total = (status.private_facts or 0) + (status.kept_turns or 0)
    if settings.url is None:
        waiting += status.pending
        total += status.facts
    progress = f"{max(total - waiting, 0):,} of {max(total, waiting):,} facts and turns"
    if waiting and background_embedding.is_running(settings.home):
        yield "embedding", f"{progress} so far, in the background"
    elif waiting > limits.EMBED_BATCH and settings.embedder_kind != "none":
        yield "embedding", f"{progress}; the others are found only by their words until you run `cortex embed`"


def _list_rows(sharing: ProjectSharing) -> Iterator[tuple[str, str]]:
    yield "sharing", f"the facts of {sharing.project} {_DESTINATIONS[sharing.destination].format(url=sharing.url)}"
    if sharing.is_refused:
        yield "server", f"reachable, but it refused the request: {sharing.problem}"
    elif sharing.problem is not None:
        yield "server", f"UNAVAILABLE: {sharing.problem}"
    elif sharing.server_facts is not None:
        access = ", which you may only read" if sharing.is_read_only else ""
        yield "server", f"{format_count(sharing.server_facts, 'fact')} in this project{access}"
    if sharing.history is not None:
        yield "history", terminal.one_line(sharing.history.summary)
    for state in sharing.server_subscriptions:
        yield "server's copy", terminal.one_line(f"{state.name}: {state.describe(terminal.detect_screen().now)}")
    for connection in sharing.connections:
        person = f", signed in as {connection.person}" if connection.person else ""
        scope = ", with the scope admin" if connection.is_admin else ""
        yield "connection", terminal.one_line(f"{', '.join(connection.projects)} to {connection.url}{person}{scope}")
    if sharing.hidden_facts:
        yield "local copies", f"{format_count(sharing.hidden_facts, 'fact')} of connected projects, hidden"
    yield from (("warning", warning) for warning in sharing.warnings)
    if sharing.suggested_server is not None and sharing.destination == "local":
        command = shlex.join(["cortex", "connect", sharing.suggested_server])
        yield "suggested", f"this repository names a server; if it is your team's, run `{command}`"


def _list_notes(settings: Settings) -> Iterator[str]:
    yield from note_team_memory(settings)
    if reason := choose.explain_wanted_runtime(settings):
        yield f"warning: search matches only words, because {reason}"
    if (settings.home / PAUSE_FILE).exists():
        yield "warning: the hooks are paused; run `cortex resume` to turn them on again"
    if origin := off_switch.find_origin(get_current_folder()):
        yield f"note: the hooks are turned off by {origin}"
    if settings.url is not None:
        from cortex.cli import url_setup  # only a client needs it

        if hidden := url_setup.describe_hidden(settings):
            yield f"warning: {hidden}; {url_setup.CONNECT_HINT}"
