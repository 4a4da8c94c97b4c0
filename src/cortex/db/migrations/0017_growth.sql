-- Two indexes have keys in no order, so that a commit wrote more of their pages the larger they were. Each gets a first
-- column that keeps new entries together (db/DESIGN.md). Neither column is in the ledger, and any value is valid.

-- is_recent is 1 until a revision's fingerprint moves to the others.
ALTER TABLE revision ADD COLUMN is_recent INTEGER NOT NULL DEFAULT 0;
DROP INDEX revision_fingerprint;
CREATE INDEX revision_fingerprint ON revision (is_recent = 1, fingerprint) WHERE retired_at IS NULL;

-- Facts that got their tails at about the same time share a group. A lookup by tail tries each group.
ALTER TABLE fact ADD COLUMN tail_group INTEGER NOT NULL DEFAULT 0;
DROP INDEX fact_tail;
CREATE INDEX fact_tail ON fact (tail_group, tail) WHERE tail <> '';
CREATE VIEW fact_by_tail AS
WITH RECURSIVE used (tail_group) AS (
    SELECT min(tail_group) FROM fact WHERE tail <> ''
    UNION ALL
    SELECT (SELECT min(tail_group) FROM fact WHERE tail <> '' AND tail_group > used.tail_group)
    FROM used WHERE tail_group IS NOT NULL
)
SELECT f.id, f.tail, f.project_id, f.erased_at
FROM used CROSS JOIN fact AS f INDEXED BY fact_tail ON f.tail_group = used.tail_group WHERE f.tail <> '';

-- Every occurrence of every word in the text indexes (memory/search/scoped_bm25.py). These tables store nothing.
CREATE VIRTUAL TABLE revision_fts_instance USING fts5vocab (revision_fts, instance);
CREATE VIRTUAL TABLE window_fts_instance USING fts5vocab (window_fts, instance);
