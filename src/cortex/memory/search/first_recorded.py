"""The time at which a fact was first recorded, which for an imported fact is the time in the source database.

Ranking uses this time, so that a restored database gives the same results as the original. Callers control `meta`, so
the time in it is validated and can only make a fact older.
"""

_EARLIEST = "1971-01-01T00:00:00.000000Z"

# An SQL expression on a revision aliased `r`.
FIRST_RECORDED = (
    f"min(r.recorded_at, ifnull(max('{_EARLIEST}',"
    " strftime('%Y-%m-%dT%H:%M:%fZ', r.meta ->> '$.imported.recorded_at')), r.recorded_at))"
)
