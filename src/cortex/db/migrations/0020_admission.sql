-- Reviewed projects (memory/admission/DESIGN.md).

-- The latest row whose pattern matches a project's name applies to it. A project without such a row is open.
CREATE TABLE admission_policy (
    pattern    TEXT PRIMARY KEY,
    -- The pattern for SQLite's GLOB.
    glob       TEXT NOT NULL,
    admit      TEXT NOT NULL CHECK (admit IN ('open', 'reviewed')),
    -- A JSON array with the names of the API keys that may publish files without being admins.
    publishers TEXT NOT NULL,
    set_at     TEXT NOT NULL,
    set_by     TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX revision_proposed ON revision (project_id) WHERE instr(meta, '"cortex.proposal"') AND retired_at IS NULL;

-- The groups that the identity provider reported for a person. A row stays when they leave the group.
CREATE TABLE person_group (
    person_id TEXT NOT NULL,
    name      TEXT NOT NULL,
    is_member INTEGER NOT NULL,
    PRIMARY KEY (person_id, name)
) STRICT, WITHOUT ROWID;
