-- One row: the last write to a folder that was committed. A journal with any other id is undone.
CREATE TABLE committed_write (id TEXT NOT NULL) STRICT;
INSERT INTO committed_write VALUES ('');

-- The last version of a path that a tree and a flush target agreed on. `mark` is a FlushMark in JSON.
CREATE TABLE flush_mark (
    tree   INTEGER NOT NULL REFERENCES tree ON DELETE CASCADE,
    target TEXT NOT NULL,
    path   TEXT NOT NULL,
    mark   BLOB NOT NULL,
    PRIMARY KEY (tree, target, path)
) STRICT, WITHOUT ROWID;

CREATE TABLE command (
    name            TEXT PRIMARY KEY,
    command         TEXT NOT NULL,
    timeout_seconds INTEGER NOT NULL,
    allow_remote    INTEGER NOT NULL CHECK (allow_remote IN (0, 1)),
    search_path     TEXT NOT NULL
) STRICT;

-- `run` is a CommandRun in JSON.
CREATE TABLE command_run (
    id  INTEGER PRIMARY KEY AUTOINCREMENT,
    run BLOB NOT NULL
) STRICT;

-- `unit` is '' for a whole file or folder. The last three columns are the clocks when it was taken or renewed.
CREATE TABLE lease (
    token       INTEGER PRIMARY KEY AUTOINCREMENT,
    path        TEXT NOT NULL,
    unit        TEXT NOT NULL,
    mode        TEXT NOT NULL CHECK (mode IN ('shared', 'exclusive')),
    agent       TEXT NOT NULL,
    tree_id     TEXT NOT NULL,
    tree_name   TEXT NOT NULL,
    reason      TEXT NOT NULL,
    ttl_seconds INTEGER NOT NULL,
    boot        TEXT NOT NULL,
    uptime      REAL NOT NULL,
    wall_time   REAL NOT NULL
) STRICT;
