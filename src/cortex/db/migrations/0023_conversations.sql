-- The turns of kept conversations are facts of the type 'cortex.turn'. They have indexes of their own, so that
-- thousands of long turns do not change the word statistics or the nearest vectors of other facts.

DROP VIEW revision_text;
CREATE VIEW revision_text AS
SELECT id, content, coalesce(key, '') || ' ' || tags AS labels, grams, 'p' || project_id AS project FROM revision
WHERE type <> 'cortex.turn';

CREATE VIEW turn_text AS
SELECT id, content, grams, 'p' || project_id AS project FROM revision WHERE type = 'cortex.turn';
CREATE VIRTUAL TABLE turn_fts USING fts5 (
    content, grams, project,
    content = 'turn_text', content_rowid = 'id', tokenize = 'porter unicode61 remove_diacritics 2'
);
INSERT INTO turn_fts (turn_fts, rank) VALUES ('secure-delete', 1);

-- One vector for each turn, from a local model. The codes are signed bytes, and times scale a vector of length 1.
CREATE TABLE turn_vector (
    revision_id INTEGER PRIMARY KEY,
    embedder    TEXT NOT NULL,
    scale       REAL NOT NULL,
    codes       BLOB NOT NULL
) STRICT;
