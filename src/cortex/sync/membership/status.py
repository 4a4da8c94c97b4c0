"""The cluster status, computed from the members' last heartbeats."""

from collections.abc import Mapping, Sequence

from cortex.base import metrics
from cortex.sync.membership.messages import Heartbeat
from cortex.sync.membership.peers import PeerContact
from cortex.sync.membership.roster import Roster, RosterEntry
from cortex.sync.state.cluster import ClusterNode, ClusterState, ClusterStatus


def build_status(roster: Roster, own: RosterEntry, contacts: Mapping[str, PeerContact]) -> ClusterStatus:
    """Build the status from the viewpoint of `own`. `contacts` must include its own heartbeat."""
    known = {member.node: contacts[member.id] for member in roster.members if member.id in contacts}
    live = {node: contact.heartbeat for node, contact in known.items() if contact.reachable}
    newest_term = max((beat.term for beat in live.values()), default=0)
    leader = next((node for node, beat in live.items() if beat.role == "leader" and beat.term == newest_term), None)
    heartbeats = [contact.heartbeat for contact in known.values()]
    state, summary = _judge_state(roster, own, live, leader)
    warnings = [f"{node}: {beat.problem}" for node, beat in live.items() if beat.problem]
    if len(roster.members) < 3 and roster.founders:
        warnings.append("with fewer than three members, losing one member stops voting")
    return ClusterStatus(
        state=state,
        summary=summary,
        cluster=roster.cluster,
        node=own.node,
        leader=leader,
        members=[_describe_member(member, known.get(member.node), heartbeats, leader) for member in roster.members],
        vote_entries=contacts[own.id].heartbeat.votes,
        warnings=warnings,
    )


def describe_waiting(roster: Roster) -> str:
    missing = roster.size - len(roster.members)
    last = "a third member" if roster.size == 3 else "one more member"
    return f"voting needs {last if missing == 1 else f'{missing} more members'}"


def count_missing_facts(member: Heartbeat, others: Sequence[Heartbeat]) -> int:
    origins = {origin for other in others for origin in other.logs}
    longest = {origin: max(other.logs.get(origin, 0) for other in others) for origin in origins}
    return sum(max(0, size - member.logs.get(origin, 0)) for origin, size in longest.items())


def publish_metrics(status: ClusterStatus) -> None:
    metrics.CLUSTER_MEMBERS.labels().set(len(status.members))
    metrics.CLUSTER_REACHABLE.labels().set(sum(member.reachable for member in status.members))
    metrics.CLUSTER_HAS_LEADER.labels().set(int(status.state in {"ok", "degraded"}))
    for member in status.members:
        if member.node == status.node:
            metrics.CLUSTER_VOTE_LAG.labels().set(member.vote_lag or 0)
            metrics.CLUSTER_FACT_LAG.labels().set(member.fact_lag or 0)


def clear_metrics() -> None:
    """Clear the member's gauges, so that a node that has left does not trigger cluster alerts."""
    for name, metric in metrics.METRICS.items():
        if metric.kind == "gauge" and name.startswith(("cortex_cluster_", "cortex_consensus_")):
            metric.clear()


def _judge_state(
    roster: Roster, own: RosterEntry, live: Mapping[str, Heartbeat], leader: str | None
) -> tuple[ClusterState, str]:
    if own.removed:
        return "removed", "this node was removed from the cluster; run `cortex cluster leave` to make it a single node"
    if roster.forming:
        joined = f"{len(roster.members)} of {roster.size} members have joined"
        if len(roster.entries) == 1:
            return "forming", f"{joined}; the others join with `cortex cluster join`"
        return "forming", f"{joined}: {describe_waiting(roster)}; facts already sync"
    reachable = f"{len(live)} of {len(roster.members)} members are reachable"
    if not live[own.node].ordering:
        return "no_majority", f"{reachable}: facts work, but voting on this node needs an etcd majority"
    if len(live) < len(roster.members):
        return "degraded", f"{reachable}: votes and facts work"
    if not all(beat.ordering for beat in live.values()) or not (leader or roster.etcd_endpoints):
        return "degraded", f"{reachable}: votes and facts work here, but not every member accepts votes"
    return "ok", f"{reachable}: votes and facts work"


def _describe_member(
    member: RosterEntry, contact: PeerContact | None, heartbeats: Sequence[Heartbeat], leader: str | None
) -> ClusterNode:
    if contact is None:
        return ClusterNode(
            node=member.node, role="member", reachable=False, address=member.address, region=member.region
        )
    beat = contact.heartbeat
    deposed = beat.role == "leader" and member.node != leader
    return ClusterNode(
        node=member.node,
        role=beat.role if contact.reachable and not deposed else "member",
        reachable=contact.reachable,
        url=beat.url,
        address=member.address,
        region=member.region,
        version=beat.version,
        applied=beat.applied,
        vote_lag=max(other.votes for other in heartbeats) - beat.votes,
        fact_lag=count_missing_facts(beat, heartbeats),
        seen_at=contact.seen_at,
    )
