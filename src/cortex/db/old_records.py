"""Reading the state of a database from before schema 29, which kept all of it in the table `hub_state`."""

import re

from cortex.db.connect import Tx, query_integer

_SCHEMA = 29
OLD_TABLE = "hub_state"
CREATE_OLD_TABLE = f"CREATE TEMP TABLE {OLD_TABLE} (name TEXT, value TEXT)"


def locate_records(tx: Tx) -> str:
    """Return the schema that has the tables of state. A database that is not migrated gets temporary ones.

    Hooks and other readers do not migrate, but must still know, for example, which facts are private.
    """
    if tx.table_exists("main", "node_state"):
        return "main"
    with tx:  # one snapshot, as another process may be migrating
        if query_integer(tx, "PRAGMA user_version") >= _SCHEMA:
            return "main"
        if not tx.table_exists("temp", "node_state"):
            if not tx.table_exists("main", OLD_TABLE):
                tx.execute(CREATE_OLD_TABLE)
            convert_records(tx, "temp")
    return "temp"


def convert_records(tx: Tx, schema: str) -> None:
    """Copy the rows of the old table into the tables of `schema`, with the migration's own statements."""
    tx.execute(_read_statements().replace(" main.", f" {schema}."))


def list_new_tables() -> set[str]:
    return set(re.findall(r" main\.(\w+)", _read_statements()))


def _read_statements() -> str:
    from cortex.db.migrate import load_migrations  # hooks rarely need it

    return load_migrations()[_SCHEMA - 1].sql.partition("DROP TABLE")[0]
