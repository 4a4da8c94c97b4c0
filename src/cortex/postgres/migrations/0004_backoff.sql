-- The back-off of background learning. The columns are those of SQLite's table.
CREATE TABLE cortex.learn_debt (
    id integer PRIMARY KEY CHECK (id IN (1, 2)),
    ends_at bigint NOT NULL
);
