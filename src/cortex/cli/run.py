"""Execution of operations from the command line: dispatching a request, printing its result, and the exit code."""

import asyncio
import shlex
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import click
import msgspec
from msgspec import Struct, structs

from cortex.app import create_context_without_database
from cortex.base import resident
from cortex.base.system.agent_shell import find_shell_agent
from cortex.base.system.invocation import get_current_folder, require_own_process
from cortex.base.user_projects import is_user_project
from cortex.cli import exit_codes, sandbox, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.forwarding import admit_operation, await_interruptibly
from cortex.cli.load_settings import load
from cortex.cli.output.renderers import render_result
from cortex.cli.progress import show_progress
from cortex.client.opening import open_routed_app
from cortex.dispatch.catalog import BY_REQUEST, find_output
from cortex.dispatch.confinement import act_as_agent
from cortex.dispatch.invoke import PartialRead, decode, invoke
from cortex.errors import CortexError, Locked, Unauthenticated, Unavailable
from cortex.memory.model import KNOWN_TYPES, StoredFact
from cortex.memory.projects.project_location import ProjectLocation, locate_project
from cortex.ops.code_files import has_only_code
from cortex.ops.context import Context
from cortex.ops.operation import FileUse, Operation, Request
from cortex.parts import PartSlot
from cortex.server import node_file
from cortex.settings import Settings, holds_projects, known_folders
from cortex.settings.project_detection import USER
from cortex.settings.value_types import Secret

if TYPE_CHECKING:
    from cortex.memory.ops.facts.read import FactPage
    from cortex.memory.recall.briefings import Briefing
    from cortex.sync.ops.hub.hub import SetHub
    from cortex.trust.ops.people.people_adding import AddedPerson


USER_ID_HINT = "check the user's id, which must match exactly, and --user-prefix; a listed name needs --user-project"
MERGE_SESSION = PartSlot[Callable[[Callable[[Request[Any]], Struct], Request[Any], Globals], Struct]]("session merge")


@dataclass
class _Stream:
    """Standard output, as the target of an operation that streams its result."""

    used: bool = field(default=False)

    def emit(self, data: bytes) -> None:
        self.used = True
        terminal.emit(data)


def run_operation(operation: Operation, data: dict[str, object], options: Globals) -> int:
    request = decode(operation, data)
    request.check()  # validate first, so that an invalid request does not create a database
    stream = _Stream()
    needs_no_file = operation.terminal.accepts_postgres or request.opens(operation.file) == "unused"
    named = getattr(request, "project", None)
    loaded = load(options, accepts_postgres=needs_no_file, operation=operation, fallback_project=named)
    settings = loaded.settings
    admit_operation(settings, operation, request)
    if named:
        from cortex.settings import project_consent  # most commands name no project

        project_consent.release_project(structs.replace(settings, project=named), get_current_folder())
    project = follow_project(settings) if _uses_current_project(operation, request) else None
    step = operation.terminal.step
    if step == "activity":
        require_memory(settings, options)
    if step == "hub" and not options.json and not _confirm_hub(settings, cast("SetHub", request)):
        return 1
    if operation.terminal.empty and loaded.origins["db"] == "default" and is_new_memory(settings):
        return _print_empty(operation.terminal.empty(project or ""), options)
    send = _choose_backend(settings, operation, request, stream, project)
    reading = PartialRead(operation)
    if step == "merge":
        result = MERGE_SESSION.require("merge")(send, request, options)
    else:
        with reading:
            result = reading.mark(request, send(request))
    if step == "invite":
        result = _offer_node_url(settings, cast("AddedPerson", result))
    options = replace(options, paged=options.paged and operation.effect == "read")
    code = _print_as_requested(result, options, to_stderr=stream.used)
    if not options.json:
        terminal.note(
            [
                *_note_searched_project(settings, operation, request, result),
                *_note_new_project(options, request, result),
                *(_note_known_facts(settings, cast("Briefing", result), project) if step == "recall" else ()),
            ]
        )
    if operation.serving.changes_access and settings.has_connections:
        _warn_of_lost_access(settings)
    resident.start_if_wanted(settings)
    return exit_codes.REFUSED if reading.outage else code


def _warn_of_lost_access(settings: Settings) -> None:
    """Warn if the command has revoked the connection's own API key or sign-in."""
    from cortex.trust.ops.people.api_keys import ReadKeyInfo  # few commands change access

    try:
        call_operation(settings, ReadKeyInfo())
    except Unauthenticated as error:
        terminal.note([terminal.one_line(f"warning: this machine has lost its own access: {error}")])
    except CortexError as error:
        terminal.note([terminal.one_line(f"warning: cannot check that this machine still has access: {error}")])


def _offer_node_url(settings: Settings, added: AddedPerson) -> AddedPerson:
    """Offer a new person the address of this database's server, if it runs."""
    from cortex.trust.ops.people.people_adding import offer_url  # no other command needs it

    node = node_file.find_node(settings.db)
    # A server with only MCP takes no connections, and a configured host name is of more use than a local address.
    if node is None or node.is_mcp_only or settings.serve_names:
        return added
    return offer_url(added, node.url, "running_server")


def _print_as_requested(result: Struct, options: Globals, *, to_stderr: bool) -> int:
    if options.ids_only:
        return _print_ids(result)
    return print_result(result, as_json=options.json, to_stderr=to_stderr, paged=options.paged, full=options.full)


def _confirm_hub(settings: Settings, request: SetHub) -> bool:
    """At a terminal, ask before projects leave for the first time. A running agent would sync them at once."""
    if request.dry_run or settings.url is not None or settings.hub_file.exists() or not terminal.is_interactive():
        return True
    from cortex.sync.ops.hub.leaving import describe_leaving  # no other command needs it

    leaving = call_operation(settings, structs.replace(request, dry_run=True)).leaving
    terminal.note(map(terminal.one_line, describe_leaving(leaving)))
    if not leaving or terminal.confirm("Sync these projects with the hub?"):
        return True
    terminal.note(["the hub was not set"])
    return False


def note_team_memory(settings: Settings) -> list[str]:
    from cortex.hooks import team_offer  # everyday commands do not need it

    return team_offer.list_offers(settings, get_current_folder())


def require_memory(settings: Settings, options: Globals) -> None:
    """Raise Unavailable, with a hint for new users, if the default database does not exist."""
    if "db" in options.flags:
        return
    if is_database_missing(settings):
        hint = "run `cortex install` to create it and connect your AI tools, or `cortex init` to only create it"
        raise Unavailable(f"no database at {settings.db}", hint)


def is_database_missing(settings: Settings) -> bool:
    return settings.url is None and not (settings.db.exists() or settings.db.is_symlink() or has_only_code(settings))


def is_new_memory(settings: Settings) -> bool:
    """Check that nothing was ever stored. A lost database leaves its signing key, and must not look empty."""
    return is_database_missing(settings) and not (settings.node_key_path.exists() or settings.private_db.exists())


def _print_empty(result: Struct, options: Globals) -> int:
    """Print the result of a read before the first store, without creating the database."""
    if not options.ids_only:
        print_result(result, as_json=options.json)
    if not options.json:
        terminal.note(['nothing is stored yet; start with `cortex store "TEXT"` or `cortex install`'])
    return exit_codes.DONE


def call_operation[R: Struct](settings: Settings, request: Request[R]) -> R:
    """Run a request on the configured database or server, and return the response without printing it."""
    send = _choose_backend(settings, BY_REQUEST[type(request)], request, _Stream())
    return cast("R", send(request))


def follow_project(settings: Settings) -> str:
    """Return the working directory's project. If it was renamed, move its facts or report where they are."""
    location = locate_project(settings, get_current_folder())
    if location.rename_to is not None:
        require_own_process()
        from cortex.memory.ops.facts.projects import RenameProject  # a project is rarely renamed

        try:
            call_operation(settings, RenameProject(old=location.name, new=location.rename_to))
            outcome = f"its facts were moved from {location.name!r}"
        except CortexError as error:
            outcome = f"{location.name!r} was not renamed: {error.message}"
        note = f"this folder is now the project {location.rename_to!r}; {outcome}"
        terminal.note([terminal.one_line(note)])
        location = locate_project(settings, get_current_folder())
    elif (
        location.elsewhere
        and _is_on_server(settings, location.name)
        and (entry := known_folders.record_folder(settings, get_current_folder()))
    ):
        from cortex.memory.ops.facts.projects import ListProjects

        try:
            in_use = {project.name for project in call_operation(settings, ListProjects()).projects if project.facts}
        except Unauthenticated, Unavailable:  # the command reports it, unless it needs no server
            return location.name
        location = ProjectLocation(location.name, elsewhere=known_folders.prune_former_names(settings, entry, in_use))
    if location.notice is not None:
        terminal.note([terminal.one_line(location.notice)])
    return location.name


def _is_on_server(settings: Settings, project: str) -> bool:
    return settings.url is not None or not holds_projects(settings, project)


def _uses_current_project(operation: Operation, request: Request[Any]) -> bool:
    is_project_omitted = operation.terminal.uses_project or getattr(request, "project", "") is None
    return is_project_omitted and request.opens(operation.file) != "unused"


def _choose_backend(
    settings: Settings, operation: Operation, request: Request[Any], stream: _Stream, project: str | None = None
) -> Callable[[Request[Any]], Struct]:
    """Return the function that runs such a request. `project` is the current folder's, if the caller has located it."""
    kind = "local" if request.opens(operation.file) == "unused" else settings.place.kind
    match kind:
        case "local" | "private":
            return partial(_run_on_database, settings, operation, stream, project)
        case "server" | "connection":
            return partial(_run_on_server, settings, operation, stream)
        case "postgres":
            return partial(_run_on_postgres, settings, operation)


def _note_searched_project(
    settings: Settings, operation: Operation, request: Request[Any], result: Struct
) -> list[str]:
    """Name the project if the result does not. The user may be in another project's folder."""
    list_field = operation.terminal.lists
    if getattr(request, "all_projects", False) and terminal.detect_screen().width is not None:
        projects = {hit.fact.project for hit in getattr(result, "hits", ())}
        if len(projects) == 1:  # the hits then leave it out
            return [f"all hits are in the project {terminal.one_line(projects.pop())}"]
        if list_field == "facts" and len(projects := {fact.project for fact in cast("FactPage", result).facts}) == 1:
            return [f"these facts are in the project {terminal.one_line(projects.pop())}"]
    is_empty = list_field is not None and not getattr(result, list_field)
    if not is_empty or getattr(request, "all_projects", True):
        return []
    project = getattr(request, "project", None) or locate_project(settings, get_current_folder()).name
    if is_user_project(project):
        return [USER_ID_HINT]
    searched = f"searched the project {terminal.one_line(project)}"
    if url := _find_unasked_server(settings, project):
        command = terminal.one_line(shlex.join(["cortex", "connect", url, "--projects", project]))
        return [f"{searched} on this machine only; if your team's server has it, run `{command}`"]
    return [f"{searched}; pass --all-projects to search all of them"]


def _find_unasked_server(settings: Settings, project: str) -> str | None:
    """Return the server of the current folder's project, if `project` is neither connected nor on this machine."""
    if not settings.has_connections or project == USER:
        return None
    from cortex.memory.ops.facts.projects import ListProjects  # most machines have no connections
    from cortex.settings.connections import find_connection, ignore_connections

    if find_connection(settings, project) is not None:
        return None
    own = locate_project(structs.replace(settings, project=None), get_current_folder())
    connection = find_connection(settings, own.name)
    if connection is None:
        return None
    local = call_operation(ignore_connections(settings), ListProjects())
    if any(each.name.lower() == project.lower() for each in local.projects):
        return None  # connecting it would upload its facts
    return connection.url


def _note_known_facts(settings: Settings, briefing: Briefing, project: str | None) -> list[str]:
    """Say which facts a client has without a hook. Without a `project`, they are not those of the current folder."""
    if project is None:
        return []
    from cortex.cli.recall_notes import describe_known_facts  # no other command needs it

    return describe_known_facts(settings, briefing, project)


def _note_new_project(options: Globals, request: Request[Any], result: Struct) -> list[str]:
    """Warn if a store created a new project. Its name may be a typo, or the first word of unquoted text."""
    if not isinstance(result, StoredFact) or not result.new_project or getattr(request, "project", None) is None:
        return []
    hint = (
        "" if options.project is not None or " " in result.content else "; put quotes around text that contains spaces"
    )
    if options.project is None and result.project in KNOWN_TYPES:
        hint = f"; to set the type instead, pass --type {result.project}"
    return [f"{terminal.one_line(result.project)} is a new project{hint}"]


def _run_on_database(
    settings: Settings, operation: Operation, stream: _Stream, project: str | None, request: Request[Any]
) -> Struct:
    use = request.opens(operation.file)
    if operation.serving.changes_access and use != "unused":
        from cortex.admin import disk_reserve  # no other command needs it

        disk_reserve.release_reserve(settings.db)  # on a full disk, even opening the database needs space
    if operation.steps.removes == "erase" and settings.db == settings.home / "cortex.db":
        from cortex.memory.ops.erasure.plan import has_clients  # only an erasure needs it

        if has_clients(settings):  # their transcripts may have the text
            use = "made"
    if use != "unused":  # the database works in threads
        sandbox.check_event_loop()
    needs_copy = operation.terminal.waits_for_copy and _is_running_member(settings)
    if needs_copy:
        require_own_process()  # the resident process calls no other machine
    with _open_context(use, settings, project) as opened, _wait_for_copies(opened) if needs_copy else nullcontext():
        caller = replace(opened.caller, at_terminal=terminal.is_interactive())
        context = act_as_agent(replace(opened, emit=stream.emit, caller=caller), find_shell_agent())
        try:
            return _run(context, operation, request)
        except Locked as error:
            if not terminal.is_interactive():
                raise
            return _run(_prompt_for_passphrase(context, error), operation, request)


def _run(context: Context, operation: Operation, request: Request[Any]) -> Struct:
    with show_progress(log=operation.terminal.step == "import") as progress:
        return asyncio.run(await_interruptibly(invoke(replace(context, progress=progress), operation, request)))


def _is_running_member(settings: Settings) -> bool:
    return settings.roster_path.exists() and node_file.find_node(settings.db) is not None


@contextmanager
def _wait_for_copies(context: Context) -> Iterator[None]:
    """Make each write wait until a second member has it, as the member's server does."""
    from cortex.sync.membership.side_sync import open_side_loop  # a single node never imports these
    from cortex.sync.rounds.loop import MemberLoop

    loop = open_side_loop(context, MemberLoop)
    context.sync.attach(loop)
    yield
    if loop.lacks_copy:
        terminal.note(["warning: no other member has this change yet, so it is on one disk until the next sync"])


def _run_on_postgres(settings: Settings, operation: Operation, request: Request[Any]) -> Struct:
    from cortex.postgres.opening import open_store  # few memories are on PostgreSQL

    if not operation.terminal.needs_embedder or getattr(request, "mode", None) == "text":
        settings = structs.replace(settings, embedder_kind="none")  # this machine may lack the hosts' embedder
    with closing(open_store(settings)) as store, show_progress(log=operation.terminal.step == "import") as progress:
        caller = replace(store.caller, face="cli", project=settings.project or "")
        return cast("Struct", asyncio.run(store.call(request, caller, progress=progress)))


def _run_on_server(settings: Settings, operation: Operation, stream: _Stream, request: Request[Any]) -> Struct:
    require_own_process()
    from cortex.client.client import Client

    if operation.terminal.uses_member_secret and settings.key is None:
        settings = _add_member_secret(settings)

    async def call() -> Struct:
        async with Client(settings, face="cli", shell_agent=find_shell_agent()) as node:
            if node.warning is not None:
                terminal.note([f"warning: {node.warning}"])
            return cast("Struct", await node.call(request, progress=progress, emit=stream.emit))

    with show_progress(log=operation.terminal.step == "import") as progress:
        return asyncio.run(call())


def _add_member_secret(settings: Settings) -> Settings:
    """Add the local secret, so that a user can query the status of their own cluster member without an API key."""
    record = node_file.find_port_record(settings.place.name)
    node = None if record is None else node_file.find_node(record)
    return settings if node is None else structs.replace(settings, url=node.url, key=Secret(node.secret))


def _prompt_for_passphrase(context: Context, error: Locked) -> Context:
    from cortex.cli.review.keyboard import switch_line_mode  # few commands prompt

    with switch_line_mode(by_line=True):  # `review` reads single keys, which would break Backspace here
        passphrase = click.prompt(f"Passphrase ({error.message})", hide_input=True, err=True)
    return replace(context, settings=structs.replace(context.settings, admin_passphrase=Secret(passphrase)))


@contextmanager
def _open_context(use: FileUse, settings: Settings, project: str | None) -> Iterator[Context]:
    if use in ("unused", "beside"):
        context = create_context_without_database(settings)
        try:
            yield context
        finally:
            for end in context.ending:
                end()
        return
    # Only some commands create the database. For the others, creating it would hide a mistyped --db.
    app = open_routed_app(settings, face="cli", project=project, create=use == "made" or has_only_code(settings))
    try:
        yield app.context
    finally:
        app.close()  # completes a write in progress, even after Ctrl-C


def print_result(
    result: Struct, *, as_json: bool, to_stderr: bool = False, paged: bool = False, full: bool = False
) -> int:
    """Print a result and return its exit code. With `to_stderr`, leave standard output to streamed data."""
    screen = terminal.detect_screen()
    if (output := find_output(result)) is not None:
        terminal.note(map(terminal.printable, output.notes(result)))
    if as_json:
        text = encode_json(output.json(result) if output else result, pretty=screen.width is not None)
        if to_stderr:
            terminal.note([text])
        else:
            terminal.say_json(text)
    elif to_stderr:
        terminal.note(render_result(result, replace(screen, width=None, color=False)))
    elif output and output.raw and screen.width is None:
        terminal.emit(output.raw(result))
    else:
        terminal.say(render_result(result, replace(screen, full=full)), paged=paged)
    return exit_codes.get_exit_code(result)


def _print_ids(result: Any) -> int:
    """Print the ids of a stored fact, a search or a list. Notes go to standard error."""
    notes = [f"note: {note}" for note in result.notes]
    if isinstance(result, StoredFact):
        terminal.say([result.id])
    elif hasattr(result, "hits"):
        terminal.say(hit.fact.id for hit in result.hits)
    else:
        terminal.say(fact.id for fact in result.facts)
        if result.next is not None:
            notes.append(f"more: --cursor {result.next}")
    terminal.note(map(terminal.one_line, notes))
    return exit_codes.get_exit_code(result)


def encode_json(result: object, *, pretty: bool) -> str:
    encoded = msgspec.json.encode(result)
    if not pretty:
        return encoded.decode()
    return terminal.printable_json(msgspec.json.format(encoded, indent=2).decode())
