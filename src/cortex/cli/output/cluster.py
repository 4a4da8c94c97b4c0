"""Text output of the commands for clusters, hubs and subscriptions."""

import json
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.output import plain
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, one_line
from cortex.memory.anchors.stored import summarize_records
from cortex.sync.ops.hub.hub_status import HubStatus, describe_lag, describe_problems
from cortex.sync.state.cluster import ClusterNode, ClusterNodes, ClusterStatus, JoinToken, MembershipChange
from cortex.sync.state.devices import describe_device

if TYPE_CHECKING:  # `cortex status` loads this module, and must not load these
    from cortex.sync.ops.cluster.conflicts import ConflictList, ConflictSide, SettledConflict
    from cortex.sync.ops.cluster.peer_probes import ClusterCheck, PeerCheck, Rejoined
    from cortex.sync.ops.hub.hub import HubSynced
    from cortex.sync.ops.hub.skipping import AdmittedEntries
    from cortex.sync.ops.subscriptions.operations import Subscribed, Unsubscribed

_HEADINGS = ("node", "role", "region", "vote lag", "fact lag", "version", "url")


def render_status(status: ClusterStatus, screen: Screen) -> Iterator[str]:
    yield one_line(f"{status.state.replace('_', ' ')}: {status.summary}")
    if status.cluster is not None:
        leader = f", leader {status.leader}" if status.leader else ""
        entries = format_count(status.vote_entries, "entry", "entries")
        yield one_line(f"cluster {status.cluster} as seen by {status.node}{leader}, {entries} in the vote ledger")
        yield from _render_table(status.members)
    if status.conflicts:
        yield f"{format_count(status.conflicts, 'open conflict')}: see `cortex cluster conflicts`"
    yield from (f"warning: {one_line(warning)}" for warning in status.warnings)


def render_nodes(result: ClusterNodes, screen: Screen) -> Iterator[str]:
    yield from _render_table(result.nodes) if result.nodes else ["This node is not in a cluster."]


def render_token(issued: JoinToken, screen: Screen) -> Iterator[str]:
    """Put the token on its own line, so that it is easy to copy."""
    yield one_line(issued.token)
    yield f"  admits {format_count(issued.uses, 'node')} until {one_line(issued.expires_at[:19])}Z:"
    yield "    cortex cluster join --node-id NAME --peers HOST:PORT --token …"
    yield from (f"  {one_line(note)}" for note in issued.notes)


def render_change(change: MembershipChange, screen: Screen) -> Iterator[str]:
    members = f"; members: {', '.join(change.members)}" if change.members else ""
    yield one_line(f"{change.node or 'this node'} {change.change} the cluster {change.cluster}{members}")
    yield from (f"  {one_line(note)}" for note in change.notes)


def _render_table(nodes: Sequence[ClusterNode]) -> Iterator[str]:
    rows = [list(_HEADINGS)]
    for node in nodes:
        role = node.role if node.reachable else "unreachable"
        cells = (node.node, role, node.region, node.vote_lag, node.fact_lag, node.version, node.url)
        rows.append(["-" if cell is None else one_line(str(cell)) for cell in cells])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        yield "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()


def render_conflicts(page: ConflictList, screen: Screen) -> Iterator[str]:
    for conflict in page.conflicts:
        settled = f"  resolved at {conflict.settled_at}" if conflict.settled_at else ""
        yield f"{shorten_id(conflict.fact_id)}  {one_line(conflict.project)}{settled}"
        yield from _render_side("kept ", conflict.kept)
        yield from _render_side("other", conflict.other)
    if page.next:
        yield f"more with --cursor {page.next}"
    if page.open:
        yield (
            f"{format_count(page.open, 'open conflict')}; resolve one with `cortex cluster settle ID --keep kept|other`"
        )
    else:
        yield "no open conflicts"


def _render_side(label: str, side: ConflictSide) -> Iterator[str]:
    yield f"  {label}  {'(retracted) ' if side.retracted else ''}{one_line(side.content)}"
    for name, value in summarize_records(side.fields).items():
        yield f"         {name}: {one_line(json.dumps(value, ensure_ascii=False))}"
    yield f"         by {one_line(side.actor)} at {side.at}, rev {side.rev}"


def render_settled(result: SettledConflict, screen: Screen) -> Iterator[str]:
    fact = result.fact
    yield f"{shorten_id(fact.id)}  {'(retracted) ' if fact.retired_at else ''}{one_line(fact.content)}"
    yield f"resolved {format_count(result.settled, 'conflict')}"


def render_check(report: ClusterCheck, screen: Screen) -> Iterator[str]:
    for peer in report.peers:
        yield one_line(_describe_peer(peer) + (f" ({peer.error})" if peer.error else ""))


def _describe_peer(peer: PeerCheck) -> str:
    return {
        "equal": f"✓ {peer.node} has the same facts",
        "different": (
            f"✗ {peer.node} has the same entries but different facts, including {', '.join(peer.facts)}: run `cortex "
            "ledger verify` on both to see which is wrong"
        ),
        "forked": (
            f"✗ {peer.node} has a different history of {', '.join(peer.forks)} (SPLIT_VIEW): run `cortex cluster "
            "rejoin` on the node whose database was copied"
        ),
        "syncing": f"? {peer.node} is still syncing ({peer.buckets} of 256 digests differ): check again later",
        "unreachable": f"? {peer.node} is unreachable",
    }[peer.state]


def render_rejoined(result: Rejoined, screen: Screen) -> Iterator[str]:
    for log in result.logs:
        yield (
            f"rejoined {one_line(log.origin)}: {format_count(log.stored_again, 'change')} stored again under a new "
            "origin"
        )
    if not result.logs:
        yield "nothing to do: no reachable peer has a different history"
    yield from map(one_line, result.notes)


def render_hub_status(status: HubStatus, screen: Screen) -> Iterator[str]:
    yield from plain.format_pairs(list(_list_status_rows(status)))
    yield from map(one_line, describe_problems(status.forked, status.clock_ahead))
    yield from map(one_line, status.notes)


def render_synced(result: HubSynced, screen: Screen) -> Iterator[str]:
    received = format_count(result.received, "entry", "entries")
    votes = f" and {format_count(result.votes_sent, 'vote')}" if result.votes_sent else ""
    yield f"received {received}, sent {result.sent:,}{votes} in {result.ms / 1_000:.1f} s"
    yield from map(one_line, describe_problems(result.forked, result.clock_ahead, result.votes_refused))
    if result.pending and result.received:
        yield f"{format_count(result.pending, 'text')} not embedded yet: run `cortex embed`, unless a server is running"


def render_admitted(result: AdmittedEntries, screen: Screen) -> Iterator[str]:
    yield from plain.render_fields_except(result, ["unreviewed"])
    if result.unreviewed:
        yield (
            f"warning: this admits {format_count(result.unreviewed, 'change')} to reviewed projects without review,"
            " in your name; to undo them instead, run it again with --skip before the device's next sync"
        )


def _list_status_rows(status: HubStatus) -> Iterator[tuple[str, str]]:
    if status.url is not None:
        yield "hub", status.url + (" (not reachable)" if status.reachable is False else "")
        yield "state", describe_lag(status)
        yield "last sync", status.synced_at or "never"
    elif status.last_error is None:
        yield "hub", "none: set one with `cortex hub set URL --key KEY`"
    if status.last_error is not None:
        yield "last error", one_line(status.last_error)
    for vote in status.votes_refused:
        yield "vote rejected", one_line(f"{shorten_id(vote.fact)} by {vote.agent}: {vote.why}")
    for device in status.device_states:
        yield "device", one_line(describe_device(device))


def render_subscribed(result: Subscribed, screen: Screen) -> Iterator[str]:
    state = result.subscription
    rows = [("copy", state.name), ("source server's key", str(state.key))]
    if result.applied:
        changes = [f"{count:,} {name}" for name, count in structs.asdict(result.changes).items() if count]
        rows += [("changes", ", ".join(changes) or "none"), ("state", state.describe(screen.now))]
    else:
        rows.append(("to be copied", format_count(result.changes.added, "fact")))
    yield from format_pairs((name, one_line(text)) for name, text in rows)
    if state.hint:
        yield f"hint: {one_line(state.hint)}"
    yield from (f"note: {one_line(note)}" for note in result.notes)


def render_unsubscribed(result: Unsubscribed, screen: Screen) -> Iterator[str]:
    verb = "Unsubscribed, and erased" if result.applied else "To be erased:"
    yield f"{verb} {format_count(result.facts, 'fact')} of {one_line(result.name)}"
    yield from (f"note: {one_line(note)}" for note in result.notes)
