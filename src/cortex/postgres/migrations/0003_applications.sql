-- Images are a cache, and were most of the write-ahead log. A crash or a failover now empties their table.
-- It stays logged for logical replication, which cannot carry an unlogged table. Citus needs that to move shards.
DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'citus')
        AND NOT EXISTS (SELECT FROM pg_publication_tables WHERE schemaname = 'cortex' AND tablename = 'image')
    THEN
        -- No host of this format can read the existing images, and ALTER TABLE would copy them all.
        TRUNCATE cortex.image;
        ALTER TABLE cortex.image SET UNLOGGED;
    END IF;
END
$$;

-- The imports into a user's memory, with the columns of SQLite's table. `idx` is the import's entry in the chain,
-- `digest` is a keyed hash of the file, and `name` is empty.
CREATE TABLE cortex.import_run (
    project text COLLATE "C",
    idx bigint,
    id text NOT NULL,
    project_id integer NOT NULL,
    name text NOT NULL,
    format text NOT NULL,
    digest bytea NOT NULL,
    salt bytea NOT NULL,
    position bigint NOT NULL,
    stored bigint NOT NULL,
    duplicates bigint NOT NULL,
    skipped bigint NOT NULL,
    started_at text NOT NULL,
    finished_at text NOT NULL,
    log integer NOT NULL,
    PRIMARY KEY (project, idx)
);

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
