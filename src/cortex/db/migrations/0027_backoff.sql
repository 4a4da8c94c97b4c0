-- The back-off of background learning, which all processes share (memory/learned/queue.py).
-- Its one row has the Unix time at which the debt of the failed turns is paid off.
CREATE TABLE learn_debt (
    id      INTEGER PRIMARY KEY CHECK (id = 1),
    ends_at INTEGER NOT NULL
) STRICT;
