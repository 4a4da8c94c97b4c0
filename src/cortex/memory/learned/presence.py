"""A check for records of `cortex learn` that does not import their types."""

from cortex.db.connect import Tx, query_value

_ANY_RECORD = "SELECT 1 FROM hub_state WHERE name > 'learn ' AND name < 'learn!' LIMIT 1"


def has_records(tx: Tx) -> bool:
    """Check whether `cortex learn` has written to a database. Only a private one has records."""
    return tx.table_exists("main", "hub_state") and query_value(tx, _ANY_RECORD) is not None
