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
