"""The mirror's tables in SurrealDB, and the SurrealQL that changes them. All data is bound as parameters."""

from typing import Any, NamedTuple

from cortex.backup.mirror.protocol import EDGE_TABLES, NODE_TABLES, SurrealConnection
from cortex.errors import Conflict

# Increase this number when the record format changes. Every mirror is then rebuilt.
FORMAT = 1
TABLES = (*NODE_TABLES, *EDGE_TABLES, "cortex_mirror")

OWN_MARK = "Kept by Cortex"
_OWN_COMMENT = f"COMMENT '{OWN_MARK}'"

# Sending a batch twice is harmless. The IF rejects a batch that timed out and then arrives after a later one.
# UPSERT cannot create an edge, and SurrealDB 3 cannot insert one that the same transaction has deleted.
WRITE_BATCH = """
BEGIN;
LET $state = (SELECT * FROM ONLY cortex_mirror:state);
IF $state.writer != $writer OR $state.batch < $confirmed OR $state.batch > $batch {
    THROW 'the mirror was changed from elsewhere, or the endpoints do not serve the same database'
};
DELETE $deleted;
FOR $node IN $nodes { UPSERT $node.id CONTENT $node RETURN NONE };
FOR $edge IN $edges {
    IF record::exists($edge.id) { UPDATE $edge.id CONTENT $edge RETURN NONE } ELSE { INSERT RELATION $edge RETURN NONE }
};
UPDATE cortex_mirror:state SET batch = $batch, written_at = time::now() RETURN NONE;
COMMIT;
"""

RESET_TABLES = "\n".join(
    [
        "BEGIN;",
        # This table is never removed: SurrealDB 3 would drop the new state together with the old table.
        f"DEFINE TABLE IF NOT EXISTS cortex_mirror TYPE NORMAL SCHEMALESS {_OWN_COMMENT};",
        "LET $state = (SELECT * FROM ONLY cortex_mirror:state);",
        "IF $state.writer = $writer AND $state.batch > $batch { THROW 'outdated reset' };",
        *(f"REMOVE TABLE IF EXISTS {table};" for table in (*NODE_TABLES, *EDGE_TABLES)),
        *(
            f"DEFINE TABLE {table} TYPE {'RELATION' if table in EDGE_TABLES else 'NORMAL'} SCHEMALESS {_OWN_COMMENT};"
            for table in (*NODE_TABLES, *EDGE_TABLES)
        ),
        f"UPSERT cortex_mirror:state SET writer = $writer, batch = $batch, format = {FORMAT};",
        "COMMIT;",
    ]
)


class MirrorHead(NamedTuple):
    """The mirror's last writer and batch number. `is_intact` is true if all tables exist in the current format."""

    writer: str | None
    batch: int
    is_intact: bool


def read_head(connection: SurrealConnection) -> MirrorHead:
    """Read the mirror's state. Raises Conflict if a table that Cortex did not create has one of the mirror's names."""
    (info,) = connection.query("INFO FOR DB", {})
    present = {name: definition for name, definition in info["tables"].items() if name in TABLES}
    if foreign := sorted(name for name, definition in present.items() if _OWN_COMMENT not in definition):
        raise Conflict(
            f"the SurrealDB database has conflicting tables that Cortex did not create: {', '.join(foreign)}",
            "set surreal.database to another database, or remove these tables",
        )
    # SurrealDB 3 refuses to read a table that does not exist.
    states = connection.query("SELECT * FROM cortex_mirror:state", {})[0] if "cortex_mirror" in present else []
    state: dict[str, Any] = states[0] if states else {}
    is_intact = len(present) == len(TABLES) and state.get("format") == FORMAT
    return MirrorHead(state.get("writer"), state.get("batch", 0), is_intact)


def has_foreign_definitions(connection: SurrealConnection, namespace: str, database: str) -> bool:
    """Check whether the engine holds a namespace, database, table, function or user that Cortex did not create."""
    own = {"namespaces": {namespace}, "databases": {database}, "tables": set(TABLES)}
    return any(
        set(names) - own.get(kind, set())
        for level in connection.query("INFO FOR ROOT; INFO FOR NS; INFO FOR DB", {})
        for kind, names in level.items()
        if kind not in {"compatibility", "config", "nodes", "system"}
    )
