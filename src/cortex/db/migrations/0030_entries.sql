-- The document that each imported revision came from. `hash` is the revision's fingerprint, by which an unchanged entry
-- finds its fact. Triggers keep the table in step, so it also covers the revisions of a sync or a restore.
CREATE TABLE entry (
    fact_id     TEXT NOT NULL,
    revision_id INTEGER NOT NULL,
    document    TEXT NOT NULL,
    project_id  INTEGER NOT NULL,
    hash        INTEGER NOT NULL,
    PRIMARY KEY (fact_id, revision_id, document)
) STRICT, WITHOUT ROWID;
CREATE INDEX entry_document ON entry (project_id, document, hash);

-- A section names its document in both its key and its source, up to the last `#`. Other entries list theirs in `meta`.
CREATE VIEW named_entry AS
SELECT r.fact_id, r.id AS revision_id, name.value AS document, r.project_id, r.fingerprint AS hash
FROM revision AS r CROSS JOIN json_each(CASE
    WHEN instr(r.source, '#') > 1 AND instr(r.key, rtrim(r.source, replace(r.source, '#', ''))) = 1
    THEN json_array(substr(r.source, 1, length(rtrim(r.source, replace(r.source, '#', ''))) - 1))
    WHEN instr(r.meta, '"cortex.import"') AND json_valid(r.meta) THEN r.meta -> '$."cortex.import".files'
END) AS name
WHERE name.type = 'text';

CREATE TRIGGER entry_added AFTER INSERT ON revision
WHEN instr(NEW.key, '#') OR instr(NEW.meta, '"cortex.import"')
BEGIN
    INSERT OR IGNORE INTO entry SELECT * FROM named_entry WHERE revision_id = NEW.id;
END;

CREATE TRIGGER entry_moved AFTER UPDATE OF project_id, fingerprint ON revision
BEGIN
    UPDATE entry SET project_id = iif(project_id = OLD.project_id, NEW.project_id, project_id), hash = NEW.fingerprint
    WHERE fact_id = OLD.fact_id AND revision_id = OLD.id;
END;

CREATE TRIGGER entry_erased AFTER DELETE ON revision
BEGIN
    DELETE FROM entry WHERE fact_id = OLD.fact_id AND revision_id = OLD.id;
END;

INSERT OR IGNORE INTO entry SELECT * FROM named_entry;

-- The facts of exports and of the first releases name no document, so they are found once through the ledger. Only a run's
-- first batch has a ledger entry. Its author's facts up to the end of the run are its other batches, provided that their
-- number fits. If it does not, something else was stored meanwhile, and the source must fit.
WITH run AS MATERIALIZED (
    SELECT i.id, i.project_id, i.name, i.stored, i.log, i.idx, t.batch, t.actor, ifnull(
        (SELECT later.idx FROM transactions AS later WHERE later.log = i.log AND later.idx > i.idx
            AND later.ts > ifnull(i.finished_at, '') ORDER BY later.idx LIMIT 1),
        1 << 62
    ) AS end_idx
    FROM import_run AS i CROSS JOIN transactions AS t ON t.log = i.log AND t.idx = i.idx
    WHERE i.stored > 0 AND i.name <> '' AND i.format NOT LIKE 'cortex-markdown:%'
), stored AS (
    SELECT r.fact_id, r.id, run.name, run.project_id, r.fingerprint,
        r.idx < run.idx OR count(*) OVER (PARTITION BY run.id) <= run.stored
        OR instr(r.source || ':', run.name || ':') = 1 AS is_from_run
    FROM run CROSS JOIN revision AS r INDEXED BY revision_entry ON r.log = run.log AND r.idx >= run.batch AND r.idx < run.end_idx
    WHERE r.number = 1 AND r.actor = run.actor
)
INSERT OR IGNORE INTO entry SELECT fact_id, id, name, project_id, fingerprint FROM stored
WHERE is_from_run AND id NOT IN (SELECT revision_id FROM entry);
