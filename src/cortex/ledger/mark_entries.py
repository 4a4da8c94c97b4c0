"""The names by which marks (`memory/marks.py`) are known in a ledger and in an export."""

import hashlib

ENTRY_KIND = "import"
# How the subject of a mark begins. The id of a real import is a UUIDv7, which begins with a time instead.
PREFIX = "fffffc"
PIN = f"{PREFIX}01"
# The marks of the review queue (`memory/review/DESIGN.md`).
DECISION, PROPOSAL, UNDO_STEP = f"{PREFIX}02", f"{PREFIX}03", f"{PREFIX}04"
# The key of `meta` by which an export says that a fact is pinned. In a stored fact it means nothing.
PIN_EXPORT_KEY = "cortex.pinned"
# The same for the review's decisions about a fact (`carried_decisions.py`).
REVIEW_EXPORT_KEY = "cortex.review"

ENDING_DIGITS = 12
# The topics of decisions. That of a dismissed link is the ending of the earlier fact's id, on the later fact.
REVIEWED, KEPT_REPEAT = f"{1:012x}", f"{2:012x}"


def stamp_revision(salt: bytes, valid_until: str | None) -> int:
    """The value of REVIEWED. It survives an undo and renumbering by sync, and says nothing about the text."""
    return int.from_bytes(hashlib.sha256(b"cortex-review/v1" + salt + (valid_until or "").encode()).digest()[:6]) | 1


def select_marked_sql(mark: str, counts: str = "1") -> str:
    """SQL: a query for the ids of the facts that have a mark. `counts` is a condition on its entries (aliased `m`)."""
    return (
        "SELECT lower(hex(substr(max(m.digest), 1, 4))) || substr(m.subject, 9) FROM transactions AS m"
        f" WHERE {is_of_kind_sql(mark)} AND {counts} GROUP BY m.subject HAVING substr(max(m.digest), 25) > zeroblob(8)"
    )


def is_of_kind_sql(mark: str) -> str:
    """SQL: whether an entry (aliased `m`) is such a mark. It is a range of the index on subjects."""
    return f"m.subject > '{mark}' AND m.subject < '{mark}.' AND m.kind = '{ENTRY_KIND}'"
