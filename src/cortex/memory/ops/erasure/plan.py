"""Plans an erasure: which facts of which stores it covers, and in what order. Planning changes nothing."""

import asyncio
import os
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from functools import partial

import msgspec
from msgspec import Struct, field, structs

from cortex.base import limits, times
from cortex.base.request_base import Instant, LastInstant, Run
from cortex.base.system.client_folders import locate_client_folders
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.erasure.withdrawal_records import Record
from cortex.memory.facts import lookup
from cortex.memory.model import UNCONFIRMED_KEY, Fact
from cortex.memory.ops.erasure import report
from cortex.memory.ops.erasure.requests import BulkErasure, DeleteProject, ErasureRequest, ForgetFacts
from cortex.memory.ops.erasure.stores import LocalStore, Part, ServerPart, Store, Stores
from cortex.memory.ops.facts import private_ids, selection, server_facts
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact
from cortex.memory.versions import histories, moves
from cortex.ops.code_files import list_workspace_names
from cortex.ops.context import Context
from cortex.sessions.kept import turns
from cortex.settings import Settings
from cortex.settings.project_detection import USER, check_name, find_user_home

# The folders in which the clients keep their transcripts.
_TRANSCRIPTS = {"claude": "projects", "codex": "sessions", "copilot": "session-state", "gemini": "tmp"}
# A shortened id matches no transcript, but its end would match the session's episode and rules.
_SHORTENED_ID = re.compile(r"[0-9a-f-]{1,31}")

# A copy is dated by the server's clock.
_CLOCK_DIFFERENCE_SECONDS = 3_600
_UNCONFIRMED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.fact_id IN (SELECT value FROM json_each(?)) AND r.number = 1"
    f""" AND r.meta -> '$."{UNCONFIRMED_KEY}"' IS NOT NULL AND p.name <> '{USER}'"""
)


class Erasure(Struct):
    """The plan and the progress of one erasure. One that happened elsewhere has no `parts`."""

    stores: Stores
    parts: list[Part] = []
    # True if the user named the statements. Deleting a project or a tag spares facts that were moved out of it.
    follows_moves: bool = True
    deleted_project: str | None = None
    # The project that loses all its facts.
    emptied_project: str | None = None
    # The text by which the facts were selected, unless another filter narrows it.
    containing: str | None = None
    # False if the shared database is left to a later sweep. The others have one user, and are scrubbed at once.
    waits: bool = True
    # The time of the plan, the agent session that a thread names, and the project of its records (`user` for all).
    began_at: str = ""
    session_id: str | None = None
    project: str = USER
    # The withdrawal records that it wrote, and the parts that they are for.
    recorded: list[Record] = []
    recorded_parts: list[Part] | None = None
    # The selected episodes that the hooks save again, without the text.
    rebuilt: list[Fact] = []
    # The position after which records are applied again, although they were settled.
    settles_after: int | None = None
    # The parts that are erased, including those that a place added.
    done: list[Part] = []
    outcome: report.ErasureOutcome = field(default_factory=report.ErasureOutcome)

    async def erase_part(self, part: Part) -> None:
        await part.erase(self.outcome)
        self.done.append(part)


async def make_plan(stores: Stores, request: ErasureRequest) -> Erasure:
    began_at = stores.local[0].ctx.now() if stores.local else times.now()
    if isinstance(request, ForgetFact):
        erasure = Erasure(stores, await _plan_statement(stores, request.id))
        if isinstance(named := erasure.parts[0], ServerPart):
            named.request = request
        erasure.outcome.versions += {one for part in erasure.parts[1:] for one in part.ids}.difference(named.ids)
    else:
        erasure = await _plan_bulk(stores, request)
    if isinstance(request, ForgetFact | ForgetFacts):
        erasure.waits = request.wait
    for part in erasure.parts:
        await find_copies(erasure, part)
    await _find_delivered(erasure)
    erasure.began_at = began_at
    return erasure


def has_sessions(stores: Stores) -> bool:
    """Check whether the caller may have agent sessions. For anyone else, an erasure creates no private database."""
    if not stores.is_owner or stores.is_postgres or any(one.ctx.caller.grant.is_user_view for one in stores.local):
        return False
    if stores.private is not None:
        return True
    is_program = any(one.ctx.caller.face == "python" for one in stores.local)
    is_own_file = is_program and not stores.settings.db.is_relative_to(stores.settings.home)
    return not is_own_file and has_clients(stores.settings)


def has_clients(settings: Settings) -> bool:
    """Check whether this machine has Cortex's hooks or a client's transcripts."""
    if os.access(settings.home / "hooks", os.F_OK):
        return True
    home = find_user_home()
    folders = locate_client_folders(home) if home else {}
    return any(os.access(f"{folders[name]}/{_TRANSCRIPTS[name]}", os.F_OK) for name in _TRANSCRIPTS.keys() & folders)


async def _find_delivered(erasure: Erasure) -> None:
    """Name the server if it may have stored a fact that an agent then kept privately."""
    stores = erasure.stores
    if stores.client is None or stores.private is None:
        return
    ids = [fact_id for part in erasure.parts for fact_id in part.ids]
    copies = await find_delivered(stores.private.ctx, stores.shared.run, ids)
    if copies is not None and not (copies and set(copies).issubset(ids)):
        erasure.outcome.uploads_left[stores.settings.place.name] = [one for one in copies if one not in ids]


async def _plan_statement(stores: Stores, name: str) -> list[Part]:
    private = stores.private
    if private is None or await private_ids.resolve_private(private.ctx, stores.shared.run, name, rewound=True) is None:
        if stores.copies and await private_ids.resolve_private(stores.copies.ctx, stores.shared.run, name):
            return [await stores.copies.plan_statement(name, "selected")]
        return [await stores.shared.plan_statement(name, "selected")]
    part = await private.plan_statement(name, "selected")
    return [part, *await _plan_hub_copies(stores.shared, part.ids, follows_moves=True)]


async def _plan_bulk(stores: Stores, request: BulkErasure) -> Erasure:
    selector = request.to_selector()
    erasure = Erasure(stores, follows_moves=selector.names_statements)
    outcome = erasure.outcome
    if (selector.whole_project or selector.containing) and not stores.is_owner:  # only the owner erases file versions
        ctx = stores.local[0].ctx
        project = check_name(selector.project or ctx.caller.project)
        outcome.workspaces = await asyncio.to_thread(list_workspace_names, ctx.settings, project)
    if not selector.ids and has_sessions(stores):
        _select_sessions(erasure, selector)
    hint = report.advise_on_empty_project(outcome)
    targets = await _split_request(stores, request)
    is_private = all(store is stores.private for store, _ in targets)
    for store, own_request in targets:
        try:
            erasure.parts.append(await store.plan_bulk(own_request))
        except NotFound as error:
            if not isinstance(request, DeleteProject):  # A project may exist in only one store.
                raise
            hint = error.hint
    if stores.copies is not None and not selector.ids:
        from cortex.memory.ops.erasure import uploaded_copies  # only a connected project needs it

        erasure.parts += await uploaded_copies.plan_filtered(stores, stores.copies, selector, erasure.parts)
    previews = [part.preview for part in erasure.parts if part.preview is not None]
    selection.check_digest(request.if_digest, selection.combine_previews(previews).digest)
    may_leave_out = selector.agent is not None or selector.all_projects
    outcome.unselected = [preview.unselected for preview in previews if may_leave_out]
    # Skip an empty part, because a device's API key may not be allowed to confirm a bulk removal.
    erasure.parts = [part for part in erasure.parts if part.ids]
    ids = [fact_id for part in erasure.parts for fact_id in part.ids]
    if is_private and not selector.ids:
        await _find_skipped(erasure, selector, ids)
    if isinstance(request, DeleteProject):
        erasure.deleted_project = check_name(request.name)
        if not (erasure.parts or outcome.list_servers_left()):
            raise NotFound(f"unknown project {erasure.deleted_project!r}", hint)
    if not request.yes:
        await _record_preview(erasure, set(ids))
    elif isinstance(stores.shared, LocalStore) and is_private:
        # The copies come first, because only the private facts tell them from other people's `user` facts.
        copies = await stores.shared.ctx.database.read(partial(select_unerased, fact_ids=ids))
        erasure.parts[:0] = await _plan_hub_copies(stores.shared, copies, follows_moves=erasure.follows_moves)
    return erasure


async def _find_skipped(erasure: Erasure, selector: selection.FactSelector, selected: list[str]) -> None:
    """Name the shared facts that an erasure in the private project `user` leaves out."""
    shared = erasure.stores.shared
    if isinstance(shared, LocalStore):
        matches = await selection.select_ids(shared.ctx, selector)
        erasure.outcome.user_facts_left = sorted(set(matches).difference(selected))
    else:
        erasure.outcome.uploads_left = await _find_user_facts(erasure.stores, selector.containing or "")


async def _find_user_facts(stores: Stores, text: str) -> dict[str, list[str]]:
    """Name the server's `user` facts that may have a text, without sending it. They may be anyone's, so they stay."""
    listings = (ListFacts(project=USER, every=True), ListFacts(project=USER, retracted=True))
    try:
        pages = [await server_facts.fetch_facts(stores.shared.run, listing, sys.maxsize) for listing in listings]
    except CortexError as error:  # the private facts are erased anyway
        return {} if isinstance(error, Forbidden) else {stores.settings.place.name: []}
    facts = [fact for page in pages for fact in page.facts]
    ids = [one.id for one in facts if one.revision > 1 or text.casefold() in f"{one.content} {one!r}".casefold()]
    return {stores.settings.place.name: ids} if ids else {}


def _name_project(stores: Stores, selector: selection.FactSelector) -> str:
    caller = stores.client.caller if stores.client else stores.local[0].ctx.caller
    return selector.project or caller.project


def _select_sessions(erasure: Erasure, selector: selection.FactSelector) -> None:
    """A project, a text or a thread also selects from the transcripts, whether or not a fact matches."""
    if not selector.all_projects:
        erasure.project = _name_project(erasure.stores, selector)
    labels = (selector.tags, selector.source, selector.types, selector.meta, selector.agent)
    if selector.whole_project:
        erasure.emptied_project = erasure.project
    elif any((*labels, selector.since, selector.until)):
        return
    elif selector.thread is None:
        erasure.containing = selector.containing
    elif selector.containing is None and selector.thread.startswith(turns.THREAD_PREFIX):
        session_id = selector.thread.removeprefix(turns.THREAD_PREFIX)
        erasure.session_id = None if _SHORTENED_ID.fullmatch(session_id) else session_id
    erasure.outcome.withdraws = bool(erasure.emptied_project or erasure.containing or erasure.session_id)


async def _split_request(stores: Stores, request: BulkErasure) -> list[tuple[Store, BulkErasure]]:
    """Split a request by store. The shared part comes first, so nothing changes if it is refused."""
    if stores.private is None:
        return [(stores.shared, request)]
    shared, private = await selection.split_selection(stores.private.ctx, stores.shared.run, request.to_selector())
    if private and isinstance(stores.shared, LocalStore):
        hub_copies = await stores.shared.ctx.database.read(partial(select_unerased, fact_ids=private))
        shared = [*(shared or ()), *hub_copies] or None
    targets: list[tuple[Store, list[str] | None]] = [(stores.private, private)]
    if shared and stores.copies is not None:
        shared, copies = await selection.split_selection(stores.copies.ctx, stores.shared.run, ForgetFacts(ids=shared))
        targets.append((stores.copies, copies))
    targets.insert(0, (stores.shared, shared))
    return [(store, structs.replace(request, ids=ids) if ids else request) for store, ids in targets if ids is not None]


async def _plan_hub_copies(shared: Store, fact_ids: list[str], *, follows_moves: bool) -> list[Part]:
    """Plan for the facts that reached a hub before they became private. They have the same id in both databases."""
    if not isinstance(shared, LocalStore):
        return []
    parts: list[Part] = []
    covered: set[str] = set()
    for fact_id in fact_ids:
        if fact_id in covered:
            continue
        moved = await shared.ctx.database.read(partial(moves.collect_ids, fact_ids=[fact_id], onward=True))
        with suppress(NotFound):
            parts.append(await shared.plan_statement(fact_id, "linked", follows_moves=follows_moves or not moved))
            covered.update(parts[-1].ids)
    return parts


async def _record_preview(erasure: Erasure, fact_ids: set[str]) -> None:
    for part in erasure.parts:
        part.record(erasure.outcome)
    if erasure.stores.private is not None:
        shared, private = await erasure.stores.private.ctx.database.read(partial(find_linked, fact_ids=fact_ids))
        erasure.outcome.linked += [fact_id for fact_id in (*shared, *private) if fact_id not in fact_ids]


async def find_copies(erasure: Erasure, part: Part) -> None:
    """Find the independent facts with a part's text in the other local databases. No server is sent private text."""
    for store in erasure.stores.local:
        if store is part.store:
            continue
        find = partial(part.text.find_facts, reach=store.ctx.reach, excluded=set(part.ids))
        try:
            erasure.outcome.copies += await store.ctx.database.read(find)
        except CortexError as error:  # Damage to one database must not prevent an erasure in the other.
            erasure.outcome.errors["search"] = error


def find_linked(tx: Tx, fact_ids: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the shared facts, and the private facts with a text, that a share puts in one history with these."""
    starts = [*fact_ids, *(one for fact_id in fact_ids for one in histories.list_private_ids(tx, fact_id))]
    private = histories.collect_ids(tx, starts)
    shared = {shared_id for one in private if (shared_id := histories.find_shared_id(tx, one))}
    return sorted(shared), select_unerased(tx, [one for one in private if one not in fact_ids])


def find_moved(tx: Tx, erased: set[str], *, onward: bool) -> list[str]:
    """Return the other sides of moves in the shared database. One in the project `user` may be private by now."""
    if not onward:
        erased = erased.difference(histories.collect_ids(tx, [one for one in erased if moves.was_moved(tx, one)]))
    return moves.collect_ids(tx, erased, onward=onward)


async def _follow_move(shared: LocalStore, private: LocalStore, name: str) -> str:
    """Return the private id of a shared fact that was moved into `user`, or else `name`."""

    def list_moved(tx: Tx) -> list[str]:
        return moves.collect_ids(tx, [lookup.resolve(tx, name, shared.ctx.reach, forgotten=True)], onward=True)

    try:
        moved = await shared.ctx.database.read(list_moved)
    except Conflict, Invalid, NotFound:
        return name
    return max(await private.ctx.database.read(partial(select_unerased, fact_ids=moved)), default=name)


async def follow_shares(stores: Stores, request: ErasureRequest) -> ErasureRequest:
    """Replace each erased id in a request by the other side of its share, move or upload, if there is one."""

    async def follow(name: str) -> str:
        if stores.private is not None and isinstance(stores.shared, LocalStore):
            name = await _follow_move(stores.shared, stores.private, name)
        if stores.private is not None:
            name = await private_ids.follow_share(stores.private.ctx, name)
        if stores.copies is None:
            return name
        from cortex.memory.ops.erasure import uploaded_copies  # only a connected project needs it

        return await uploaded_copies.follow_upload(stores, name)

    if isinstance(request, ForgetFact):
        return structs.replace(request, id=await follow(request.id))
    if isinstance(request, ForgetFacts):
        return structs.replace(request, ids=[await follow(name) for name in request.ids])
    return request


async def find_delivered(private: Context, server: Run, fact_ids: list[str]) -> list[str] | None:
    """Return the ids of the server's copies, or None if it has none. The list is empty if it cannot be asked."""

    def read(tx: Tx) -> list[Fact]:
        return list(map(lookup.decode_fact, tx.execute(_UNCONFIRMED, (msgspec.json.encode(fact_ids).decode(),))))

    copies = []
    for fact in await private.database.read(read):
        # The texts are compared here, because the server may never have seen this one.
        since = times.add_seconds(fact.valid_from, seconds=-_CLOCK_DIFFERENCE_SECONDS)
        until = times.add_seconds(fact.valid_from, seconds=_CLOCK_DIFFERENCE_SECONDS)
        request = ListFacts(
            project=fact.project, since=Instant(since), until=LastInstant(until), every=True, limit=limits.PAGE_MAX
        )
        try:
            page = await server(request)
        except CortexError:
            return []
        copies += [other.id for other in page.facts if other.content == fact.content]
        if page.next is not None and not copies:
            return []
    return copies or None
