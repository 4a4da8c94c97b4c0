"""Automatic cluster formation. The nodes in cluster.peers find each other, signing with the shared secret."""

import asyncio
import codecs
import hmac
import secrets
import ssl
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus

import httpx2
import msgspec
from msgspec import Struct

from cortex.base.system import files, private_files
from cortex.base.system.http_client import open_client, read_body
from cortex.errors import Conflict, CortexError, Invalid, Unauthenticated, Unavailable
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.sync.membership import addresses, joining, tables
from cortex.sync.membership.client import CONNECT_SECONDS
from cortex.sync.membership.messages import PATH_PREFIX, decode_error, decode_message
from cortex.sync.membership.roster import Roster, format_address
from cortex.sync.membership.tokens import ParsedToken
from cortex.sync.ops.cluster.membership import InitCluster, JoinCluster

TOPIC = "discover"
# The secret must be long, because anyone who sees a signed message can try guesses offline.
SECRET_CHARS_MIN = 32
SECRET_BYTES_MAX = 4 << 10
REPORT_BYTES_MAX = 1 << 20

_SIGNATURE_BYTES = 32


class ListedNode(Struct, frozen=True):
    """One entry of cluster.peers. `port` is the member port, and etcd uses the next port."""

    node: str
    host: str
    port: int


class NodeReport(Struct, frozen=True, kw_only=True):
    """A node's description of itself. `roster` is None for a non-member. `votes` is the size of its vote ledger."""

    id: str
    node: str
    listed: tuple[ListedNode, ...]
    votes: int
    roster: Roster | None = None


@dataclass(frozen=True)
class PeerList:
    """The nodes that should form a cluster, including this one, and their shared secret."""

    nodes: tuple[ListedNode, ...]
    own: ListedNode
    secret: bytes = field(repr=False)

    def derive_join_secret(self, issuer_id: str) -> bytes:
        """Return the secret that a listed node presents to the member `issuer_id` in place of a token."""
        return self._sign(b"join", issuer_id.encode())

    def answer_challenge(self, question: bytes, member_id: str, votes: int, roster: Roster | None) -> bytes:
        """Return this node's report, signed for this challenge only. Raises Unauthenticated for a bad signature."""
        self._verify(b"question", question)
        report = NodeReport(id=member_id, node=self.own.node, listed=self.nodes, votes=votes, roster=roster)
        body = msgspec.json.encode(report)
        return self._sign(b"report" + question, body) + body

    async def fetch_report(self, peer: ListedNode) -> NodeReport:
        """Fetch a node's report, using a random challenge so that an earlier response cannot be replayed."""
        nonce = secrets.token_bytes(16)
        question = self._sign(b"question", nonce) + nonce
        report = decode_message(self._verify(b"report" + question, await _post_challenge(peer, question)), NodeReport)
        if report.node != peer.node:
            raise Unavailable(f"its address belongs to {report.node}")
        return report

    def _sign(self, purpose: bytes, body: bytes) -> bytes:
        return hmac.digest(hmac.digest(self.secret, purpose, "sha256"), body, "sha256")

    def _verify(self, purpose: bytes, message: bytes) -> bytes:
        signature = message[:_SIGNATURE_BYTES]
        body = message[_SIGNATURE_BYTES:]
        if not hmac.compare_digest(signature, self._sign(purpose, body)):
            raise Unauthenticated("the two nodes have different values of cluster.secret")
        return body


def read_peer_list(settings: Settings) -> PeerList:
    """Read and validate the peer list from the settings. Raises Invalid."""
    nodes = tuple(map(_parse_entry, settings.cluster_peers))
    by_name = {entry.node: entry for entry in nodes}
    if len(nodes) not in {1, 3, 5}:
        raise Invalid(f"cluster.peers lists {len(nodes)} nodes", "list 1, 3 or 5 nodes, including this one")
    if len(by_name) < len(nodes):
        raise Invalid("two nodes of cluster.peers have the same name", "write each as NAME=HOST or NAME=HOST:PORT")
    if len({(entry.host, port) for entry in nodes for port in (entry.port, entry.port + 1)}) < 2 * len(nodes):
        raise Invalid("two nodes of cluster.peers share a port", "each node uses its listed port and the next one")
    own = by_name.get((settings.cluster_node or "").lower())
    if own is None:
        hint = f"set CORTEX_CLUSTER_NODE to one of {', '.join(by_name)}"
        raise Invalid("cluster.node does not match any node in cluster.peers", hint)
    return PeerList(nodes, own, _read_secret(settings))


def _parse_entry(text: str) -> ListedNode:
    name, _, address = text.rpartition("=")
    host, port = addresses.parse_peer(address, addresses.MEMBER_PORT)
    if port == 65_535 or addresses.is_wildcard(host):
        raise Invalid(
            f"other nodes cannot use {address}", "list the node's host and a port below 65535 in cluster.peers"
        )
    return ListedNode(name or host.partition(".")[0], host, port)


def _read_secret(settings: Settings) -> bytes:
    secret = (settings.cluster_secret or "").encode()
    path = settings.cluster_secret_file
    if not secret and path is not None:
        if files.stat_or_none(path) is None:
            with suppress(Conflict):  # Another node that shares the folder created it first.
                private_files.make(path, secrets.token_hex(32) + "\n")
        try:
            secret = files.read_start(path, SECRET_BYTES_MAX).removeprefix(codecs.BOM_UTF8).strip()
        except OSError as error:
            raise Unavailable(f"cannot read {path}: {error.strerror}", "check its owner and permissions") from None
    if len(secret) < SECRET_CHARS_MIN:
        raise Invalid(
            f"cluster.peers needs a secret of at least {SECRET_CHARS_MIN} characters, the same on all nodes",
            "set CORTEX_CLUSTER_SECRET to the output of `openssl rand -hex 32`, or set cluster.secret_file",
        )
    return secret


async def _post_challenge(peer: ListedNode, question: bytes) -> bytes:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # No shared CA exists yet, so responses are signed instead.
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    address = format_address(peer.host, peer.port)
    try:
        async with (
            open_client(tls, timeout=CONNECT_SECONDS) as client,
            client.stream("POST", f"https://{address}{PATH_PREFIX}{TOPIC}", content=question) as response,
        ):
            answer = await read_body(response.aiter_raw(), REPORT_BYTES_MAX, f"the response of {address}")
    except (httpx2.HTTPError, OSError, UnicodeError) as error:
        raise Unavailable(f"cannot reach {address} ({str(error) or type(error).__name__})") from None
    if response.status_code != HTTPStatus.OK:
        raise decode_error(answer, address)
    return answer


@dataclass
class PeerSurvey:
    """The reports that the listed nodes returned, and the errors for the nodes that did not respond."""

    reports: dict[ListedNode, NodeReport] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)


async def survey_peers(peers: PeerList) -> PeerSurvey:
    survey = PeerSurvey()

    async def ask(peer: ListedNode) -> None:
        try:
            survey.reports[peer] = await peers.fetch_report(peer)
        except CortexError as error:
            survey.failures.append(f"{peer.node}: {error.message}")

    await asyncio.gather(*map(ask, peers.nodes))
    return survey


def choose_issuer(peers: PeerList, own_id: str, survey: PeerSurvey) -> ParsedToken | None:
    """Return a token for the member to join through, or None if this node should found the cluster.

    Raises a CortexError if this node must wait.
    """
    reports = survey.reports
    unanswered = Unavailable("; ".join(sorted(survey.failures)))
    if peers.own not in reports:
        raise unanswered
    if reports[peers.own].id != own_id:
        raise Conflict(f"another node is already running as {peers.own.node}", "give each node its own cluster.node")
    rosters = {peer: report.roster for peer, report in reports.items() if report.roster is not None}
    members = {peer: roster for peer, roster in rosters.items() if not roster.get_entry(reports[peer].id).removed}
    if len({roster.cluster for roster in members.values()}) > 1:
        raise Conflict("the listed nodes are members of different clusters", "correct cluster.peers")
    issuers = [peer for peer, roster in members.items() if not roster.forming or roster.first_node == peer.node]
    if not issuers:
        # An unreachable node may already belong to a cluster, so do not found a second one.
        if survey.failures:
            raise unanswered
        if not rosters:
            _check_may_found(peers, reports)
            return None
        issuers = [peer for peer, roster in members.items() if roster.first_node == peers.own.node]
    if not issuers:
        raise Unavailable("no member can admit this node yet")
    issuer = max(issuers, key=lambda peer: reports[peer].votes)
    return ParsedToken(reports[issuer].id, peers.derive_join_secret(reports[issuer].id), issuer.host, issuer.port)


async def enter_cluster(ctx: Context, peers: PeerList, token: ParsedToken | None) -> None:
    """Join or found the cluster, as `choose_issuer` decided. This is safe to repeat after any interruption."""
    node = peers.own.node
    host = peers.own.host
    port = peers.own.port
    if token is not None:
        request = JoinCluster(node_id=node, advertise=host, member_port=port, etcd_port=port + 1)
        await joining.join_issuer(ctx, request, token)
        return
    # No node belongs to a cluster, so clear any membership left by an interrupted founding or a restore.
    await ctx.database.write(tables.clear_membership)
    founding = InitCluster(node_id=node, advertise=host, member_port=port, etcd_port=port + 1, size=len(peers.nodes))
    await joining.found_cluster(ctx, founding)


def _check_may_found(peers: PeerList, reports: dict[ListedNode, NodeReport]) -> None:
    first = peers.nodes[0]
    for peer in peers.nodes:
        if reports[peer].listed != peers.nodes:
            raise Conflict(
                f"{peer.node} has a different cluster.peers", "give all nodes the same list in the same order"
            )
        # A log of size 1 has only its genesis entry, which a joining node can discard.
        if reports[peer].votes > max(1, reports[first].votes):
            raise Conflict(f"{peer.node} has more votes than {first.node}", f"list {peer.node} first in cluster.peers")
    if peers.own != first:
        raise Unavailable(f"{first.node} has not founded the cluster yet")
