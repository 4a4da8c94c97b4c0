-- The facts of a private database that are there only because the project `user` is private (ops/private/personal.py).
-- `--share-user` shares these, but not the facts that were stored with `private`, or by a hook.
CREATE TABLE personal_fact (
    fact_id TEXT PRIMARY KEY
) STRICT, WITHOUT ROWID;
