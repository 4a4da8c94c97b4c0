-- This database's only workspace. `git_folder` is the git common directory. `adopted` is 1 if a query registered it
-- automatically, and 0 if a user did. The root's inode and creation time identify it after a move.
CREATE TABLE workspace (
    name            TEXT NOT NULL,
    root            TEXT NOT NULL,
    git_folder      TEXT,
    project         TEXT NOT NULL,
    workspace_type  TEXT NOT NULL,
    adopted         INTEGER NOT NULL CHECK (adopted IN (0, 1)),
    created_at      TEXT NOT NULL,
    root_identity   TEXT,
    revision        INTEGER NOT NULL
) STRICT;

-- Content that git may not have, by its blob id, compressed with zstd.
CREATE TABLE content (
    oid  TEXT PRIMARY KEY,
    size INTEGER NOT NULL,
    data BLOB NOT NULL
) STRICT;
