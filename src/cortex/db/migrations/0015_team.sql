-- Expiry and attribution of API keys, a hub's devices, and users' decisions about imported text.

-- An API key is refused from this time on. NULL: it does not expire.
ALTER TABLE api_key ADD COLUMN expires_at TEXT;

-- Which API key made the entries first to last of an origin; see ledger/attribution.py. entry_hash is that of the last.
CREATE TABLE attribution (
    seq        INTEGER PRIMARY KEY,
    origin     TEXT NOT NULL,
    first      INTEGER NOT NULL,
    last       INTEGER NOT NULL,
    entry_hash BLOB NOT NULL,
    key_id     TEXT NOT NULL,
    key_name   TEXT NOT NULL,
    synced     INTEGER NOT NULL
) STRICT;
CREATE INDEX attribution_entry ON attribution (origin, last);
-- A signed note with the number of these records and the hash of their chain.
ALTER TABLE file_state ADD COLUMN attribution_head TEXT;

-- 1 from when this member learns that its cluster removed it, until it leaves.
ALTER TABLE member ADD COLUMN removed INTEGER NOT NULL DEFAULT 0;

-- Keyed marks of imported text that was forgotten (memory/import_marks.py). The key is not in this file.
CREATE TABLE forgotten_part (
    mark    BLOB NOT NULL,
    fact_id TEXT NOT NULL,
    PRIMARY KEY (mark, fact_id)
) STRICT, WITHOUT ROWID;

-- An import compares its parts with what was revised or retracted.
CREATE INDEX revision_retired ON revision (project_id, retired_at) WHERE retired_at IS NOT NULL;
