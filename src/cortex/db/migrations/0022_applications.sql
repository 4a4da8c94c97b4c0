-- Dialogue windows have no vectors of their own (memory/search/dialogue_windows.py). Theirs would keep traces of a
-- neighbour that is erased later. The segments have their sign bits, and are packed again in the background.
DELETE FROM vector_segment WHERE EXISTS (SELECT 1 FROM vector WHERE kind = 2);
DELETE FROM vector WHERE kind = 2;
DELETE FROM vector_sidecar WHERE kind = 2;
DELETE FROM pending WHERE task = 2;

-- Learning in the background (learning/DESIGN.md). These rows are local to a database, and have no text of a user.

CREATE TABLE learn_user (
    project    TEXT PRIMARY KEY,
    -- A counter of the user's messages and edits, and when the last one was stored.
    messages   INTEGER NOT NULL DEFAULT 1,
    message_at TEXT NOT NULL,
    -- The day on which the newest message was sent, which is earlier for an imported history.
    sent_on    TEXT NOT NULL,
    -- Since when a message may be unread. Null once a turn has found none.
    queued_at  TEXT,
    -- The earliest start of the next turn. During a turn, this is the end of its holder's lease.
    turn_at    TEXT NOT NULL DEFAULT '',
    holder     TEXT,
    failures   INTEGER NOT NULL DEFAULT 0,
    -- The tokens spent on the day of the last turn.
    day        TEXT NOT NULL DEFAULT '',
    tokens     INTEGER NOT NULL DEFAULT 0
) STRICT, WITHOUT ROWID;
-- The last two columns let the status count a backlog without reading the table.
CREATE INDEX learn_user_queued ON learn_user (sent_on DESC, turn_at, queued_at, failures) WHERE queued_at IS NOT NULL;

CREATE TABLE learn_day (
    day          TEXT PRIMARY KEY,
    tokens       INTEGER NOT NULL DEFAULT 0,
    daily_tokens INTEGER NOT NULL,
    problems     INTEGER NOT NULL DEFAULT 0,
    last_problem TEXT
) STRICT, WITHOUT ROWID;

INSERT INTO learn_user (project, message_at, sent_on, queued_at)
SELECT p.name, max(r.recorded_at), substr(max(r.valid_from), 1, 10), max(r.recorded_at)
FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id
WHERE p.name GLOB '*/id=*' AND r.thread IS NOT NULL AND iif(json_valid(r.meta), r.meta ->> '$.role', '') = 'user'
GROUP BY p.name;

-- A trigger also sees the messages of a sync, an import or a restore.
CREATE TRIGGER learn_user_wrote AFTER INSERT ON revision
WHEN NEW.thread IS NOT NULL AND iif(json_valid(NEW.meta), NEW.meta ->> '$.role', '') = 'user'
BEGIN
    INSERT INTO learn_user (project, message_at, sent_on, queued_at)
    SELECT name, NEW.recorded_at, substr(NEW.valid_from, 1, 10), NEW.recorded_at FROM project
    WHERE id = NEW.project_id AND name GLOB '*/id=*'
    ON CONFLICT (project) DO UPDATE SET messages = messages + 1, message_at = excluded.message_at,
        sent_on = max(sent_on, excluded.sent_on), queued_at = ifnull(queued_at, excluded.queued_at);
END;
