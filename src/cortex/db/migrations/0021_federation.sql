-- Every `cortex project include` and its removals. memory/includes.py derives the present rules from them.
CREATE TABLE project_include (
    set_at      TEXT NOT NULL,
    pattern     TEXT NOT NULL,
    project     TEXT NOT NULL,
    is_included INTEGER NOT NULL,
    set_by      TEXT NOT NULL,
    PRIMARY KEY (set_at, pattern, project)
) STRICT, WITHOUT ROWID;

-- Subscriptions (memory/subscriptions/DESIGN.md).

-- The publisher's proof for the latest revision of each copied fact. Only the subscribing machine has these rows.
CREATE TABLE subscribed_fact (
    fact_id   TEXT PRIMARY KEY,
    project   TEXT NOT NULL,
    -- The fact's id at the publisher, and the stamp that changes with its revision or its labels.
    remote_id TEXT NOT NULL,
    stamp     TEXT NOT NULL,
    leaf      TEXT NOT NULL,
    -- The hashes of the Merkle path, the checkpoint, and the key that verifies it.
    path      BLOB NOT NULL,
    note      TEXT NOT NULL,
    vkey      TEXT NOT NULL,
    -- The two inputs of the leaf's digest that differ in the copy.
    salt      TEXT NOT NULL,
    meta      TEXT
) STRICT;
CREATE INDEX subscribed_fact_project ON subscribed_fact (project, remote_id, stamp, fact_id);

-- A restore or a peer may erase a copied fact too.
CREATE TRIGGER subscribed_fact_erased AFTER UPDATE OF erased_at ON fact
BEGIN
    DELETE FROM subscribed_fact WHERE fact_id = NEW.id;
END;

CREATE INDEX fact_erased ON fact (project_id, erased_at) WHERE erased_at IS NOT NULL;

-- A JSON array with the patterns of the projects that an API key or a grant may only read.
ALTER TABLE api_key ADD COLUMN read_projects TEXT;
-- The number of changes to `read_projects`. Of two copies of a key, the one with more changes applies.
ALTER TABLE api_key ADD COLUMN read_changes INTEGER NOT NULL DEFAULT 0;
