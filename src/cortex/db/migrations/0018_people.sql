-- People who sign in through an identity provider, and the access that clients get through OAuth.

-- The id is derived from the issuer and the subject, so it is the same in every copy of the database.
CREATE TABLE person (
    id         TEXT PRIMARY KEY,
    issuer     TEXT NOT NULL,
    subject    TEXT NOT NULL,
    name       TEXT NOT NULL,
    created_at TEXT NOT NULL,
    -- A removed person cannot sign in.
    removed_at TEXT
) STRICT, WITHOUT ROWID;

-- One sign-in of one client. Its permissions, last use and revocation are in the row of api_key with the same id, whose
-- hash matches no secret. An ended grant stays, because it says which person wrote a ledger entry.
CREATE TABLE oauth_grant (
    id             TEXT PRIMARY KEY,
    -- Who consented: a person or, on a server without a provider, the holder of an API key.
    person_id      TEXT,
    parent_key     TEXT,
    -- The client's id, which is empty for the dashboard, and the name that the client chose for itself.
    client         TEXT NOT NULL,
    client_name    TEXT NOT NULL,
    -- The server's public URL. Tokens are refused under any other.
    audience       TEXT NOT NULL,
    -- The highest scope that was consented to, and the default project.
    scope_limit    TEXT NOT NULL,
    project        TEXT,
    -- The grant lapses at this time, unless a refresh extends it.
    ends_at        TEXT NOT NULL,
    -- SHA-256 hashes: of the prefix that the grant's refresh tokens share, of the current one and of its predecessor.
    family_hash    BLOB UNIQUE,
    refresh_hash   BLOB,
    previous_hash  BLOB,
    -- When the person or the parent key was last checked.
    checked_at     TEXT NOT NULL,
    -- One process at a time asks the provider. Others wait until this time at most.
    leased_until   TEXT,
    -- The provider's refresh token, encrypted with a key that is outside the database.
    provider_state BLOB,
    CHECK ((person_id IS NULL) != (parent_key IS NULL))
) STRICT;
CREATE INDEX oauth_grant_person ON oauth_grant (person_id);

CREATE TABLE access_token (
    hash       BLOB PRIMARY KEY,
    grant_id   TEXT NOT NULL,
    -- A refresh may ask for less than the grant allows.
    scope      TEXT NOT NULL,
    expires_at TEXT NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX access_token_grant ON access_token (grant_id);

-- Removals and revocations that the server has not logged yet. Another process may have made them. `fields` is JSON.
CREATE TABLE access_change (
    seq    INTEGER PRIMARY KEY,
    event  TEXT NOT NULL,
    fields TEXT NOT NULL
) STRICT;
