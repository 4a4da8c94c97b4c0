-- All of this data is derived. The database is reset when this schema or the code that fills it changes.

-- `generation` changes when blobs are deleted, which tells other processes to drop the row ids that they hold.
-- Vectors are kept when `version` changes, as long as `text_version` is the same.
CREATE TABLE state (
    version      TEXT NOT NULL,
    text_version TEXT NOT NULL,
    generation   INTEGER NOT NULL,
    collected_at INTEGER NOT NULL
) STRICT;

-- `path_language` is the language that the file name implies, or '' if a #! line decides. `language` is the result.
CREATE TABLE blob (
    id            INTEGER PRIMARY KEY AUTOINCREMENT,
    oid           BLOB NOT NULL,
    path_language TEXT NOT NULL,
    language      TEXT,
    size          INTEGER NOT NULL,
    lines         INTEGER NOT NULL,
    unit_count    INTEGER NOT NULL,
    error_line    INTEGER,
    skip_reason   TEXT,
    skip_detail   TEXT NOT NULL,
    unused_since  INTEGER,
    UNIQUE (oid, path_language)
) STRICT;

-- Both columns are compressed with zstd.
CREATE TABLE parsed (
    blob  INTEGER PRIMARY KEY REFERENCES blob ON DELETE CASCADE,
    units BLOB NOT NULL,
    form  BLOB NOT NULL
) STRICT;

-- The names that a blob defines and mentions; the rowid is the blob's id. See names.py.
CREATE VIRTUAL TABLE name USING fts5(tokens, content='', contentless_delete=1, detail=none, tokenize='ascii');
CREATE VIRTUAL TABLE name_count USING fts5vocab(name, row);
CREATE VIRTUAL TABLE name_instance USING fts5vocab(name, instance);

-- The last scanned state of a folder, as differences from the commit `base` (or from an empty tree if NULL).
CREATE TABLE tree (
    id       INTEGER PRIMARY KEY,
    root     TEXT NOT NULL UNIQUE,
    base     TEXT,
    revision TEXT NOT NULL,
    seen_at  INTEGER NOT NULL
) STRICT;

CREATE TABLE tree_fingerprints (
    tree         INTEGER PRIMARY KEY REFERENCES tree ON DELETE CASCADE,
    fingerprints BLOB NOT NULL
) STRICT;

-- `oid` is NULL for a deleted file. `previous` is the blob before the latest change.
CREATE TABLE entry (
    tree     INTEGER NOT NULL REFERENCES tree ON DELETE CASCADE,
    path     TEXT NOT NULL,
    oid      TEXT,
    mode     INTEGER,
    previous TEXT,
    PRIMARY KEY (tree, path)
) STRICT, WITHOUT ROWID;

-- Cached rankings for the code map. See answers/overview.py.
CREATE TABLE ranking (
    id          INTEGER PRIMARY KEY,
    revision    TEXT NOT NULL UNIQUE,
    definitions BLOB NOT NULL
) STRICT;

-- Search; see search/DESIGN.md. `records` has one fixed-size record for each symbol.
CREATE TABLE search_blob (
    blob    INTEGER PRIMARY KEY REFERENCES blob ON DELETE CASCADE,
    records BLOB NOT NULL
) STRICT;

-- The terms of each symbol. The rowid combines the blob's id and the symbol's ordinal.
CREATE VIRTUAL TABLE word USING fts5(
    tokens, content='', contentless_delete=1, detail=none, tokenize="ascii tokenchars '!#'"
);
CREATE VIRTUAL TABLE word_instance USING fts5vocab(word, instance);

-- `key` is the hash of the embedded text, and `vector` has one signed byte for each dimension.
CREATE TABLE text_vector (
    id     INTEGER PRIMARY KEY AUTOINCREMENT,
    key    INTEGER NOT NULL,
    model  TEXT NOT NULL,
    vector BLOB NOT NULL,
    UNIQUE (key, model)
) STRICT;

-- The commits that a search has read. `paths` is a JSON list of the changed files. See search/history.py.
CREATE TABLE git_commit (
    id         INTEGER PRIMARY KEY,
    oid        BLOB NOT NULL UNIQUE,
    subject    TEXT NOT NULL,
    paths      TEXT NOT NULL,
    term_count INTEGER NOT NULL
) STRICT;

-- The terms of each subject. The rowid is the commit's id.
CREATE VIRTUAL TABLE commit_word USING fts5(tokens, content='', columnsize=0, detail=none, tokenize='ascii');
