"""The mirror's tables in SurrealDB, and the SurrealQL that changes them. All data is bound as parameters."""

from typing import Any, NamedTuple

from cortex.backup.mirror.protocol import SurrealConnection
from cortex.backup.mirror.records import EDGE_TABLES, NODE_TABLES
from cortex.errors import Conflict

# Increase this number when the record format changes. Every mirror is then rebuilt.
FORMAT = 1
TABLES = (*NODE_TABLES, *EDGE_TABLES, "cortex_mirror")

_OWN_COMMENT = "COMMENT 'Kept by Cortex'"

# Sending a batch twice is harmless. The IF rejects a batch that timed out and then arrives after a later one.
WRITE_BATCH = """
BEGIN;
LET $state = (SELECT * FROM ONLY cortex_mirror:state);
IF $state.writer != $writer OR $state.batch < $confirmed OR $state.batch > $batch {
    THROW 'the mirror was changed from elsewhere, or the endpoints do not serve the same database'
};
DELETE $deleted;
FOR $node IN $nodes { UPSERT $node.id CONTENT $node RETURN NONE };
INSERT RELATION $edges RETURN NONE;
UPDATE cortex_mirror:state SET batch = $batch, written_at = time::now() RETURN NONE;
COMMIT;
"""

RESET_TABLES = "\n".join(
    [
        "BEGIN;",
        "IF cortex_mirror:state.writer = $writer AND cortex_mirror:state.batch > $batch { THROW 'outdated reset' };",
        *(f"REMOVE TABLE IF EXISTS {table};" for table in TABLES),
        *(
            f"DEFINE TABLE {table} TYPE {'RELATION' if table in EDGE_TABLES else 'NORMAL'} SCHEMALESS {_OWN_COMMENT};"
            for table in TABLES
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
    info, states = connection.query("INFO FOR DB; SELECT * FROM cortex_mirror:state", {})
    present = {name: definition for name, definition in info["tables"].items() if name in TABLES}
    if foreign := sorted(name for name, definition in present.items() if _OWN_COMMENT not in definition):
        raise Conflict(
            f"the SurrealDB database has conflicting tables that Cortex did not create: {', '.join(foreign)}",
            "set surreal.database to another database, or remove these tables",
        )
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
        if kind not in {"nodes", "system"}
    )
