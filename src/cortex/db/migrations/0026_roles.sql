-- The number of changes to an API key's `scope`. Of two copies of a key, the one with more changes applies.
ALTER TABLE api_key ADD COLUMN scope_changes INTEGER NOT NULL DEFAULT 0;
