"""The time at which a fact was last stated.

A repeat is a mark (`marks.py`). A revision would begin a new tally, and could win against another machine's edit.
"""

from cortex.ledger.mark_entries import REPEATED

MARKS_OF_FACT = f"FROM transactions WHERE subject = '{REPEATED}' || substr({{}}, 9)"
# The last repeat of revision `r`, or NULL. The mark's value is in microseconds, and SQLite reads hexadecimal as JSON5.
REPEATED_AT = (
    "(SELECT min(ts, strftime('%FT%T', us / 1000000, 'unixepoch') || printf('.%06dZ', us % 1000000)) FROM"
    f" (SELECT ts, ('0x' || hex(substr(digest, 25))) ->> '$' AS us {MARKS_OF_FACT.format('r.fact_id')}"
    " AND ts < ifnull(r.retired_at, '~') ORDER BY ts DESC, digest DESC LIMIT 1))"
)
# The same as `Fact.stated_at`.
STATED_AT = f"max(r.valid_from, ifnull({REPEATED_AT}, ''))"
