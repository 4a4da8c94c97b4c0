"""The questions and the output of `cortex connect` and `cortex disconnect`."""

import asyncio
import shlex
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NoReturn
from urllib.parse import urlsplit

import click
import msgspec
from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load_for_connections
from cortex.cli.progress import show_progress
from cortex.cli.run import call_operation, follow_project
from cortex.cli.terminal import open_browser
from cortex.client.connecting import authorization, binding, checks
from cortex.client.connecting.authorization import Authorization
from cortex.client.connecting.upload import ConnectedFact, ProjectReport
from cortex.client.history.notices import announce_history
from cortex.client.history.record import ServerHistory, format_key
from cortex.errors import CortexError, Forbidden, Invalid, Unauthenticated
from cortex.memory.ops.facts.read import ListFacts
from cortex.ops.client.recent_writes import COPY_DAYS
from cortex.settings import Loaded, Settings, get_default_project, resolve
from cortex.settings.connections import (
    Connection,
    apply_connection,
    find_connection,
    ignore_connections,
    read_connections,
)
from cortex.settings.project_detection import check_name
from cortex.settings.settings import find_setting, parse_argument

UPLOADS_SHOWN_MAX = 1_000
PRIVATE_SHOWN_MAX = 20
_TEXT_CHARS = 100
_DATA_NOTICE = (
    "the team can read new facts of connected projects, except private ones",
    "preferences from your agents and `cortex store` are private",
    "hooks send each prompt in a connected project to the server as a search query",
    "the server does not store prompts, and does not get their secrets or <private> text",
    "it records for 30 days which facts it sent to your agents, unless its operator turned that off",
    f"this machine keeps a copy of your writes for {COPY_DAYS} days, in case the server is restored from a backup",
    "other projects, `user` facts and episodes stay on this machine",
)
_REVIEW_NOTICE = "is reviewed: your facts are proposals, which only your agents get until they are admitted"
_DOCUMENTS_NOTICE = "your clone updates the team's followed Markdown documents from the remote's default branch"


class ConnectOptions(Struct, frozen=True):
    """The command line of `connect`."""

    url: str | None
    key: str | None
    projects: tuple[str, ...]
    ca: str | None
    uploads: bool
    is_confirmed: bool
    signs_in: bool
    # None keeps the scope of an earlier connection.
    wants_admin: bool | None


def connect(options: Globals, request: ConnectOptions) -> int:
    loaded = load_for_connections(options)
    url = _parse_url(request.url or _suggest_command(loaded.settings))
    settings = ignore_connections(loaded.settings)
    patterns = _parse_patterns(settings, request.projects)
    checks.check_machine(settings)
    checks.check_projects(settings, url, patterns)
    may_ask = terminal.is_interactive() and not options.json
    earlier = read_connections(settings)
    wanted = Connection(url=url, key="", projects=patterns)
    connection = _choose_credentials(loaded, request, wanted, may_ask=may_ask)
    try:
        exit_code = _confirm_and_connect(options, loaded, request, connection, may_ask=may_ask)
    finally:
        # This includes a new sign-in if nothing was connected.
        problems = binding.revoke_unused(settings, [*earlier, connection])
        terminal.note(map(terminal.one_line, problems))
    return exit_codes.REFUSED if problems else exit_code


def _confirm_and_connect(
    options: Globals, loaded: Loaded, request: ConnectOptions, connection: Connection, *, may_ask: bool
) -> int:
    settings = ignore_connections(loaded.settings)
    try:
        connection = asyncio.run(checks.check_key(loaded.settings, connection))
    except Forbidden as error:
        if connection.is_sign_in:
            error.hint = "ask the server's admin; if your scope differs between projects, connect them one at a time"
        raise
    if connection.person is not None:
        terminal.note([terminal.one_line(f"signed in as {connection.person}")])
    drops_admin = request.wants_admin is False
    checks.refuse_mixed_scopes(settings, connection, drops_admin=drops_admin)
    checks.refuse_own_key(settings, connection)
    can_write = asyncio.run(_check_access(settings, connection))
    notices = asyncio.run(_describe_rights(settings, connection)) if can_write else []
    terminal.note(map(terminal.one_line, _describe_admin_scope(connection)))
    lacks_admin = request.wants_admin and connection.scope != "admin"
    if lacks_admin:
        terminal.note([f"warning: the server did not grant the scope admin, so you have {connection.scope}"])
    uploads = request.uploads and can_write
    if (request.is_confirmed or may_ask) and not request.projects:
        follow_project(loaded.settings)  # the facts may still be under the folder's former name
    approved = None
    if not request.is_confirmed:
        reports = asyncio.run(binding.preview_connection(settings, connection, uploads=uploads))
        _print_reports(options, connection, reports, notices, is_done=False, can_write=can_write)
        answer = _ask(connection, reports) if may_ask else None
        if answer is None:
            terminal.note(["nothing was changed" if may_ask else "nothing was changed; to connect, pass --yes"])
            return exit_codes.REFUSED
        uploads = uploads and answer
        approved = {fact.id: fact.recorded_at for report in reports for fact in report.uploaded}
    if loaded.is_project_from_repository and not request.projects:
        resolve(consents=True)
    with show_progress() as progress:
        reports = asyncio.run(
            binding.connect_projects(settings, connection, approved, progress, uploads=uploads, drops_admin=drops_admin)
        )
    history = asyncio.run(binding.begin_checking(settings, connection))
    _print_reports(options, connection, reports, notices, is_done=True, can_write=can_write)
    terminal.note([terminal.one_line(_describe_history(apply_connection(settings, connection), history))])
    _read_documents(loaded.settings, connection)
    return exit_codes.REFUSED if lacks_admin or any(report.problems for report in reports) else exit_codes.DONE


def _describe_history(bound: Settings, history: ServerHistory) -> str:
    if notice := announce_history(bound, history):
        return f"warning: {notice}"
    if history.problem:
        return f"warning: this clone cannot check the server's history yet: {history.problem}"
    return f"this clone now checks the server's history, and expects the signing key {format_key(history.key)}"


def _read_documents(settings: Settings, connection: Connection) -> None:
    """Compare the project's documents with this clone now. That takes longer than the first session's hook may wait."""
    if connection.binds(get_default_project(settings, None)):
        with suppress(CortexError):  # the next read tries again, and reports the fault
            call_operation(settings, ListFacts(limit=1))


def _describe_admin_scope(connection: Connection) -> Iterator[str]:
    if connection.scope != "admin":
        return
    yield "warning: your agents act as contributors, but an agent that hides that it is one gets your scope admin"
    if connection.is_sign_in:
        yield f"to drop it, run `cortex connect {connection.url} --no-admin`"
    else:
        yield "if you need not be a maintainer, run `cortex people set NAME --role contributor`"


def disconnect(options: Globals, projects: tuple[str, ...]) -> int:
    settings = ignore_connections(load_for_connections(options).settings)
    notes: list[str] = []
    problems: list[str] = []
    removed = asyncio.run(binding.disconnect_projects(settings, _parse_patterns(settings, projects), notes, problems))
    notes += [note for each, aliases in removed.items() for note in _describe_renames(each, aliases)]
    problems += binding.revoke_unused(settings, list(removed))
    notes += problems
    exit_code = exit_codes.REFUSED if problems else exit_codes.DONE
    if options.json:
        servers = [{"url": each.url, "projects": each.projects} for each in removed]
        result = {"disconnected": servers, "path": str(settings.db), "notes": notes}
        terminal.say_json(msgspec.json.encode(result).decode())
        return exit_code
    lines = [f"disconnected {', '.join(each.projects)} from {each.url}" for each in removed]
    lines.append(f"the team's facts and its edits of yours stay on the server; new facts go to {settings.db}")
    lines.append("you see your private and earlier facts, except uploads that were forgotten, retracted or changed")
    terminal.say(map(terminal.one_line, [*lines, *notes]))
    return exit_code


def _describe_renames(removed: Connection, aliases: dict[str, str]) -> Iterator[str]:
    for old, new in aliases.items():
        if removed.binds(old) or removed.binds(new):
            yield (
                f"the server renamed {old!r} to {new!r}: your private facts and followed files have the new name, "
                "and your earlier facts the old one; once both names are disconnected, "
                f"run `cortex project rename {shlex.join((new, old))} --join`, or swap the names to keep the new one"
            )


def _suggest_command(settings: Settings) -> NoReturn:
    """Ask for the URL. A repository's suggestion is only shown, because its server would get the API key."""
    hint = "run `cortex connect URL`; to connect an AI tool, run `cortex install`"
    if connection := find_connection(settings, get_default_project(settings, get_current_folder())):
        hint = f"this project is connected; to renew its access, run `cortex connect {shlex.quote(connection.url)}`"
    elif settings.suggested_server is not None:
        command = shlex.join(["cortex", "connect", settings.suggested_server])
        hint = f"this repository suggests a server; if it is your team's, run `{command}`"
    raise Invalid("the server's URL is missing", hint)


def _parse_url(text: str) -> str:
    if "://" not in text or "?" in text or "#" in text:
        raise Invalid(
            "invalid server URL",
            "use a URL such as https://cortex.example.org; to connect an AI tool, run `cortex install`",
        )
    parts = urlsplit(_parse_value("url", text))
    path = parts.path.rstrip("/").removesuffix("/mcp")  # people also paste the URL for MCP clients
    return parts._replace(netloc=parts.netloc.lower(), path=path).geturl()


def _parse_value(setting: str, text: str) -> str:
    return str(parse_argument(find_setting(setting), text.strip()))


def _parse_patterns(settings: Settings, values: Sequence[str]) -> tuple[str, ...]:
    if values:
        return tuple(dict.fromkeys(check_name(name.strip()) for value in values for name in value.split(",")))
    project = get_default_project(settings, get_current_folder())
    if "*" in project:  # A repository chooses its name, and must not bind other projects with it.
        raise Invalid(f"the project name {project!r} would be read as a pattern", "rename it, or pass --projects")
    return (project,)


def _choose_credentials(loaded: Loaded, request: ConnectOptions, wanted: Connection, *, may_ask: bool) -> Connection:
    """Choose the CA, and an API key or a sign-in."""
    settings = loaded.settings
    saved = [each for each in read_connections(settings) if each.url == wanted.url]
    earlier = max(saved, key=lambda each: each.binds(wanted.projects[0]), default=wanted)
    if request.ca is not None and not wanted.url.startswith("https:"):
        raise Invalid("a CA cannot be used with a URL without TLS", "use a URL that starts with https://")
    ca = earlier.ca if request.ca is None else _parse_value("url_ca", request.ca)
    wants_admin = _had_admin(saved, wanted) if request.wants_admin is None else request.wants_admin
    wanted = structs.replace(wanted, ca=ca, scope="admin" if wants_admin else "write")
    if request.signs_in:
        if request.key:
            raise Invalid("--sign-in, --admin and --no-admin cannot be used with --key", "an API key has its own scope")
        if not _offers_sign_in(settings, wanted):
            raise Unauthenticated(f"{wanted.url} does not offer sign-in", "check the URL, or pass --key")
        return sign_in(settings, wanted)
    if key := request.key or _read_environment_key(loaded, wanted.url):
        return structs.replace(wanted, key=_parse_value("key", key))
    refusal = None
    for candidate in (earlier, *(each for each in saved if each.is_sign_in and each != earlier)):
        try:
            if candidate.key and (reused := asyncio.run(_reuse_credentials(settings, candidate, wanted))):
                return reused
        except (Unauthenticated, Forbidden) as error:
            kind = "sign-in" if candidate.is_sign_in else "API key"
            refusal = refusal or f"the saved {kind} was refused: {error.message}"
    return _ask_for_credentials(settings, wanted, refusal, may_ask=may_ask)


def _had_admin(saved: list[Connection], wanted: Connection) -> bool:
    """Check whether these projects are connected with the scope admin. New ones follow the server's other sign-ins."""
    replaced = [
        each for each in saved if any(checks.may_overlap(old, new) for old in each.projects for new in wanted.projects)
    ]
    sign_ins = [each for each in saved if each.is_sign_in]
    return any(each.scope == "admin" for each in replaced or sign_ins)


async def _reuse_credentials(settings: Settings, saved: Connection, wanted: Connection) -> Connection | None:
    """Check saved credentials. Skip another project's read-only sign-in, because the person may write in this one."""
    connection = await checks.check_key(settings, structs.replace(wanted, key=saved.key, is_sign_in=saved.is_sign_in))
    if saved.is_sign_in and connection.scope == "read" and wanted.projects[0] not in saved.projects:
        return None
    return connection


def _ask_for_credentials(settings: Settings, wanted: Connection, refusal: str | None, *, may_ask: bool) -> Connection:
    can_sign_in = _offers_sign_in(settings, wanted)
    problem = refusal or f"{wanted.url} needs {'a sign-in' if can_sign_in else 'an API key'}"
    if not may_ask:
        if can_sign_in:
            raise Unauthenticated(
                problem, "pass --sign-in to open a browser; in a script, pass --key or set CORTEX_KEY"
            )
        raise Unauthenticated(problem, "ask the server's admin for a key, then pass --key or set CORTEX_KEY")
    terminal.note([terminal.one_line(problem)])
    if can_sign_in:
        return sign_in(settings, wanted)
    return structs.replace(wanted, key=_parse_value("key", click.prompt("API key", hide_input=True, err=True)))


def _offers_sign_in(settings: Settings, wanted: Connection) -> bool:
    public_url = asyncio.run(authorization.find_public_url(settings, wanted))
    if public_url is not None and public_url != wanted.url:
        command = shlex.join(["cortex", "connect", public_url])
        terminal.note([terminal.one_line(f"this server offers sign-in only at its public URL: run `{command}`")])
    return public_url == wanted.url


def _read_environment_key(loaded: Loaded, url: str) -> str | None:
    """Return CORTEX_KEY, unless another server issued it. A key in the config file belongs to an unknown server."""
    if loaded.settings.key is None or loaded.origins["key"] != find_setting("key").environment:
        return None
    key = str(loaded.settings.key)
    issuers = {each.url for each in read_connections(loaded.settings) if each.key == key}
    if issuers and url not in issuers:
        terminal.note([f"warning: CORTEX_KEY is not used, because it belongs to {min(issuers)}"])
        return None
    return key


async def _check_access(settings: Settings, connection: Connection) -> bool:
    """Warn of an unencrypted connection and of a read-only key. Return whether it may write anywhere."""
    can_write = connection.scope != "read"
    async with checks.open_client(settings, connection, connection.projects[0]) as client:
        read_only = [name for name in connection.projects if (await checks.read_rights(client, name)).is_read_only]
    if client.warning is not None:
        terminal.note([f"warning: {client.warning}"])
    if read_only or not can_write:
        kind = "sign-in" if connection.is_sign_in else "API key"
        where = f" in {', '.join(read_only)}" if can_write else ""
        warning = f"warning: this {kind} is read-only{where}, so nothing is uploaded, and new facts need --private"
        terminal.note([terminal.one_line(warning)])
        if connection.is_sign_in:
            terminal.note([f"if you should be able to write, run `cortex connect {connection.url} --sign-in`"])
    return can_write and len(read_only) < len(connection.projects)


async def _describe_rights(settings: Settings, connection: Connection) -> list[str]:
    """Say in which projects a caller who may write only proposes, and whether its clone publishes files."""
    async with checks.open_client(settings, connection, connection.projects[0]) as client:
        rights = [await checks.read_rights(client, project) for project in connection.projects]
    lines = [f"{each.project} {_REVIEW_NOTICE}" for each in rights if each.is_contributor]
    if any(each.may_publish for each in rights):
        lines.append(_DOCUMENTS_NOTICE)
    return lines


def _ask(connection: Connection, reports: list[ProjectReport]) -> bool | None:
    """Return whether to upload, or None if the user does not want to connect."""
    target = terminal.one_line(f"{', '.join(connection.projects)} to {connection.url}")
    if not any(report.uploaded or report.files for report in reports):
        return terminal.confirm(f"Connect {target}?") or None
    if terminal.confirm(f"Upload these, and connect {target}?"):
        return True
    return False if terminal.confirm("Connect without uploading, and keep them private?") else None


def _print_reports(
    options: Globals,
    connection: Connection,
    reports: list[ProjectReport],
    notices: list[str],
    *,
    is_done: bool,
    can_write: bool,
) -> None:
    if options.json:
        result = {
            "state": "connected" if is_done else "preview",
            "url": connection.url,
            "projects": connection.projects,
            "agent": connection.agent,
            "person": connection.person,
            "scope": connection.scope if can_write else "read",
            "read_only": not can_write,
            "reports": reports,
        }
        terminal.say_json(msgspec.json.encode(result).decode())
        return
    lines = [line for report in reports for line in _describe_project(report, is_done=is_done)]
    verb = "connected" if is_done else "would connect"
    lines.append(f"{verb} {', '.join(connection.projects)} to {connection.url}")
    lines += _DATA_NOTICE
    lines += notices
    terminal.say(map(terminal.printable, lines))


def _describe_project(report: ProjectReport, *, is_done: bool) -> Iterator[str]:
    verb = "uploaded" if is_done else "to upload"
    yield f"{report.project}: {format_count(len(report.uploaded), 'fact')} {verb}"
    if not is_done:
        yield from _list_facts(report.uploaded, UPLOADS_SHOWN_MAX)
    if report.files:
        yield f"  followed files that the team gets as published: {', '.join(report.files)}"
    if report.known:
        yield f"  already known to the server: {format_count(report.known, 'fact')}"
    if report.private:
        yield f"  kept private: {format_count(len(report.private), 'fact')} (`cortex private share ID` uploads one)"
        yield from _list_facts(report.private, PRIVATE_SHOWN_MAX)
    yield from (f"  {note}" for note in report.notes)
    yield from (f"  problem: {problem}" for problem in report.problems)


def _list_facts(facts: list[ConnectedFact], limit: int) -> Iterator[str]:
    """List facts, with the rarest reasons first, so that a conflict is not lost among a file's many sections."""
    counts = Counter(fact.reason for fact in facts)
    for fact in sorted(facts, key=lambda fact: counts[fact.reason])[:limit]:
        text = terminal.join_lines(fact.content)
        if len(text) > _TEXT_CHARS:
            text = f"{text[:_TEXT_CHARS]}…"
        yield f"    {shorten_id(fact.id)}  {text}" + (f" ({fact.reason})" if fact.reason else "")
    if len(facts) > limit:
        yield f"    and {len(facts) - limit:,} more, which --json lists"


if sys.platform == "win32":
    import msvcrt
else:
    import select

# `cortex connect` waits this long for a person to sign in.
BROWSER_WAIT_SECONDS = 300


def sign_in(settings: Settings, wanted: Connection) -> Connection:
    with Authorization(wanted) as authorization:
        terminal.note(["Sign in with your browser:", f"  {authorization.link}"])
        # In a thread, because some browsers return only when they are closed.
        threading.Thread(target=open_browser, args=(authorization.link,), name="cortex-browser", daemon=True).start()
        response = _wait_for_response(authorization)
    return authorization.finish(settings, response)


def _wait_for_response(authorization: Authorization) -> dict[str, str]:
    may_paste = terminal.is_interactive()
    if may_paste:
        terminal.note(["If the browser is on another machine, its last page will not load. Paste that address here."])
    deadline = time.monotonic() + BROWSER_WAIT_SECONDS
    while authorization.response is None:
        if time.monotonic() > deadline:
            raise Unauthenticated(
                f"the sign-in was not completed within {BROWSER_WAIT_SECONDS} s", "run the command again, or pass --key"
            )
        authorization.handle_request()
        if may_paste and _has_input():
            line = sys.stdin.buffer.readline().decode(errors="replace")
            if not line:
                raise Unauthenticated("the sign-in was cancelled")
            if response := authorization.parse_response(line):
                return response
            terminal.note(["That is not the address. It starts with http://127.0.0.1, and appears after you sign in."])
    return authorization.response


def _has_input() -> bool:
    """Poll the terminal. A thread that waited for input would take the answer to the next question."""
    if sys.platform == "win32":
        is_ready = msvcrt.kbhit()
    else:
        is_ready = select.select([sys.stdin], [], [], 0)[0]
    return bool(is_ready)
