-- A JSON array with the patterns of the projects that an API key or a grant may only read.
ALTER TABLE api_key ADD COLUMN read_projects TEXT;
-- The number of changes to `read_projects`. Of two copies of a key, the one with more changes applies.
ALTER TABLE api_key ADD COLUMN read_changes INTEGER NOT NULL DEFAULT 0;
