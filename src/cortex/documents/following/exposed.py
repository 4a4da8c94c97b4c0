"""The personal files that an earlier release imported as shared: finding, reporting and erasing them."""

import asyncio
import shlex
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Any

from msgspec import structs

from cortex.admin.doctor import Check
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.request_base import Run
from cortex.db.connect import Tx, query_value
from cortex.documents.following import destinations, document_copies, refresh, sharing
from cortex.documents.following.document_copies import History
from cortex.documents.imports.documents import EndDocuments, ImportedDocument, ImportedDocuments, list_all
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import Conflict, CortexError, Invalid, Unavailable
from cortex.memory.facts import change_order, lookup
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts import authors, holding_back
from cortex.memory.ops.private import moving
from cortex.memory.projects import projects
from cortex.memory.state_records import LAST_SYNC
from cortex.ops import fields
from cortex.ops.consistency import suspend_following
from cortex.ops.context import Context
from cortex.settings.project_detection import USER

_CHECK = "personal files"
_SECTION = "SELECT fact_id, content FROM revision WHERE project_id = ? AND key = ? ORDER BY id"


async def _list_exposed(access: MemoryAccess, *, may_sync: bool = True) -> dict[str, set[str]]:
    """Bring the sources of an earlier release under the privacy rule. Return their exposed documents by project."""
    settings = access.settings
    try:
        listed = sources.list_sources(settings)
    except Unavailable:
        return {}  # `doctor` reports a damaged list
    for source in listed:
        if source.kind != "rules":
            continue
        if await asyncio.to_thread(
            destinations.judge_earlier_imports, settings, source, sources.read_state(settings, source)
        ):
            sources.expire_source(settings, source)
            await refresh.refresh_sources(access, [source], may_sync=may_sync)
    names: dict[str, set[str]] = defaultdict(set)
    for source in sources.list_sources(settings):
        if source.exposed:
            names[source.project].update(source.exposed)
    return names


def _describe_held_back(source: FollowedSource) -> Check:
    options = ["--private", "--restore-forgotten", "--project", source.project]
    command = shlex.join(["cortex", "import", *options, *source.held_back])
    finding = "when personal files became private, sections that the server lacked were taken as forgotten"
    return Check(name="forgotten sections", ok=True, found=f"{finding}; `{command}` imports them", hint="")


async def _read_copies(access: MemoryAccess, project: str, names: set[str]) -> dict[str, list[History]]:
    with suspend_following():
        copies = await document_copies.read_histories(access, project, names, private=False)
    if not copies:
        destinations.drop_names(access.settings, project, names)
    return copies


async def diagnose_exposed(access: MemoryAccess) -> list[Check]:
    """Report the personal files that the shared memory has. The check fails if other machines use that memory."""
    checks = []
    try:
        for project, names in (await _list_exposed(access)).items():
            if copies := await _read_copies(access, project, names):
                checks.append(_describe_copies(project, copies, has_left=await _is_used_elsewhere(access)))
    except CortexError as error:
        checks.append(Check(name=_CHECK, ok=False, found=f"not checked: {error.message}", hint=error.hint))
    with suppress(Unavailable):  # another check reports a damaged list
        checks += [_describe_held_back(each) for each in sources.list_sources(access.settings) if each.held_back]
    return checks


def _describe_copies(project: str, copies: Mapping[str, list[History]], *, has_left: bool) -> Check:
    listed = ", ".join(f"{name} ({format_count(len(facts), 'fact')})" for name, facts in sorted(copies.items()))
    place = "so they have left this machine" if has_left else "but they have not left this machine"
    command = shlex.join(["cortex", "document", "end", "--forget-shared", "--project", project, *sorted(copies)])
    return Check(
        name=_CHECK,
        ok=not has_left,
        found=f"an earlier version imported personal files as shared, {place}: {listed}",
        hint=f"`{command}` erases the shared copies and keeps your private ones",
    )


async def _is_used_elsewhere(access: MemoryAccess) -> bool:
    if access.local is None or access.settings.roster_path.exists():
        return True
    in_use = "SELECT 1 FROM api_key WHERE last_used_at IS NOT NULL"
    return await access.local.database.read(
        lambda tx: bool(LAST_SYNC.read(tx) or change_order.is_merged(tx) or query_value(tx, in_use))
    )


async def forget_shared(access: MemoryAccess, request: EndDocuments, project: str, on_server: Run) -> ImportedDocuments:
    """Erase every version of the shared copies of documents. Unlike `forget`, this holds no text back from imports."""
    allowed = (await _list_exposed(access)).get(project, set())
    with suspend_following():
        allowed |= {each.name for each in await list_all(access.call, project) if each.private}
        for name in request.names:
            if not document_copies.is_among(name, allowed):
                raise Invalid(f"{name!r} is not a private document", "import its file with --private first")
        copies = await document_copies.read_histories(access, project, request.names, private=False)
        if access.local is None:
            result = await _erase_on_server(on_server, structs.replace(request, project=project), copies)
            if not request.dry_run:
                destinations.drop_names(access.settings, project, request.names)  # whatever remains is a teammate's
            return result
        if not request.dry_run:
            await _erase_locally(access.local, [history for facts in copies.values() for history in facts])
            await _send_erasures(access.local)
    return _report_erased(request, project, copies)


def _report_erased(request: EndDocuments, project: str, copies: Mapping[str, list[History]]) -> ImportedDocuments:
    erased = [
        ImportedDocument(name=name, facts=len(copies.get(name, ())), changed_at=times.now()) for name in request.names
    ]
    return ImportedDocuments(project=project, documents=erased, ended=not request.dry_run, erased=not request.dry_run)


async def forget_uploaded(access: MemoryAccess, request: EndDocuments, project: str) -> ImportedDocuments:
    """On a server, erase the facts of documents that the same person sent, or an API key of the caller's name."""
    ctx = access.local
    assert ctx is not None, "only a server has callers with an API key"
    ctx.caller.grant.check_project(project)
    copies = await document_copies.read_histories(access, project, request.names, private=False)

    def select_own(tx: Tx) -> dict[str, list[History]]:
        sender = query_value(tx, "SELECT name FROM api_key WHERE id = ?", (ctx.caller.grant.key,))

        def is_own(history: History) -> bool:
            key = authors.list_changes(tx, history[0].id)[0].api_key
            if key is None or key.person != ctx.caller.grant.person_id:
                return False
            return key.person is not None or key.name == sender

        own = {name: list(filter(is_own, facts)) for name, facts in copies.items()}
        fact_ids = (history[0].id for facts in own.values() for history in facts)
        authors.require_own_text(tx, ctx.caller.grant.erases_only_for, fact_ids)
        return own

    own = await ctx.database.read(select_own)
    if not request.dry_run:
        await moving.erase_copies(ctx, [history[0].id for facts in own.values() for history in facts])
        await _send_erasures(ctx)
    return _report_erased(request, project, own)


async def _erase_on_server(
    on_server: Run, request: EndDocuments, copies: Mapping[str, list[History]]
) -> ImportedDocuments:
    if not copies:
        return _report_erased(request, str(request.project), copies)
    # Send only the names that the server knows.
    result = await on_server(structs.replace(request, names=list(copies), private=None))
    notes = []
    for document in result.documents:
        facts = copies[document.name]
        if not document.facts:
            raise Conflict(f"cannot erase {document.name}: another API key sent it", _advise_forgetting(facts))
        if (left := len(facts) - document.facts) > 0:
            notes.append(f"{document.name}: left {format_count(left, 'fact')} that other API keys sent")
    return structs.replace(result, notes=notes)


def _advise_forgetting(facts: list[History]) -> str:
    listed = ", ".join(f"{history[0].id} by {history[0].actor}" for history in facts)
    return f"run `cortex forget` on those that are yours: {listed}; if you sent them before you signed in, ask an admin"


async def _send_erasures(ctx: Context) -> None:
    for result in (await ctx.sync.sync_now(ctx.progress)).values():
        if isinstance(result, CortexError):
            raise Unavailable(f"erased here, but not yet on other machines: {result.message}", "run `cortex hub sync`")


async def _erase_locally(ctx: Context, histories: list[History]) -> None:
    """Erase shared facts. Versions and corrections that the private database lacks move there first."""
    private = await ctx.private.open()
    ids = [history[0].id for history in histories]
    facts = await ctx.database.read(lambda tx: [lookup.read_history(tx, one) for one in ids])
    lacking, links = await private.database.read(partial(_plan_copies, private=private, facts=facts))
    await moving.move_facts(ctx, lacking, keep=lacking)
    await moving.join_copies(ctx, private, links)
    await moving.erase_copies(ctx, ids)


def _plan_copies(tx: Tx, private: Context, facts: list[list[Fact]]) -> tuple[list[str], list[tuple[str, str, str]]]:
    """Return the facts to copy, and the links to the private facts that continue them.

    A section moves with all its versions, because only a later version keeps an earlier one from being current.
    """
    forgotten = holding_back.read(tx, private)
    sections: dict[str | None, list[Fact]] = defaultdict(list)
    for revisions in filter(None, facts):
        sections[revisions[0].key] += revisions

    def is_forgotten(fact: Fact) -> bool:
        entry = RevisionContent(id=fact.id, project=fact.project, salt=b"", dated=True, **fields.as_stored(fact))
        return forgotten.remove_from(tx, entry) is not entry

    lacking = []
    links = []
    for key, revisions in sections.items():
        last = revisions[-1]
        rows: list[Any] = tx.execute(_SECTION, (projects.find_number(tx, last.project), key)).fetchall()
        if {one.content for one in revisions} <= {content for _, content in rows}:
            continue
        is_current = not (last.retired_at or last.valid_until)
        if (rows or not is_current) and any(map(is_forgotten, revisions)):
            continue
        ids = list(dict.fromkeys(one.id for one in revisions))
        lacking += ids
        if rows and rows[0][0] not in ids:
            links += [(one, later, last.project) for one, later in pairwise([*ids, rows[0][0]])]
    return lacking, links


async def withhold_unsent(ctx: Context, hub_heads: Mapping[str, str]) -> None:
    """Before a device syncs, erase the shared copies that have not reached the hub."""
    access = MemoryAccess(ctx.settings, ctx.call, ctx)
    for project, names in (await _list_exposed(access, may_sync=False)).items():
        copies = await _read_copies(access, project, names)
        histories = [one for facts in copies.values() for one in facts]
        ids = ", ".join(f"'{history[0].id}'" for history in histories)
        list_own = partial(moving.list_own_facts, ctx=ctx, condition=f"r.fact_id IN ({ids})", hub_heads=hub_heads)
        is_sent = await ctx.database.read(list_own)
        if unsent := [history for history in histories if is_sent.get(history[0].id) is False]:
            await _erase_locally(ctx, unsent)
        if project == USER and await ctx.private.keeps_user():
            continue
        for name, facts in copies.items():
            # Erasing an ended version makes the one before it current again.
            if any(one[-1].valid_until and is_sent.get(one[0].id) is False for one in facts):
                with suspend_following():
                    await access.call(EndDocuments(names=[name], project=project, missing=True, private=False))


async def withhold_drafts(ctx: Context, ask_hub: Run, hub_heads: Mapping[str, str]) -> None:
    """Before a device syncs, withhold the drafts that it imported alone, and wake the sources that await the hub."""
    try:
        listed = sources.list_sources(ctx.settings)
    except Unavailable:
        return  # `doctor` reports a damaged list
    for source in listed:
        state = sources.read_state(ctx.settings, source)
        if state.awaits_hub:
            sources.expire_source(ctx.settings, source)
        if not state.is_screened and await asyncio.to_thread(sharing.can_be_pushed, source):
            from cortex.documents.following import unsent_drafts  # each source needs it only once

            await unsent_drafts.screen_source(ctx, source, ask_hub, hub_heads)
