"""Requests for all projects. They cover this machine and the current project's server, and name the other servers."""

import itertools
import shutil
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from msgspec import Struct, structs

from cortex.base.request_base import Request, Run, get_project_prefix
from cortex.base.system.invocation import report_target
from cortex.client.connected.calling import ConnectedCaller, open_caller
from cortex.client.connected.destinations import find_destination
from cortex.db.connect import Tx
from cortex.dispatch.invoke import require_operation, run_locally
from cortex.dispatch.local_backend import LocalBackend
from cortex.errors import CortexError, Invalid
from cortex.memory.anchors import gone
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgetTagged, ForgottenFacts
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.day_counts import CountDays, DayCount, DayCounts
from cortex.memory.ops.facts.projects import ListProjects, Projects, add_summaries
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.retract_many import RetractedFacts, RetractFacts
from cortex.memory.ops.facts.selection import SelectedFacts, check_digest, combine_previews
from cortex.memory.ops.private import exporting, listing
from cortex.memory.ops.review.model import ListReview, UndoReview
from cortex.memory.ops.search.recall import Recall
from cortex.memory.recall import briefings
from cortex.ops.calls import OperationCall, add_notes
from cortex.ops.context import Context, PrivateHandle
from cortex.ops.operation import Operation
from cortex.sessions.ops.episodes.messages import ListEpisodes, ListPatterns
from cortex.settings.connections import Connection, ignore_connections
from cortex.trust.repository import steps


async def run_everywhere(
    ctx: Context, connections: Sequence[Connection], operation: Operation, request: Request[Struct]
) -> Struct:
    ctx = await hide_local_copies(ctx, connections)
    prefix = get_project_prefix(request) or ""
    relevant = [connection for connection in connections if connection.binds_prefix(prefix)]
    current = find_destination(relevant, ctx.caller.project).connection
    if current is None:
        response = await run_locally(ctx, operation, request)
    else:
        async with open_caller(ctx, current, ctx.caller.project) as server:
            response = await _join_checked(ctx, server, operation, request)
    left_out = [connection.url for connection in relevant if connection != current]
    return _name_servers(request, response, left_out) if left_out else response


async def hide_local_copies(ctx: Context, connections: Sequence[Connection]) -> Context:
    """Hide the connected projects in the local database. Their facts there are copies, which may be outdated."""

    def list_bound(tx: Tx) -> tuple[str, ...]:
        names = (str(name) for (name,) in tx.execute("SELECT name FROM project"))
        return tuple(name for name in names if find_destination(connections, name).connection)

    return replace(ctx, hidden_projects=await ctx.database.read(list_bound))


def _name_servers(request: Struct, response: Struct, urls: Sequence[str]) -> Struct:
    if isinstance(request, UndoReview):
        return response
    note = f"The projects on {', '.join(dict.fromkeys(urls))} are left out. Use one of their folders to include them."
    if isinstance(request, Recall) and isinstance(response, briefings.Briefing):
        facts = [briefings.restore_fact(fact) for fact in response.facts]
        return briefings.rebuild_briefing(response, facts, [note], has_query=bool((request.query or "").strip()))
    if isinstance(response, ForgottenFacts) and response.state != "preview":
        response = structs.replace(response, servers_left=list(dict.fromkeys((*response.servers_left, *urls))))
    if isinstance(response, ForgottenFacts | RetractedFacts):
        return structs.replace(response, note=f"{response.note} {note}".strip())
    return add_notes(response, [note])


def _make_local_runner(ctx: Context) -> Run:
    ctx = replace(ctx, settings=ignore_connections(ctx.settings))

    async def run[R: Struct](request: Request[R]) -> R:
        return await run_locally(ctx, require_operation(request), request)

    return run


def _make_database_runner(ctx: Context) -> Run:
    """Return a function that runs a request on the local database alone, because the client has the private one."""
    ctx = replace(ctx, private=PrivateHandle(), settings=ignore_connections(ctx.settings))
    return LocalBackend(ctx).send


async def _join_checked(
    ctx: Context, server: ConnectedCaller, operation: Operation, request: Request[Struct]
) -> Struct:
    """Check the local projects against their clones first, because the client checks only the server's."""
    if not (isinstance(request, ListReview | AuditFacts) or (isinstance(request, ListFacts) and request.stale)):
        return await _join(ctx, server, request)
    call = steps.CheckedCall(OperationCall(LocalBackend(ctx), operation, ()))
    names = await steps.scan_projects(call, request)
    with ExitStack() as stack:
        stack.callback(gone.FOUND.reset, gone.FOUND.set(names))
        stack.callback(gone.UNCONNECTED.reset, gone.UNCONNECTED.set(names))
        return add_notes(await _join(ctx, server, request), call.notes)


async def _join(ctx: Context, server: ConnectedCaller, request: Request[Struct]) -> Struct:
    local = _make_database_runner(ctx)
    response: Struct
    match request:
        case ListFacts():
            response = await listing.merge_pages((local, server.call), request)
        case ListProjects():
            response = _join_projects(await local(request), await server.call(request))
        case ListEpisodes():
            response = listing.merge_episodes(await local(request), await server.call(request), request.limit)
        case ListPatterns():
            response = listing.merge_patterns(await local(request), await server.call(request), request.limit)
        case CountDays():
            response = _join_days(await local(request), await server.call(request), request.limit)
        case ExportFacts():
            _, response = await exporting.export_joined(ctx, request, (local, server.call), _copy_pages, _copy_lines)
        case RetractFacts() | ForgetFacts() | ForgetTagged():
            response = await _remove(ctx, server.call, request)
        case _:  # Searches, briefings, audits and reviews read all their sources at once.
            report_target(ctx.settings, require_operation(request))
            private = server.private or await ctx.private.open(ctx)
            server.private = replace(private, local_projects=ctx)
            response = await server.call(request)
    return response


def _join_projects(local: Projects, remote: Projects) -> Projects:
    by_name = {project.name: project for project in remote.projects}
    for project in local.projects:
        by_name[project.name] = add_summaries(by_name[project.name], project) if project.name in by_name else project
    projects = [by_name[name] for name in sorted(by_name)]
    renames = [*local.renames, *remote.renames]
    return structs.replace(
        remote,
        projects=projects,
        renames=renames,
        rules=[*local.rules, *remote.rules],
        include_rules=[*local.include_rules, *remote.include_rules],
        notes=[*local.notes, *remote.notes],
    )


def _join_days(local: DayCounts, remote: DayCounts, limit: int) -> DayCounts:
    totals = Counter[str]()
    for count in (*local.days, *remote.days):
        totals[count.day] += count.facts
    return structs.replace(remote, days=[DayCount(day=day, facts=totals[day]) for day in sorted(totals)[-limit:]])


async def _remove(
    ctx: Context, remote: Run, request: RetractFacts | ForgetFacts | ForgetTagged
) -> RetractedFacts | ForgottenFacts:
    """Preview or remove a selection. The server comes first, so that its refusal changes nothing."""
    preview = structs.replace(request, yes=False, if_digest=None)
    theirs: RetractedFacts | ForgottenFacts = await remote(preview)
    ours: RetractedFacts | ForgottenFacts = await _make_database_runner(ctx)(preview)
    total = combine_previews(SelectedFacts(part.facts, part.digest, part.newest) for part in (theirs, ours))
    check_digest(request.if_digest, total.digest)
    if request.yes:
        theirs = await remote(structs.replace(request, if_digest=theirs.digest))
        try:
            # This run has the private database, which may quote the local facts.
            ours = await _make_local_runner(ctx)(structs.replace(request, if_digest=ours.digest))
        except CortexError as error:
            error.message = f"the server's facts were removed, but not those of this machine: {error.message}"
            raise
    if isinstance(theirs, ForgottenFacts) and isinstance(ours, ForgottenFacts):
        theirs = _join_receipts(theirs, ours)
    newest = total.newest if theirs.newest or ours.newest else []  # a receipt must not quote the erased text
    note = " ".join(dict.fromkeys(filter(None, (theirs.note, ours.note))))
    return structs.replace(theirs, facts=theirs.facts + ours.facts, digest=total.digest, newest=newest, note=note)


def _join_receipts(first: ForgottenFacts, second: ForgottenFacts) -> ForgottenFacts:
    return structs.replace(
        first,
        state="erased" if second.state == "erased" else first.state,
        reasons_left=first.reasons_left or second.reasons_left,
        servers_left=[*first.servers_left, *second.servers_left],
        unscrubbed=first.unscrubbed + second.unscrubbed,
        erased=[*first.erased, *second.erased],
        kept=[*first.kept, *second.kept],
        copies=[fact_id for fact_id in (*first.copies, *second.copies) if fact_id not in second.erased],
        files=[*first.files, *second.files],
        derived=second.derived,
        masked=second.masked,
        withdraws=second.withdraws,
    )


def _copy_pages(paths: exporting.Parts, folder: Path) -> None:
    shutil.copytree(paths[1], folder, dirs_exist_ok=True)
    for page in paths[0].iterdir():  # The server may have an unconnected project of the same name.
        shutil.copy(page, folder / (f"{page.stem}.local.md" if (folder / page.name).exists() else page.name))


def _copy_lines(request: ExportFacts, paths: exporting.Parts, write: Callable[[bytes], object]) -> None:
    with paths[0].open("rb") as local, paths[1].open("rb") as remote:
        header = remote.readline() if request.format == "csv" else b""
        if header and header != local.readline():
            raise Invalid("cannot join the exports: the server writes other CSV columns", "use the format jsonl")
        write(header)
        for line in itertools.chain(local, remote):
            write(line)
