"""Text output of a cluster's status, members and join tokens."""

from collections.abc import Iterator, Sequence

from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, one_line
from cortex.sync.state.cluster import ClusterNode, ClusterNodes, ClusterStatus, JoinToken, MembershipChange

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
