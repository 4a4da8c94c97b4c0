-- Content may be compressed against `base`, which has no base itself.
ALTER TABLE content ADD COLUMN base TEXT REFERENCES content DEFERRABLE INITIALLY DEFERRED;
CREATE INDEX content_by_base ON content (base) WHERE base NOT NULL;

-- An immutable mapping from paths to blobs, stored in full or as a delta from `parent`, which is stored in full.
CREATE TABLE listing (
    revision TEXT PRIMARY KEY,
    parent   TEXT REFERENCES listing,
    files    BLOB NOT NULL
) STRICT;

-- A tree is its base plus the latest version of each path. The name of a tree on disk is its root,
-- or '.' for the workspace's own, which may move. Versions before `complete_since` may have been deleted.
CREATE TABLE tree (
    id              INTEGER PRIMARY KEY AUTOINCREMENT,
    name            TEXT NOT NULL UNIQUE,
    kind            TEXT NOT NULL CHECK (kind IN ('disk', 'virtual', 'snapshot', 'source')),
    base            TEXT NOT NULL REFERENCES listing,
    revision        TEXT NOT NULL,
    branch          TEXT,
    git_commit      TEXT,
    origin          TEXT,
    origin_revision TEXT,
    author          TEXT,
    created_at      TEXT NOT NULL,
    complete_since  TEXT NOT NULL
) STRICT;
CREATE INDEX tree_by_origin ON tree (origin_revision);

-- `oid` is NULL for a deletion. A file of the base is number 1 and has no row. `omitted` says why content is missing.
CREATE TABLE version (
    id          INTEGER PRIMARY KEY AUTOINCREMENT,
    tree        INTEGER NOT NULL REFERENCES tree ON DELETE CASCADE,
    path        TEXT NOT NULL,
    number      INTEGER NOT NULL,
    oid         TEXT,
    mode        INTEGER,
    permissions INTEGER,
    size        INTEGER,
    at          TEXT NOT NULL,
    author      TEXT,
    cause       TEXT NOT NULL,
    omitted     TEXT,
    UNIQUE (tree, path, number)
) STRICT;

-- Content that is exempt from pruning.
CREATE TABLE pin (
    owner TEXT NOT NULL,
    oid   TEXT NOT NULL,
    PRIMARY KEY (owner, oid)
) STRICT, WITHOUT ROWID;

-- One row: the number of contents pruned so far, and the time of the last pruning.
CREATE TABLE pruning (
    contents INTEGER NOT NULL,
    at       TEXT
) STRICT;
INSERT INTO pruning VALUES (0, NULL);
