-- Tables for the records of `hub_state` (memory/state_records.py). Columns with a list or a map hold JSON.
-- A value that cannot be parsed is left out, but its key stays if the key means something by itself.
-- The part that fills the tables also runs on its own, to read a database that is not migrated or is damaged.

CREATE TEMP VIEW old_record AS SELECT name, value, iif(json_valid(value), value, '{}') AS json FROM hub_state;

-- A database's single values, in at most one row.
CREATE TABLE IF NOT EXISTS main.node_state (
    id                        INTEGER PRIMARY KEY CHECK (id = 1),
    is_private                INTEGER,
    keeps_user                INTEGER,
    keeps_episodes            INTEGER,
    last_ballot               INTEGER,
    unsynced_restore_at       TEXT,
    unchecked_quotes_at       TEXT,
    dismissals_unknown_before TEXT
) STRICT;
INSERT OR IGNORE INTO main.node_state VALUES (
    1,
    (SELECT 1 FROM old_record WHERE name = 'is_private'),
    (SELECT 1 FROM old_record WHERE name = 'keeps_user'),
    (SELECT 1 FROM old_record WHERE name = 'keeps_episodes'),
    (SELECT CAST(value AS INTEGER) FROM old_record WHERE name = 'last_ballot'),
    (SELECT value FROM old_record WHERE name = 'restored'),
    (SELECT value FROM old_record WHERE name = 'unchecked quotes'),
    (SELECT value FROM old_record WHERE name = 'dismissals unknown before')
);

-- On a device: its link to the present hub, in at most one row. `report` is the hub's response, as it was received.
CREATE TABLE IF NOT EXISTS main.hub_link (
    id               INTEGER PRIMARY KEY CHECK (id = 1),
    report           TEXT,
    synced_at        TEXT,
    refusal          TEXT,
    verdict_cursor   TEXT,
    log_owner        TEXT,
    abandoned_origin TEXT,
    abandoned_size   INTEGER
) STRICT;
-- `lost` was `None` or a Python tuple, which is JSON5 once it has square brackets.
WITH lost AS (SELECT '[' || trim(value, '()') || ']' AS pair FROM old_record WHERE name = 'lost')
INSERT OR IGNORE INTO main.hub_link VALUES (
    1,
    (SELECT value FROM old_record WHERE name = 'info' AND json_type(json, '$.have') = 'object'),
    (SELECT value FROM old_record WHERE name = 'synced_at'),
    (SELECT value FROM old_record WHERE name = 'refusal'),
    (SELECT value FROM old_record WHERE name = 'cursor'),
    (SELECT value FROM old_record WHERE name = 'file'),
    (SELECT pair ->> 0 FROM lost WHERE json_valid(pair, 2)),
    (SELECT CAST(pair ->> 1 AS INTEGER) FROM lost WHERE json_valid(pair, 2))
);

CREATE TABLE IF NOT EXISTS main.early_objection (fact_id TEXT PRIMARY KEY, cursor TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.early_objection SELECT substr(name, 11), value FROM old_record WHERE name GLOB 'objection *';

-- On a hub.

CREATE TABLE IF NOT EXISTS main.device (
    key_name  TEXT PRIMARY KEY,
    node      TEXT NOT NULL,
    synced_at TEXT,
    sizes     TEXT NOT NULL,
    refusals  TEXT NOT NULL,
    admitted  TEXT NOT NULL,
    skipped   TEXT NOT NULL,
    unmarked  TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.device
SELECT substr(name, 8), ifnull(json ->> 'node', ''), json ->> 'synced_at', ifnull(json -> 'sizes', '{}'),
    ifnull(json -> 'refusals', '{}'), ifnull(json -> 'admitted', '[]'), ifnull(json -> 'skipped', '[]'),
    ifnull(json -> 'unmarked', '[]')
FROM old_record WHERE name GLOB 'device *';

CREATE TABLE IF NOT EXISTS main.sync_follow_up (
    id       TEXT PRIMARY KEY,
    peer     TEXT NOT NULL,
    versions TEXT NOT NULL,
    imported TEXT NOT NULL,
    awaited  TEXT NOT NULL,
    erased   TEXT NOT NULL,
    ended    TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.sync_follow_up
SELECT substr(name, 11), json ->> 'peer', ifnull(json -> 'versions', '[]'), ifnull(json -> 'imported', '[]'),
    ifnull(json -> 'awaited', '[]'), ifnull(json -> 'erased', '[]'), ifnull(json -> 'ended', '[]')
FROM old_record WHERE name GLOB 'follow-up *';

-- Sharing.

CREATE TABLE IF NOT EXISTS main.shared_lesson (
    private_id  TEXT PRIMARY KEY,
    shared_id   TEXT NOT NULL,
    session_key TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.shared_lesson
SELECT substr(name, 15), substr(value, 1, instr(value || ' ', ' ') - 1), substr(value, instr(value || ' ', ' ') + 1)
FROM old_record WHERE name GLOB 'shared lesson *';

CREATE TABLE IF NOT EXISTS main.protected_revision (
    shared_id TEXT PRIMARY KEY,
    revision  INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.protected_revision
SELECT substr(name, 11), CAST(value AS INTEGER) FROM old_record WHERE name GLOB 'protected *';

-- The records that a restore leaves.

CREATE TABLE IF NOT EXISTS main.carried_dismissal (
    fact_id     TEXT PRIMARY KEY,
    project     TEXT NOT NULL,
    at          TEXT NOT NULL,
    restored_at TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.carried_dismissal
SELECT substr(name, 11), json ->> 'project', json ->> 'at', json ->> 'restored_at'
FROM old_record WHERE name GLOB 'dismissed *';

CREATE TABLE IF NOT EXISTS main.dropped_retraction (private_id TEXT PRIMARY KEY, at TEXT NOT NULL) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.dropped_retraction SELECT substr(name, 11), value FROM old_record WHERE name GLOB 'retracted *';

CREATE TABLE IF NOT EXISTS main.undone_share (
    private_id TEXT,
    shared_id  TEXT,
    at         TEXT NOT NULL,
    PRIMARY KEY (private_id, shared_id)
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.undone_share
SELECT substr(ids, 1, instr(ids, ' ') - 1), substr(ids, instr(ids, ' ') + 1), value
FROM (SELECT substr(name, 14) AS ids, value FROM old_record WHERE name GLOB 'undone share * *');

CREATE TABLE IF NOT EXISTS main.undone_replacement (
    private_id TEXT,
    shared_id  TEXT,
    at         TEXT NOT NULL,
    PRIMARY KEY (private_id, shared_id)
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.undone_replacement
SELECT substr(ids, 1, instr(ids, ' ') - 1), substr(ids, instr(ids, ' ') + 1), value
FROM (SELECT substr(name, 20) AS ids, value FROM old_record WHERE name GLOB 'undone replacement * *');

-- Rows of `forgotten_part` that are set aside.
CREATE TABLE IF NOT EXISTS main.undone_share_hash (
    private_id TEXT,
    mark       BLOB,
    PRIMARY KEY (private_id, mark)
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.undone_share_hash
SELECT substr(old.name, 14), unhex(part.value)
FROM old_record AS old, json_each('[' || replace(json_quote(old.value), ' ', '","') || ']') AS part
WHERE old.name GLOB 'undone marks *' AND part.value <> '';

-- The records of `cortex learn`.

CREATE TABLE IF NOT EXISTS main.learn_run (
    run        TEXT PRIMARY KEY,
    project    TEXT NOT NULL,
    started_at TEXT NOT NULL,
    ended_at   TEXT,
    recipients TEXT NOT NULL,
    sessions   INTEGER NOT NULL,
    facts      INTEGER NOT NULL,
    judged     INTEGER NOT NULL,
    marks      INTEGER NOT NULL,
    tokens     INTEGER NOT NULL,
    failure    TEXT,
    is_daily   INTEGER NOT NULL,
    is_undone  INTEGER NOT NULL,
    refusals   TEXT,
    left_out   TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_run
SELECT substr(name, 11), json ->> 'project', json ->> 'started_at', json ->> 'ended_at',
    ifnull(json -> 'recipients', '[]'), ifnull(CAST(json ->> 'sessions' AS INTEGER), 0),
    ifnull(CAST(json ->> 'facts' AS INTEGER), 0), ifnull(CAST(json ->> 'judged' AS INTEGER), 0),
    ifnull(CAST(json ->> 'marks' AS INTEGER), 0), ifnull(CAST(json ->> 'tokens' AS INTEGER), 0), json ->> 'failure',
    json ->> 'is_daily' IS 1, json ->> 'is_undone' IS 1, json -> 'refusals', ifnull(json -> 'left_out', '[]')
FROM old_record WHERE name GLOB 'learn run *';

CREATE TABLE IF NOT EXISTS main.learn_turn (
    turn       TEXT PRIMARY KEY,
    run        TEXT NOT NULL,
    state      TEXT NOT NULL,
    is_refused INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_turn
SELECT substr(name, 12), ifnull(json ->> 'run', ''), ifnull(json ->> 'state', 'read'), json ->> 'is_refused' IS 1
FROM old_record WHERE name GLOB 'learn turn *';

CREATE TABLE IF NOT EXISTS main.learn_origin (
    fact_id TEXT PRIMARY KEY,
    run     TEXT NOT NULL,
    turn    TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_origin
SELECT substr(name, 12), ifnull(json ->> 'run', ''), ifnull(json ->> 'turn', '')
FROM old_record WHERE name GLOB 'learn fact *';

CREATE TABLE IF NOT EXISTS main.learn_repeat (
    fact_id   TEXT,
    turn      TEXT,
    run       TEXT NOT NULL,
    at        TEXT NOT NULL,
    was_shown INTEGER NOT NULL,
    is_copy   INTEGER NOT NULL,
    PRIMARY KEY (fact_id, turn)
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_repeat
SELECT substr(ids, 1, instr(ids, ' ') - 1), substr(ids, instr(ids, ' ') + 1), json ->> 'run', json ->> 'at',
    json ->> 'was_shown' IS 1, json ->> 'is_copy' IS 1
FROM (SELECT substr(name, 14) AS ids, json FROM old_record WHERE name GLOB 'learn repeat * *');

CREATE TABLE IF NOT EXISTS main.learn_judged (
    fact_id     TEXT PRIMARY KEY,
    run         TEXT NOT NULL,
    recorded_at TEXT NOT NULL,
    is_refused  INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_judged
SELECT substr(name, 14), json ->> 'run', json ->> 'recorded_at', json ->> 'is_refused' IS 1
FROM old_record WHERE name GLOB 'learn judged *';

CREATE TABLE IF NOT EXISTS main.learn_assessment (
    fact_id     TEXT PRIMARY KEY,
    run         TEXT NOT NULL,
    kind        TEXT NOT NULL,
    recorded_at TEXT NOT NULL,
    other       TEXT,
    kept        TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_assessment
SELECT substr(name, 12), json ->> 'run', json ->> 'kind', json ->> 'recorded_at', json ->> 'other',
    ifnull(json -> 'kept', '[]')
FROM old_record WHERE name GLOB 'learn mark *';

CREATE TABLE IF NOT EXISTS main.learn_request (
    code       TEXT PRIMARY KEY,
    run        TEXT NOT NULL,
    project    TEXT NOT NULL,
    printed_at TEXT NOT NULL,
    labels     TEXT NOT NULL,
    tokens     INTEGER NOT NULL,
    since      TEXT,
    clients    TEXT NOT NULL
) STRICT, WITHOUT ROWID;
INSERT OR IGNORE INTO main.learn_request
SELECT substr(name, 15), json ->> 'run', json ->> 'project', json ->> 'printed_at', json -> 'labels',
    CAST(json ->> 'tokens' AS INTEGER), json ->> 'since', ifnull(json -> 'clients', '[]')
FROM old_record WHERE name GLOB 'learn request *';

DROP VIEW old_record;
DROP TABLE main.hub_state;

-- Nothing reads it.
DROP TABLE outcome_vector;
