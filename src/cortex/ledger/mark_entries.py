"""The names by which marks (`memory/marks.py`) are known in a ledger and in an export."""

ENTRY_KIND = "import"
# How the subject of a mark begins. The id of a real import is a UUIDv7, which begins with a time instead.
PREFIX = "fffffc"
PIN = f"{PREFIX}01"
# The marks of the review queue (`memory/review/DESIGN.md`).
DECISION, PROPOSAL, UNDO_STEP = f"{PREFIX}02", f"{PREFIX}03", f"{PREFIX}04"
# The key of `meta` by which an export says that a fact is pinned. In a stored fact it means nothing.
PIN_EXPORT_KEY = "cortex.pinned"


def select_marked_sql(mark: str, counts: str = "1") -> str:
    """SQL: a query for the ids of the facts that have a mark. `counts` is a condition on its entries (aliased `m`)."""
    return (
        "SELECT lower(hex(substr(max(m.digest), 1, 4))) || substr(m.subject, 9) FROM transactions AS m"
        f" WHERE {is_of_kind_sql(mark)} AND {counts} GROUP BY m.subject HAVING substr(max(m.digest), 25) > zeroblob(8)"
    )


def is_of_kind_sql(mark: str) -> str:
    """SQL: whether an entry (aliased `m`) is such a mark. It is a range of the index on subjects."""
    return f"m.subject > '{mark}' AND m.subject < '{mark}.' AND m.kind = '{ENTRY_KIND}'"
