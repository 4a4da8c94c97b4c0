"""The database tables that record cluster membership."""

from collections.abc import Sequence

from cortex.base.version import __version__
from cortex.db.connect import Tx, query_integer
from cortex.sync.membership.messages import Heartbeat
from cortex.sync.membership.roster import Roster, RosterEntry
from cortex.sync.state.cluster import ClusterNode
from cortex.trust.votes import log as votes_log

# An origin's random suffix is enough to identify it.
_ORIGIN_CHARS = 16


def read_cluster_id(tx: Tx) -> str | None:
    [(cluster,)] = tx.execute("SELECT cluster FROM member")
    return None if cluster is None else str(cluster)


def record_membership(tx: Tx, roster: Roster, own: RosterEntry) -> None:
    """Mark the database as a member's.

    The first member gets the role `alone`, and orders votes itself until another node takes a snapshot of it.
    """
    tx.execute("UPDATE member SET cluster = ?, node = ?, removed = 0", (roster.cluster, own.node))
    tx.execute("DELETE FROM cluster_nodes")
    role = "alone" if own.id == roster.first else "waiting"
    rows = [(member.node, role, member.region) for member in roster.members]
    tx.executemany("INSERT INTO cluster_nodes (node, role, region) VALUES (?, ?, ?)", rows)


def end_local_ordering(tx: Tx) -> None:
    """End local ordering, so that only etcd orders this database's votes from now on."""
    tx.execute("UPDATE cluster_nodes SET role = 'waiting' WHERE role = 'alone'")


def mark_removed(tx: Tx) -> None:
    """Make every process that uses this database reject writes and API keys."""
    tx.execute("UPDATE member SET removed = 1 WHERE cluster IS NOT NULL")


def clear_membership(tx: Tx) -> None:
    tx.execute("UPDATE member SET cluster = NULL, node = NULL, url = NULL, removed = 0")
    tx.execute("DELETE FROM cluster_nodes")


def record_nodes(tx: Tx, nodes: Sequence[ClusterNode]) -> None:
    """Update `cluster_nodes`, keeping the last known values for members that sent no heartbeat."""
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
    log = votes_log.read_state(tx)
    return 0 if log is None else log.size


def read_progress(tx: Tx, roster: Roster) -> Heartbeat:
    return Heartbeat(
        roster=roster,
        version=__version__,
        votes=count_vote_entries(tx),
        applied=query_integer(tx, "SELECT applied FROM member"),
        logs={origin[-_ORIGIN_CHARS:]: size for origin, size in tx.execute("SELECT origin, size FROM vector_clocks")},
    )
