-- A virtual session's files are the stored tree `tree`; those of the others are in `folder`. `write` and `read` are
-- lists of globs in JSON. The state "expired" is not stored: it follows from `expires_at`.
CREATE TABLE session (
    id            INTEGER PRIMARY KEY AUTOINCREMENT,
    name          TEXT NOT NULL UNIQUE,
    agent         TEXT NOT NULL,
    purpose       TEXT NOT NULL,
    kind          TEXT NOT NULL CHECK (kind IN ('virtual', 'folder', 'adopted')),
    state         TEXT NOT NULL CHECK (state IN ('active', 'merging', 'merged', 'abandoned')),
    isolation     TEXT NOT NULL CHECK (isolation IN ('snapshot', 'read_committed', 'serializable')),
    write         TEXT NOT NULL,
    read          TEXT NOT NULL,
    target        TEXT NOT NULL,
    target_branch TEXT,
    folder        TEXT,
    branch        TEXT,
    ttl_seconds   INTEGER NOT NULL,
    started_at    TEXT NOT NULL,
    expires_at    TEXT NOT NULL,
    ended_at      TEXT,
    tree          INTEGER UNIQUE REFERENCES tree ON DELETE CASCADE
) STRICT;
CREATE INDEX session_by_folder ON session (folder) WHERE folder NOT NULL;

-- Finds the sessions that changed a file without looking at the others.
CREATE INDEX version_by_path ON version (path);

-- The files that a session read through Cortex. `outdated` is 1 once an update has changed the file.
CREATE TABLE session_read (
    session  INTEGER NOT NULL REFERENCES session ON DELETE CASCADE,
    path     TEXT NOT NULL,
    outdated INTEGER NOT NULL CHECK (outdated IN (0, 1)),
    PRIMARY KEY (session, path)
) STRICT, WITHOUT ROWID;

CREATE TABLE session_resolution (
    session  INTEGER NOT NULL REFERENCES session ON DELETE CASCADE,
    conflict TEXT NOT NULL,
    path     TEXT NOT NULL,
    choice   TEXT NOT NULL,
    author   TEXT NOT NULL,
    text     TEXT,
    PRIMARY KEY (session, conflict)
) STRICT;

-- `record` is a SessionMergeRecord in JSON.
CREATE TABLE session_merge (
    id      INTEGER PRIMARY KEY,
    session INTEGER NOT NULL REFERENCES session ON DELETE CASCADE,
    record  BLOB NOT NULL
) STRICT;
CREATE INDEX session_merge_by_session ON session_merge (session);
