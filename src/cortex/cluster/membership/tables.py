"""What the database records of membership."""

from collections.abc import Sequence

from cortex.base.version import __version__
from cortex.cluster.membership.messages import Heartbeat
from cortex.cluster.membership.roster import Roster, RosterEntry
from cortex.db.connect import Tx, integer
from cortex.ops.node_state.cluster import ClusterNode
from cortex.votes import log as votes_log

# The random end of an origin is enough to tell it from the others.
_ORIGIN_CHARS = 16


def read_cluster_id(tx: Tx) -> str | None:
    """The cluster that this file belongs to."""
    [(cluster,)] = tx.execute("SELECT cluster FROM member")
    return None if cluster is None else str(cluster)


def record_membership(tx: Tx, roster: Roster, own: RosterEntry) -> None:
    """Make this a member's file. The first member is `alone`: it orders votes itself until its file is copied."""
    tx.execute("UPDATE member SET cluster = ?, node = ?, removed = 0", (roster.cluster, own.node))
    tx.execute("DELETE FROM cluster_nodes")
    role = "alone" if own.id == roster.first else "waiting"
    rows = [(member.node, role, member.region) for member in roster.members]
    tx.executemany("INSERT INTO cluster_nodes (node, role, region) VALUES (?, ?, ?)", rows)


def end_local_ordering(tx: Tx) -> None:
    """From now on only etcd orders this file's votes."""
    tx.execute("UPDATE cluster_nodes SET role = 'waiting' WHERE role = 'alone'")


def mark_removed(tx: Tx) -> None:
    """Make every process that uses this file refuse writes and API keys."""
    tx.execute("UPDATE member SET removed = 1 WHERE cluster IS NOT NULL")


def clear_membership(tx: Tx) -> None:
    """Make this the file of a single node."""
    tx.execute("UPDATE member SET cluster = NULL, node = NULL, url = NULL, removed = 0")
    tx.execute("DELETE FROM cluster_nodes")


def record_nodes(tx: Tx, nodes: Sequence[ClusterNode]) -> None:
    """Bring `cluster_nodes` up to date, keeping what was last known of members that were not heard."""
    names = [node.node for node in nodes]
    tx.execute(f"DELETE FROM cluster_nodes WHERE node NOT IN ({', '.join('?' * len(names))})", names)
    tx.executemany(
        """INSERT INTO cluster_nodes (node, url, role, region, applied, seen_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
        ON CONFLICT DO UPDATE SET url = coalesce(?2, url), role = iif(role = 'alone', role, ?3), region = ?4,
            applied = iif(?6 IS NULL, applied, ?5), seen_at = coalesce(?6, seen_at)""",
        [(node.node, node.url, node.role, node.region, node.applied, node.seen_at) for node in nodes],
    )
    tx.execute("UPDATE member SET url = (SELECT url FROM cluster_nodes WHERE node = member.node)")


def count_vote_entries(tx: Tx) -> int:
    """The size of the votes log."""
    log = votes_log.state(tx)
    return 0 if log is None else log.size


def read_progress(tx: Tx, roster: Roster) -> Heartbeat:
    """The part of a heartbeat that the file gives."""
    return Heartbeat(
        roster=roster,
        version=__version__,
        votes=count_vote_entries(tx),
        applied=integer(tx, "SELECT applied FROM member"),
        logs={origin[-_ORIGIN_CHARS:]: size for origin, size in tx.execute("SELECT origin, size FROM vector_clocks")},
    )
