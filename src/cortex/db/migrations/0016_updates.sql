-- Status, repeats and links to later facts (memory/updates/DESIGN.md). All of it is derived from `revision`, and none of
-- it is in the ledger.

-- Revisions that wait to be compared with their neighbours. task: 4 is fresh, 5 is a backlog.
CREATE TABLE link_queue (
    task        INTEGER NOT NULL,
    revision_id INTEGER NOT NULL,
    PRIMARY KEY (task, revision_id)
) STRICT, WITHOUT ROWID;

-- trait: 1 reports how a task stands, 2 may do so, 3 is boilerplate. Most revisions have no row.
CREATE TABLE revision_trait (
    revision_id INTEGER PRIMARY KEY,
    trait       INTEGER NOT NULL
) STRICT;

-- Facts of one group say the same. `since` orders them: the fact's valid_from, then the rev of its first revision.
CREATE TABLE fact_repeat (
    fact_id  TEXT PRIMARY KEY,
    group_id TEXT NOT NULL,
    since    TEXT NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX fact_repeat_group ON fact_repeat (group_id, since);

-- `later` may update `earlier`; score is the log-odds. In the private file one of the two may be a shared fact, and
-- then `repeats` may say that both say the same.
CREATE TABLE fact_link (
    earlier TEXT NOT NULL,
    later   TEXT NOT NULL,
    score   REAL NOT NULL,
    repeats INTEGER NOT NULL,
    PRIMARY KEY (earlier, later)
) STRICT, WITHOUT ROWID;
CREATE INDEX fact_link_later ON fact_link (later);

-- The vectors of a kept session's commit subjects and sentences, as signed bytes, one after the other.
CREATE TABLE outcome_vector (
    revision_id INTEGER PRIMARY KEY,
    embedder    TEXT NOT NULL,
    codes       BLOB NOT NULL
) STRICT;

-- How far the passes over existing facts have got. A mark instead of queued rows keeps this migration instant.
CREATE TABLE link_progress (
    name  TEXT PRIMARY KEY,
    value ANY NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO link_progress SELECT 'unread_up_to', id FROM revision ORDER BY id DESC LIMIT 1;
INSERT INTO link_progress SELECT 'unlinked_up_to', id FROM revision ORDER BY id DESC LIMIT 1;

-- A briefing reads each type by the facts' own dates, and the sections of documents apart (memory/recall/ranks.py).
CREATE INDEX revision_briefing ON revision (
    project_id, type, (instr(ifnull(key, ''), '#') > 0 AND instr(ifnull(source, ''), '#') > 0), valid_from
);
