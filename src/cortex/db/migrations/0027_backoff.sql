-- The back-off of background learning, which all processes share (memory/learned/queue.py).
-- A row has the Unix time at which a debt is paid off: 2 for failed retries, and 1 for the other failed turns.
CREATE TABLE learn_debt (
    id      INTEGER PRIMARY KEY CHECK (id IN (1, 2)),
    ends_at INTEGER NOT NULL
) STRICT;
