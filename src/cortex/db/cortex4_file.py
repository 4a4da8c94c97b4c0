"""Detection of CORTEX 4 databases, which need `cortex migrate` before they can be used."""

from cortex.db.connect import APPLICATION_ID, Tx, query_integer
from cortex.errors import Invalid


def is_cortex4(tx: Tx) -> bool:
    columns = "SELECT count(*) FROM pragma_table_info('facts') WHERE name IN ('id', 'content', 'fact_type')"
    return query_integer(tx, "PRAGMA application_id") != APPLICATION_ID and query_integer(tx, columns) == 3


def make_migration_error(path: str) -> Invalid:
    """Build the error for a CORTEX 4 database. The message repeats the command because logs omit hints."""
    import shlex  # every hook imports this module

    return Invalid(
        f"{path} is a CORTEX 4 database and needs `cortex migrate`",
        f"`cortex migrate --db {shlex.quote(path)}` converts its facts, agents and votes, and keeps a copy",
        reason="unreadable_database",
    )
