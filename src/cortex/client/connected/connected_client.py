"""The client of a connection. It supplies what its server cannot know: this machine's code and unconnected facts."""

from collections.abc import Sequence
from functools import partial
from typing import cast
from urllib.parse import quote

from msgspec import Struct, structs

from cortex.app import get_default_actor
from cortex.base.progress import Progress, ignore_progress
from cortex.base.request_base import Request, Run
from cortex.client.client import Client
from cortex.client.connected import anchors
from cortex.client.files import Emit
from cortex.dispatch.invoke import offer_single_removal, require_operation
from cortex.dispatch.local_backend import LocalBackend
from cortex.documents.formats.sources.collect import SourceFile
from cortex.errors import CortexError, Forbidden, Locked
from cortex.memory.anchors import gone
from cortex.memory.ops.review.model import ListReview
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.ops.permissions import Permissions
from cortex.server.headers import AGENT
from cortex.sessions.ops.activity.model import LookUpToldFacts, ToldFacts
from cortex.settings.connections import Connection, apply_connection
from cortex.trust.ops.people.api_keys import ReadKeyInfo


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
            return await anchors.send_with_anchors(self._ctx, send, request)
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
