"""Automatic cluster formation: a node listed in cluster.peers joins the existing cluster or founds a new one."""

import asyncio
from dataclasses import dataclass, field

from cortex.errors import Conflict, CortexError, Unavailable
from cortex.ops.context import Context
from cortex.sync.membership import joining, tables
from cortex.sync.membership.discovery import ListedNode, NodeReport, PeerList
from cortex.sync.membership.tokens import ParsedToken
from cortex.sync.ops.cluster.membership import InitCluster, JoinCluster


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
