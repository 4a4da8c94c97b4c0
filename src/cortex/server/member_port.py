"""A cluster member's second port, which members use to talk to each other over mutual TLS."""

import asyncio
import os
import shutil
import socket
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager
from functools import partial
from typing import BinaryIO

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.app import App
from cortex.base import limits
from cortex.base.system.http_client import read_body
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.server import problems, server
from cortex.server.http1 import Http1Connection
from cortex.sync.membership import certificates, tables
from cortex.sync.membership.folder import REPAIR_HINT, MemberFolder
from cortex.sync.membership.member import ClusterMember
from cortex.sync.membership.messages import parse_topic
from cortex.sync.membership.peers import PeerDirectory
from cortex.sync.membership.routes import JOIN_TOPICS, MemberRoutes
from cortex.sync.ops.hub.answer import answer_encoded

CONNECTIONS_MAX = 100
JOIN_BYTES_MAX = 8 << 10
STOP_SECONDS = 2
# How long to wait for the lock. The command that just wrote the membership may still hold it.
LOCK_SECONDS = 2

_MEMBER_ID = "cortex.member_id"
_CHUNK_BYTES = 1 << 20


@asynccontextmanager
async def run_member(app: App, url: str) -> AsyncIterator[asyncio.Event]:
    """Run the database's cluster member, and switch the application to the member's context.

    The yielded event is set when the member has left its cluster.
    """
    folder = MemberFolder(app.context.settings)
    async with AsyncExitStack() as stack:
        if not stack.enter_context(folder.try_lock(LOCK_SECONDS)):
            raise Conflict(
                "another process is already running this cluster member", "run only one `cortex serve` per member"
            )
        if await app.context.database.read(tables.read_cluster_id) != folder.read_roster().cluster:
            raise Unavailable(f"the database does not belong to the membership in {folder.path}", REPAIR_HINT)
        for unfinished in folder.path.glob("snapshot-*"):
            shutil.rmtree(unfinished, ignore_errors=True)
        peers = PeerDirectory(folder)
        await stack.enter_async_context(aclosing(peers.client))
        member = ClusterMember(app.context, peers, url)
        stack.push_async_callback(member.stop)
        try:
            listening = stack.enter_context(server.listen(member.listen_address, peers.own.port))
        except Unavailable as error:
            hint = (
                f"other members expect {peers.own.node} on that port: free it, or see 'A port is taken' in "
                "docs/guides/cluster.md"
            )
            raise Unavailable(error.message, hint) from None
        await member.start()
        app.context = member.context
        async with serve_in_background(_MemberSite(member), listening, folder.make_ssl_context(server=True)):
            try:
                yield member.left
            finally:
                await member.stop()


@asynccontextmanager
async def serve_in_background(
    site: ASGIApp, listening: socket.socket, tls: ssl.SSLContext | None
) -> AsyncIterator[None]:
    port = _MemberServer(site, tls)
    with listening:
        serving = asyncio.create_task(port.serve([listening]))
        try:
            yield
        finally:
            port.should_exit = True
            await serving


class _MemberConnection(Http1Connection):
    """A connection that exposes the member ID from the client's verified certificate."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        certificate = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
        self.app_state = {_MEMBER_ID: certificates.identify_certificate(certificate) if certificate else None}

    def shutdown(self) -> None:
        """Abort an idle connection, because a clean TLS shutdown would wait for a peer that is not reading."""
        if self.cycle is None or self.cycle.response_complete:
            self.transport.abort()
        else:
            super().shutdown()


class _MemberServer(server.BoundedServer):
    def __init__(self, site: ASGIApp, tls: ssl.SSLContext | None) -> None:
        config = server.make_config(
            site,
            tls,
            http=Http1Connection if tls is None else _MemberConnection,
            ws="none",
            limit_concurrency=CONNECTIONS_MAX,
            timeout_graceful_shutdown=STOP_SECONDS,
        )
        super().__init__(config)

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Ignore signals here. The server on the client port handles them."""
        yield


class _MemberSite:
    def __init__(self, member: ClusterMember) -> None:
        self._member = member
        self._routes = MemberRoutes(member)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            answer = await self._answer(Request(scope, receive))
        except ClientDisconnect:
            return
        except CortexError as error:
            await problems.build_response(scope, error)(scope, receive, send)
            return
        if isinstance(answer, bytes):
            headers = {"content-encoding": "deflate"} if scope["path"] == "/v1/sync" else {}
            await Response(answer, headers=headers, media_type="application/json")(scope, receive, send)
            return
        with answer:
            headers = {"content-length": str(os.fstat(answer.fileno()).st_size)}
            parts = iter(partial(answer.read, _CHUNK_BYTES), b"")
            await StreamingResponse(parts, headers=headers)(scope, receive, send)

    async def _answer(self, request: Request) -> bytes | BinaryIO:
        peers = self._member.peers
        topic = parse_topic(request.scope["path"], peers.own.node)
        if self._member.stopped:
            raise Unavailable(f"{peers.own.node} is stopping")
        if topic in JOIN_TOPICS:
            body = await read_body(request.stream(), JOIN_BYTES_MAX, "the request")
            return await self._routes.answer_joiner(topic, body)
        # Authenticate every request, so that removing a member also affects its open connections.
        caller = peers.authenticate(request.scope["state"][_MEMBER_ID])
        if peers.own.removed and caller != peers.own:
            raise Unavailable(f"{peers.own.node} was removed from the cluster")
        body = await read_body(request.stream(), limits.HTTP_BODY_BYTES_MAX, "the request")
        if topic == "/v1/sync":
            return await answer_encoded(self._member.context, body, member=True)
        return await self._routes.answer_member(caller, topic, body)
