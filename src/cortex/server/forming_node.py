"""A node in cluster.peers that has not joined yet. It responds to peers and liveness probes, but not to clients."""

import asyncio
import gc
import logging
import socket
import ssl
from contextlib import closing

from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.types import Receive, Scope, Send

from cortex.app import open_app
from cortex.base.system.http_client import read_body
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.ops.context import ConnectedRouter, Context
from cortex.server import problems, server, tls
from cortex.server.member_port import JOIN_BYTES_MAX, serve_in_background
from cortex.settings import Settings
from cortex.sync.membership import addresses, certificates, discovery, tables
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.messages import parse_topic
from cortex.sync.membership.roster import RosterEntry
from cortex.sync.membership.tokens import ParsedToken

SURVEY_SECONDS = 0.5
# The pause after a failed join is longer, because each attempt may download a snapshot.
RETRY_SECONDS = 2

logger = logging.getLogger("cortex.cluster")


async def become_member(settings: Settings, listening: socket.socket, route_connected: ConnectedRouter) -> None:
    """Wait, without a time limit, until this database belongs to the cluster. `listening` is the client socket."""
    peers = discovery.read_peer_list(settings)
    if MemberFolder(settings).roster.exists():
        return
    gc.enable()  # garbage collection was disabled for a fast start-up, but this wait is unbounded
    with closing(await asyncio.to_thread(open_app, settings, face="cli", route_connected=route_connected)) as app:
        async with serve_in_background(_refuse_client, listening.dup(), tls.load_ssl_context(settings)):
            await _FormingNode(app.context, peers).run()


class _FormingNode:
    def __init__(self, ctx: Context, peers: discovery.PeerList) -> None:
        self._ctx = ctx
        self._peers = peers
        self._folder = MemberFolder(ctx.settings)
        self._id = self._folder.ensure_key()
        self._logged = ""

    async def run(self) -> None:
        own = self._peers.own
        secure = self._make_interim_tls()
        pause = 0
        while not self._folder.roster.exists():
            try:
                await asyncio.sleep(pause)
                address = await asyncio.to_thread(addresses.resolve_listen_address, self._ctx.settings, own.host)
                async with serve_in_background(self._answer_peer, server.listen(address, own.port), secure):
                    token = await self._wait_for_decision()
                # The port is closed during the join, so that a half-joined node cannot report that it has no cluster.
                await discovery.enter_cluster(self._ctx, self._peers, token)
                logger.info("%s has %s the cluster", own.node, "founded" if token is None else "joined")
            except CortexError as error:
                self._log_once(error)
                pause = RETRY_SECONDS

    async def _wait_for_decision(self) -> ParsedToken | None:
        while True:
            survey = await discovery.survey_peers(self._peers)
            if self._folder.roster.exists():
                raise Conflict("another command has already joined this database to a cluster")
            try:
                return discovery.choose_issuer(self._peers, self._id, survey)
            except CortexError as error:
                self._log_once(error)
            await asyncio.sleep(SURVEY_SECONDS)

    def _make_interim_tls(self) -> ssl.SSLContext:
        """Create a TLS context with a temporary, untrusted certificate. Joining replaces it."""
        own = self._peers.own
        entry = RosterEntry(id=self._id, node=own.node, host=own.host, port=own.port, etcd_port=own.port + 1)
        with self._folder.try_lock() as locked:
            if not locked or self._folder.roster.exists():
                raise Conflict("another process is changing this database's cluster membership", "start the node again")
            self._folder.write_certificates(certificates.make_authority("forming", None), entry)
            return self._folder.make_ssl_context(server=True)

    async def _answer_peer(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            if parse_topic(scope["path"], self._peers.own.node) != discovery.TOPIC:
                await _refuse_client(scope, receive, send)
                return
            question = await read_body(Request(scope, receive).stream(), JOIN_BYTES_MAX, "the request")
            votes = await self._ctx.database.read(tables.count_vote_entries)
            response = Response(self._peers.answer_challenge(question, self._id, votes, None))
        except ClientDisconnect:
            return
        except CortexError as error:
            response = problems.build_response(scope, error)
        await response(scope, receive, send)

    def _log_once(self, error: CortexError) -> None:
        if str(error) != self._logged:
            self._logged = str(error)
            logger.warning("waiting for the cluster: %s", error)


async def _refuse_client(scope: Scope, receive: Receive, send: Send) -> None:
    waiting = Unavailable("this node is waiting to join its cluster", "see its log for the reason", 1_000)
    response = (
        JSONResponse({"status": "ok"}) if scope["path"] == "/health/live" else problems.build_response(scope, waiting)
    )
    await response(scope, receive, send)
