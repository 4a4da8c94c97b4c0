"""Queries on the index's table of commits. It covers the history of all trees, so callers filter by tree."""

import json
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cortex.code.index.terms import list_terms
from cortex.db.connect import Tx, query_integer

# Rebases and old branches leave commits that no tree has. Above this number, all are deleted and read again on demand.
STORED_COMMITS_MAX = 20_000


class IndexedCommit(NamedTuple):
    """A commit and the files that it changed. Search ignores a commit without paths."""

    oid: str
    subject: str
    paths: list[str]


def insert_commits(tx: Tx, commits: Iterable[IndexedCommit]) -> None:
    sql = "INSERT OR IGNORE INTO git_commit (oid, subject, paths, term_count) VALUES (unhex(?), ?, ?, ?) RETURNING id"
    documents = []
    for commit in commits:
        terms = set(list_terms(commit.subject.encode())) if commit.paths else set()
        row_id = tx.execute(sql, (commit.oid, commit.subject, json.dumps(commit.paths), len(terms))).get
        if row_id and terms:
            documents.append((row_id, " ".join(terms)))
    # With other statements in between, FTS5 would write a segment for each row.
    tx.executemany("INSERT INTO commit_word (rowid, tokens) VALUES (?, ?)", documents)


def select_missing(db: Tx, oids: Sequence[str]) -> list[str]:
    sql = "SELECT value FROM json_each(?) WHERE NOT EXISTS (SELECT 1 FROM git_commit WHERE oid = unhex(value))"
    return [oid for (oid,) in db.execute(sql, (json.dumps(oids),))]


def read_term_counts(db: Tx, oids: Sequence[str]) -> dict[int, int]:
    """Return the number of terms in each searchable commit by its row id, in the order of `oids`."""
    sql = (
        "SELECT git_commit.id, term_count FROM json_each(?) CROSS JOIN git_commit ON oid = unhex(value)"
        " WHERE term_count > 0 ORDER BY key"
    )
    return dict(db.execute(sql, (json.dumps(oids),)))


def read_commit_postings(db: Tx, term: str) -> str:
    """Return the comma-separated row ids of the commits whose subject has a term."""
    return db.execute("SELECT group_concat(rowid) FROM commit_word WHERE commit_word MATCH ?", (f'"{term}"',)).get or ""


def read_commits(db: Tx, row_ids: Sequence[int]) -> list[IndexedCommit]:
    sql = (
        "SELECT lower(hex(oid)), subject, paths FROM json_each(?) CROSS JOIN git_commit ON git_commit.id = value"
        " ORDER BY key"
    )
    rows = db.execute(sql, (json.dumps(row_ids),))
    return [IndexedCommit(oid, subject, json.loads(paths)) for oid, subject, paths in rows]


def collect_commits(tx: Tx) -> None:
    if query_integer(tx, "SELECT count(*) FROM git_commit") > STORED_COMMITS_MAX:
        tx.execute("DELETE FROM git_commit")
        tx.execute("INSERT INTO commit_word (commit_word) VALUES ('delete-all')")
        tx.execute("UPDATE state SET generation = random()")
