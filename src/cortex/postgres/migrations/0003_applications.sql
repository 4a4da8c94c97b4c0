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
