-- Times are RFC 3339 text and `tags` and `meta` are JSON text, because the chain signs their exact bytes.
-- A table with the column `project` holds users' data. Its key starts with that column, and Citus distributes it.

CREATE TABLE cortex.store (
    id text PRIMARY KEY,
    public_key bytea NOT NULL,
    embedder text,
    dimension integer
);

-- One row for each user. Every write locks it first, and gives it a new random `stamp`.
CREATE TABLE cortex.chain (
    project text COLLATE "C" PRIMARY KEY,
    stamp bigint NOT NULL DEFAULT 0,
    size bigint NOT NULL DEFAULT 0,
    head bytea NOT NULL DEFAULT '',
    range bytea NOT NULL DEFAULT '',
    ts text NOT NULL DEFAULT '',
    clock bigint NOT NULL DEFAULT 0,
    checkpoint text NOT NULL DEFAULT '',
    attribution_head text,
    -- The encrypted secret of the user's `forgotten_part` rows, if another signing key has made them.
    hash_secret bytea,
    -- Null if the user has no messages or facts.
    changed_at text,
    -- For retention: when the oldest message was sent, and the oldest one from which a fact was learned.
    oldest_message_at text COLLATE "C",
    oldest_learned_at text COLLATE "C",
    -- An erasure that found nothing leaves no entry, but a later copy from SQLite must still not bring the text.
    has_erasure boolean NOT NULL DEFAULT false,
    -- The value of `size` when the user's image was made, or 0 if there is none.
    image_size bigint NOT NULL DEFAULT 0,
    -- The guesses about which facts repeat or update others, as JSON. They have ids and no text.
    links text NOT NULL DEFAULT '{}'
) WITH (fillfactor = 70);

CREATE TABLE cortex.entry (
    project text COLLATE "C",
    idx bigint,
    v integer NOT NULL,
    kind text NOT NULL,
    subject text,
    rev text,
    parent text,
    digest bytea,
    actor text NOT NULL,
    ts text NOT NULL,
    batch bigint NOT NULL,
    batch_n integer NOT NULL,
    prev bytea NOT NULL,
    hash bytea NOT NULL,
    PRIMARY KEY (project, idx)
);
CREATE INDEX entry_mark ON cortex.entry (project, idx) WHERE kind = 'import';

CREATE TABLE cortex.revision (
    project text COLLATE "C",
    id bigint,
    fact_id text NOT NULL,
    number integer NOT NULL,
    rev text NOT NULL,
    parent text,
    content text NOT NULL,
    type text NOT NULL,
    tags text NOT NULL,
    key text,
    source text,
    meta text,
    confidence text NOT NULL,
    valid_from text NOT NULL,
    valid_until text,
    thread text,
    seq bigint,
    actor text NOT NULL,
    recorded_at text NOT NULL,
    retired_at text,
    salt bytea NOT NULL,
    idx bigint NOT NULL,
    retired_idx bigint,
    fingerprint bigint NOT NULL,
    grams text,
    minhashes text NOT NULL,
    PRIMARY KEY (project, id)
);

-- `codes` times `scale` is a unit vector. `kind` is 1 for a passage, and 2 for a message with its neighbours.
CREATE TABLE cortex.vector (
    project text COLLATE "C",
    kind integer,
    revision_id bigint,
    part_start integer,
    part_end integer,
    scale double precision NOT NULL,
    codes @pgvector@.halfvec NOT NULL,
    PRIMARY KEY (project, kind, revision_id, part_start, part_end)
);
ALTER TABLE cortex.vector ALTER codes SET STORAGE MAIN;

-- An encrypted cache of the user's rows and their full-text index. Deleting it loses nothing.
CREATE TABLE cortex.image (
    project text COLLATE "C" PRIMARY KEY,
    data bytea NOT NULL
);
ALTER TABLE cortex.image ALTER data SET STORAGE EXTERNAL;

-- The vectors that are still to be computed. `task` is their kind.
CREATE TABLE cortex.pending (
    project text COLLATE "C",
    task integer,
    revision_id bigint,
    PRIMARY KEY (project, task, revision_id)
);

-- Keyed hashes that keep a retry or `learn` from storing a forgotten text again.
CREATE TABLE cortex.forgotten_part (
    project text COLLATE "C",
    mark bytea,
    fact_id text COLLATE "C",
    PRIMARY KEY (project, mark, fact_id)
);

-- The API key that wrote the entries `first` to `last`.
CREATE TABLE cortex.attribution (
    project text COLLATE "C",
    seq bigint,
    origin text NOT NULL,
    first bigint NOT NULL,
    last bigint NOT NULL,
    entry_hash bytea NOT NULL,
    key_id text NOT NULL,
    key_name text NOT NULL,
    synced integer NOT NULL,
    PRIMARY KEY (project, seq)
);
