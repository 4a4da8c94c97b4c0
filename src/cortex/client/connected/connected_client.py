"""The client of a connection. It supplies what its server cannot know: this machine's code and unconnected facts."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import cast
from urllib.parse import quote

import msgspec
from msgspec import Struct, structs

from cortex.app import get_default_actor
from cortex.base.anchors import AnchorRecord
from cortex.base.progress import Progress, ignore_progress
from cortex.base.request_base import Request, Run
from cortex.client.client import Client
from cortex.client.files import Emit
from cortex.dispatch.invoke import offer_single_removal, require_operation
from cortex.dispatch.local_backend import LocalBackend
from cortex.documents.formats.sources.collect import SourceFile
from cortex.errors import Conflict, CortexError, Forbidden, Locked, NotFound
from cortex.memory.anchors import gone, stored
from cortex.memory.model import Fact, RevisionContent, WrittenFact
from cortex.memory.ops.anchor_states import attach_to_all, check_facts
from cortex.memory.ops.facts import anchoring, write
from cortex.memory.ops.facts.anchored_requests import cite_new
from cortex.memory.ops.facts.commands import STORED_COMPARED_MAX
from cortex.memory.ops.facts.read import FactPage, ListFacts, ShowFact
from cortex.memory.ops.facts.write import NewFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.review.model import ListReview, ReviewQueue
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.recall.briefings import Briefing
from cortex.ops.calls import add_notes
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.ops.permissions import Permissions
from cortex.server.request_info import AGENT
from cortex.sessions.ops.activity.model import LookUpToldFacts, ToldFacts
from cortex.settings.connections import Connection, apply_connection
from cortex.trust.ops.people.api_keys import ReadKeyInfo

_STALE_NOTE = "The server cannot see your code. `cortex code facts --state stale` lists the facts whose code changed."


class ConnectedClient(Client):
    """A client for the caller of `ctx`, which is the context of the local database."""

    def __init__(self, ctx: Context, connection: Connection) -> None:
        caller = ctx.caller
        settings = ctx.settings
        if caller.actor != get_default_actor(settings) and not caller.claimed:
            settings = structs.replace(settings, agent=caller.actor)
        folder = caller.folder or settings.home
        settings = apply_connection(settings, connection)
        super().__init__(settings, folder, face=caller.face, project=caller.project, shell_agent=caller.shell_agent)
        if caller.claimed and connection.agent is None:
            # As the setting `agent`, a name that the caller chose would unlock that agent's signing key.
            self._headers[AGENT] = quote(caller.actor, safe="")
        self._ctx = ctx
        self._connection = connection

    async def send_request[R: Struct](
        self,
        request: Request[R],
        *,
        progress: Progress = ignore_progress,
        emit: Emit | None = None,
        uploads: Sequence[SourceFile] = (),
    ) -> R:
        send = cast("Run", partial(super().send_request, progress=progress, emit=emit, uploads=uploads))
        if isinstance(request, LookUpToldFacts):
            return cast("R", await self._look_up(send, request))
        if isinstance(request, ListReview) and request.gone:
            theirs = {one: names for one, names in request.gone.items() if one not in gone.UNCONNECTED.get()}
            request = cast("Request[R]", structs.replace(request, gone=theirs or None))
        try:
            return await _send_with_anchors(self._ctx, send, request)
        except Locked as error:  # The command would ask for a passphrase, which is never sent to a server.
            raise Forbidden(error.message, f"run it on the machine of {self._connection.url}") from None
        except Forbidden as error:
            error.hint = await self._advise_on_access(require_operation(request)) or error.hint
            raise

    async def _advise_on_access(self, operation: Operation) -> str | None:
        """Say where to run an administrative operation. Return None if the connection's access is not the obstacle."""
        if operation.scope != "admin" and operation.access.confined:
            return None
        try:
            key = await super().send_request(ReadKeyInfo())
        except CortexError:
            return None
        needs_key = self._connection.is_sign_in and not operation.access.allows_tokens
        lacks_projects = key.projects is not None and not operation.access.confined
        if Permissions(key.scope).allows(operation.scope) and not (needs_key or lacks_projects):
            return None
        url = self._connection.url
        access = f"the scope {operation.scope!r}" + ("" if operation.access.confined else " for all projects")
        advice = f"use an API key with {access}: `cortex connect {url} --key KEY`"
        if self._connection.is_sign_in and not (needs_key or lacks_projects):
            advice = f"sign in as an admin: `cortex connect {url} --admin`"
        return offer_single_removal(Permissions(key.scope), operation, f"run it on the server's machine, or {advice}")

    async def _look_up(self, send: Run, request: LookUpToldFacts) -> ToldFacts:
        """Keep the ids of unconnected projects from the server. An agent sees them if it searches all projects."""
        local = await LocalBackend(self._ctx).send(request)
        own = [None if fact is None or self._connection.binds(fact.project) else fact for fact in local.facts]
        rest = [revision for revision, fact in zip(request.revisions, own, strict=True) if fact is None]
        remote = iter((await send(LookUpToldFacts(revisions=rest))).facts)
        return ToldFacts(facts=[fact or next(remote) for fact in own])


# Anchors in a connected project. The server stores their records, but only this machine has the code.


async def _send_with_anchors[R: Struct](ctx: Context, send: Run, request: Request[R]) -> R:
    """Resolve a request's anchors in the caller's worktree, send it, and check the response's anchors there."""
    response: Struct
    match request:
        case StoreFact():
            (cited,), notes = await _cite_new(ctx, send, [request], allow_secret=request.allow_secret)
            response = add_notes(await send(cited), notes[0])
        case StoreFacts():
            facts, notes = await _cite_new(
                ctx, send, request.facts, allow_secret=request.allow_secret or request.mask_secrets
            )
            batch = await send(structs.replace(request, facts=facts))
            response = structs.replace(batch, facts=list(map(add_notes, batch.facts, notes, strict=False)))
        case ReviseFact():
            response = await _revise(ctx, send, request)
        case _:
            response = await send(request)
    if not ctx.code.has_workspaces(ctx.settings):
        return cast("R", response)
    if (isinstance(response, FactPage) and response.unchecked) or (
        isinstance(response, ReviewQueue) and response.notes
    ):
        response = add_notes(response, [_STALE_NOTE])
    if isinstance(response, Briefing):
        return cast("R", await _check_briefing(ctx, send, response))
    return cast("R", await _check_response(ctx, response))


async def _cite_new[N: NewFact](
    ctx: Context, send: Run, facts: Sequence[N], *, allow_secret: bool
) -> tuple[list[N], list[list[str]]]:
    if not (any(fact.at for fact in facts) or ctx.code.has_workspaces(ctx.settings)):
        return list(facts), [[] for _ in facts]
    write.decide_all(ctx, list(facts), allow_secret)  # refuses a secret in a key before that is looked up
    olds = [await _read_olds(send, fact, is_bulk=len(facts) > STORED_COMPARED_MAX) for fact in facts]
    return await cite_new(ctx, facts, olds, allow_secret=allow_secret)


async def _read_olds(send: Run, new: NewFact, *, is_bulk: bool) -> Sequence[Fact]:
    """Read the facts whose anchors `new` inherits. The server would pass them on too, but cannot renew them."""
    if new.at is not None:
        return []
    if new.key and not new.replaces and not is_bulk:
        return (await send(ListFacts(project=new.project, key=new.key, limit=1))).facts
    return await _read_replaced(send, new.replaces)


async def _read_replaced(send: Run, names: list[str]) -> Sequence[Fact]:
    try:
        return [await send(ShowFact(id=name)) for name in names]
    except Conflict, NotFound:  # the write reports it
        return []


def _read_records(revision: RevisionContent) -> list[AnchorRecord]:
    return stored.read_records(msgspec.json.decode(revision.meta or "null"))


async def _revise(ctx: Context, send: Run, request: ReviseFact) -> WrittenFact:
    is_restated = request.content is not None
    is_explicit = bool(request.at) or request.confirm
    is_decided = "anchors" in request.clear or request.at == [] or request.cited is not None
    is_update = is_restated or bool(request.replaces)
    if is_decided or not (is_explicit or (is_update and ctx.code.has_workspaces(ctx.settings))):
        return await send(request)
    before = await send(ShowFact(id=request.id))
    after = write.decide_revision(ctx, request, before)
    after = await anchoring.anchor_revised(
        ctx, before, after, request.at, restated=is_restated, confirm=request.confirm
    )
    olds = await _read_replaced(send, request.replaces) if request.at is None else []
    has_votes = bool(before.votes) or before.resolved
    records = _read_records(await anchoring.inherit_in_revision(ctx, before, after, olds, has_votes=has_votes))
    if not (records or before.anchors or stored.collect_records(olds)):
        return await send(request)
    revision = request.if_revision or before.revision
    return await send(structs.replace(request, at=None, cited=records, if_revision=revision))


async def _check_briefing(ctx: Context, send: Run, briefing: Briefing) -> Briefing:
    """Check a briefing's facts, which come without records. Its text is written again with the private facts."""
    ids = [fact.id for fact in briefing.facts if fact.anchors]
    if not ids:
        return briefing
    named = (await send(SelectHookFacts(prompt="", named=ids))).named
    anchors = {fact.id: fact.anchors for fact in await attach_to_all(ctx, list(named.values()))}
    facts = [structs.replace(fact, anchors=anchors.get(fact.id, fact.anchors)) for fact in briefing.facts]
    return structs.replace(briefing, facts=facts)


async def _check_response(ctx: Context, response: Struct) -> object:
    anchored: list[Fact] = []

    def collect(fact: Fact) -> Fact:
        anchored.append(fact)
        return fact

    _map_anchored(response, collect)
    states = await check_facts(ctx, anchored)
    return _map_anchored(response, lambda fact: stored.attach_states(fact, states)) if states else response


def _map_anchored(value: object, change: Callable[[Fact], Fact]) -> object:
    """Apply `change` to each fact for which the server reported anchor states, at any depth."""
    if isinstance(value, list):
        return [_map_anchored(item, change) for item in value]
    if isinstance(value, Fact) and value.anchors:
        value = change(value)
    if not isinstance(value, Struct) or type(value) is Fact:
        return value
    return structs.replace(value, **{name: _map_anchored(part, change) for name, part in structs.asdict(value).items()})
