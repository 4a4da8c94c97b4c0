-- What a server tells its clones about its restores (ops/node_state/restores.py).

-- One row for each restore. origin names the log that it started, and backup_at is the time of the backup's last entry.
-- is_blind is 1 if the replaced database was missing or damaged, so that later erasures and recalls are unknown.
CREATE TABLE restore (
    origin      TEXT PRIMARY KEY,
    restored_at TEXT NOT NULL,
    backup_at   TEXT NOT NULL,
    is_blind    INTEGER NOT NULL
) STRICT;

-- The revisions that a restore dropped after they had been edited, replaced, ended, retracted or resolved as false.
-- Their authors' clones may still have the text, and must not offer it again.
CREATE TABLE recalled_revision (
    fact_id     TEXT NOT NULL,
    recorded_at TEXT NOT NULL,
    PRIMARY KEY (fact_id, recorded_at)
) STRICT, WITHOUT ROWID;
