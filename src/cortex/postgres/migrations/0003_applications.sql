-- Learning in the background. The columns are those of SQLite's tables.
CREATE TABLE cortex.learn_user (
    project text COLLATE "C" PRIMARY KEY,
    messages bigint NOT NULL DEFAULT 1,
    message_at text COLLATE "C" NOT NULL,
    sent_on text COLLATE "C" NOT NULL,
    queued_at text COLLATE "C",
    turn_at text COLLATE "C" NOT NULL DEFAULT '',
    holder text,
    failures integer NOT NULL DEFAULT 0,
    day text COLLATE "C" NOT NULL DEFAULT '',
    tokens bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 70);
CREATE INDEX learn_user_queued ON cortex.learn_user (sent_on DESC, turn_at) WHERE queued_at IS NOT NULL;

CREATE TABLE cortex.learn_day (
    day text COLLATE "C" PRIMARY KEY,
    tokens bigint NOT NULL DEFAULT 0,
    daily_tokens bigint NOT NULL,
    problems bigint NOT NULL DEFAULT 0,
    last_problem text
);

INSERT INTO cortex.learn_user (project, message_at, sent_on, queued_at)
SELECT project, changed_at, substr(changed_at, 1, 10), changed_at FROM cortex.chain
WHERE oldest_message_at IS NOT NULL AND changed_at IS NOT NULL;
