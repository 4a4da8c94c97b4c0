-- The columns are those of SQLite's table. `hash` is the SHA-256 of the secret.
CREATE TABLE cortex.api_key (
    id text PRIMARY KEY,
    name text NOT NULL,
    hash bytea NOT NULL UNIQUE,
    scope text NOT NULL CHECK (scope IN ('read', 'write', 'admin')),
    projects text,
    agent text COLLATE "C",
    per_minute integer CHECK (per_minute > 0),
    created_at text NOT NULL,
    created_by text NOT NULL,
    revoked_at text,
    last_used_at text,
    expires_at text COLLATE "C"
);
CREATE INDEX api_key_agent ON cortex.api_key (agent) WHERE agent IS NOT NULL AND revoked_at IS NULL;

-- The writes that had an Idempotency-Key. `name` is a hash of that key, the API key and the operation, and `request` is
-- a keyed hash of the arguments. An erasure empties every `response` of its user.
CREATE TABLE cortex.saved_response (
    project text COLLATE "C",
    name bytea,
    request bytea NOT NULL,
    at text COLLATE "C" NOT NULL,
    response bytea NOT NULL,
    PRIMARY KEY (project, name)
);
