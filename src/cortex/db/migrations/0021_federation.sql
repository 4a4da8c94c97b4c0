-- Every `cortex project include` and its removals. memory/includes.py derives the present rules from them.
CREATE TABLE project_include (
    set_at      TEXT NOT NULL,
    pattern     TEXT NOT NULL,
    project     TEXT NOT NULL,
    is_included INTEGER NOT NULL,
    set_by      TEXT NOT NULL,
    PRIMARY KEY (set_at, pattern, project)
) STRICT, WITHOUT ROWID;
