"""A cluster's status, members and tokens on the command line."""

from collections.abc import Iterator, Sequence

from cortex.base.plurals import counted
from cortex.cli.terminal import Screen, one_line
from cortex.ops.node_state.cluster import ClusterNode, ClusterNodes, ClusterStatus, JoinToken, MembershipChange

_HEADINGS = ("node", "role", "region", "vote lag", "fact lag", "version", "url")


def render_status(status: ClusterStatus, screen: Screen) -> Iterator[str]:
    """What works, the members, and what needs attention."""
    yield one_line(f"{status.state.replace('_', ' ')}: {status.summary}")
    if status.cluster is not None:
        leader = f", leader {status.leader}" if status.leader else ""
        entries = counted(status.vote_entries, "entry", "entries")
        yield one_line(f"cluster {status.cluster} as {status.node} sees it{leader}, {entries} in the votes log")
        yield from _render_table(status.members)
    if status.conflicts:
        yield f"{counted(status.conflicts, 'open conflict')}: `cortex cluster conflicts` lists them"
    yield from (f"warning: {one_line(warning)}" for warning in status.warnings)


def render_nodes(listed: ClusterNodes, screen: Screen) -> Iterator[str]:
    """A line for each member."""
    yield from _render_table(listed.nodes) if listed.nodes else ["This node is not in a cluster."]


def render_token(issued: JoinToken, screen: Screen) -> Iterator[str]:
    """The token on a line of its own, so that it can be copied."""
    yield one_line(issued.token)
    yield f"  admits {counted(issued.uses, 'node')} until {one_line(issued.expires_at[:19])}Z:"
    yield "    cortex cluster join --node-id NAME --peers HOST:PORT --token …"
    yield from (f"  {one_line(note)}" for note in issued.notes)


def render_change(change: MembershipChange, screen: Screen) -> Iterator[str]:
    """Who joined or left, and what follows from it."""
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
