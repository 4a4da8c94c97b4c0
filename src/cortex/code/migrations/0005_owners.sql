-- The id of the API key that started a session or made a named tree. Those of the local user have no row.
CREATE TABLE session_owner (
    session INTEGER PRIMARY KEY REFERENCES session ON DELETE CASCADE,
    api_key TEXT NOT NULL
) STRICT;

CREATE TABLE tree_owner (
    tree    INTEGER PRIMARY KEY REFERENCES tree ON DELETE CASCADE,
    api_key TEXT NOT NULL
) STRICT;
