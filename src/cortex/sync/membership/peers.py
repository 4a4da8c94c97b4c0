"""A running member's roster, and the last heartbeat from each member."""

import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cortex.base import metrics, times
from cortex.errors import CortexError, Forbidden, Unauthenticated
from cortex.sync.membership.client import MemberClient
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.messages import Heartbeat, decode_message
from cortex.sync.membership.roster import Roster, RosterEntry
from cortex.sync.state.cluster import ClusterNode, ClusterState, ClusterStatus

HEARTBEAT_TIMEOUT_SECONDS = 2
# A member with no heartbeat for this long counts as unreachable.
SILENCE_SECONDS = 5

logger = logging.getLogger("cortex.cluster")


@dataclass
class PeerContact:
    """A member's last heartbeat, with its arrival time on the wall clock and on the monotonic clock."""

    heartbeat: Heartbeat
    seen_at: str
    received: float
    failed: bool = False

    @property
    def reachable(self) -> bool:
        """True if the heartbeat is recent and no call has failed since."""
        return not self.failed and time.monotonic() - self.received < SILENCE_SECONDS


class PeerDirectory:
    """The roster, and the contacts by member id."""

    def __init__(self, folder: MemberFolder) -> None:
        self.folder = folder
        self.roster = folder.read_roster()
        self.contacts: dict[str, PeerContact] = {}
        # The refusal of each member whose last response showed another protocol, by member id.
        self.mismatches: dict[str, CortexError] = {}
        self._own_id = folder.read_own_id()
        self.client = MemberClient(folder)

    @property
    def own(self) -> RosterEntry:
        return self.roster.get_entry(self._own_id)

    def list_others(self) -> list[RosterEntry]:
        """Return the other members, reachable ones first. A removed member has none."""
        others = [] if self.own.removed else [member for member in self.roster.members if member.id != self._own_id]
        return sorted(others, key=lambda member: not self.is_reachable(member))

    def is_reachable(self, member: RosterEntry) -> bool:
        return member.id in self.contacts and self.contacts[member.id].reachable

    def authenticate(self, member_id: str | None) -> RosterEntry:
        """Return the member with this id.

        Forbidden is raised only for removed members, because that error is how they learn of their removal.
        """
        entry = next((entry for entry in self.roster.entries if entry.id == member_id), None)
        if entry is None:
            raise Unauthenticated(f"{self.own.node} does not recognize this node as a member")
        if entry.removed and entry.id != self._own_id:
            raise Forbidden(f"{entry.node} was removed from the cluster", "run `cortex cluster leave` on it")
        return entry

    def save_roster(self, roster: Roster) -> None:
        if roster != self.roster:
            self.folder.write_roster(roster)
            self.roster = roster
            logger.info("the members are now %s", ", ".join(member.node for member in roster.members))

    def record_heartbeat(self, member: RosterEntry, heartbeat: Heartbeat) -> None:
        self.mismatches.pop(member.id, None)
        self.contacts[member.id] = PeerContact(heartbeat, times.now(), time.monotonic())
        self.save_roster(self.roster.merge(heartbeat.roster))

    async def send_heartbeat(self, member: RosterEntry, own: Heartbeat) -> Heartbeat | None:
        """Send this member's heartbeat and return the response. On failure, record that and return None."""
        try:
            response = await self.client.call(member, "heartbeat", own, HEARTBEAT_TIMEOUT_SECONDS)
            return decode_message(response, Heartbeat)
        except Forbidden:
            self.save_roster(self.roster.remove_member(self.own))
        except CortexError as error:
            if error.reason == "protocol_mismatch":
                self.mismatches[member.id] = error
            contact = self.contacts.get(member.id)
            if contact is not None and not contact.failed:
                contact.failed = True
                logger.warning("%s", error.message)
        return None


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
