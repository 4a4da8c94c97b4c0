"""Reads users from one verified snapshot of an SQLite database, without changing it."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import accumulate
from pathlib import Path
from typing import Any

import apsw

from cortex.base.progress import Progress
from cortex.base.user_projects import USER_PROJECT_GLOB, is_user_project
from cortex.db import migrate
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.db.sqlite_errors import translate
from cortex.documents.stored import file_parts
from cortex.errors import Corrupt, Invalid
from cortex.ledger import chain, mark_entries, verified_state
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import marks
from cortex.memory.gate.tally_sql import select_tally
from cortex.settings import Settings
from cortex.sync.replication import rule
from cortex.sync.replication.rule import MergeEntry
from cortex.trust.ops.verification import facts_log

# The database has no index from a project to its erased facts, hashes or marks.
_CREATE_INDEXES = f"""
CREATE TEMP TABLE user_fact AS SELECT p.name AS project, f.id, f.erased_at
    FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE p.name GLOB '{USER_PROJECT_GLOB}';
CREATE TEMP TABLE user_hash AS SELECT p.name AS project, h.mark, h.fact_id
    FROM forgotten_part AS h JOIN fact AS f ON f.id = h.fact_id JOIN project AS p ON p.id = f.project_id
    WHERE p.name GLOB '{USER_PROJECT_GLOB}';
CREATE TEMP TABLE user_mark ({", ".join(MergeEntry._fields)});
CREATE INDEX user_fact_project ON user_fact (project);
CREATE INDEX user_hash_project ON user_hash (project);
CREATE INDEX user_mark_project ON user_mark (project);
"""
# Without the vote ledger, the pins and decisions of unvouched agents would start to count.
_READ_MARKS = (
    "SELECT m.ts, l.origin, m.idx, m.log, m.kind, m.subject, m.project, '', '', m.digest, m.actor"
    " FROM transactions AS m JOIN ledger_log AS l ON l.id = m.log"
    f" WHERE m.subject GLOB '{mark_entries.PREFIX}*' AND m.kind = '{mark_entries.ENTRY_KIND}'"
    f" AND (substr(m.subject, 1, 8) NOT IN ('{mark_entries.PIN}', '{mark_entries.DECISION}') OR {marks.COUNTS})"
)
# A user without facts may have been erased before their import from mem0.
_LIST_USERS = (
    "SELECT project FROM user_fact UNION SELECT project FROM user_mark"
    f" WHERE subject GLOB '{mark_entries.USER_ERASED}*' ORDER BY 1"
)
_IS_DISPUTED = select_tally("iif(v.resolved, v.resolved < 0, v.verdict = 'disputed')")


class SourceUsers:
    """The users in the snapshot of `tx`."""

    def __init__(self, tx: Tx, key: NodeKey) -> None:
        self.tx = tx
        tx.execute(_CREATE_INDEXES)
        self._index_marks()
        names: Any = tx.execute(_LIST_USERS)
        self.projects: list[str] = [name for (name,) in names if is_user_project(name)]
        self.hash_secret = self._derive_secret(key)

    def list_entries(self, project: str) -> list[MergeEntry]:
        """Return a user's entries from all logs, in an order in which a single writer could have written them."""
        rows: Any = self.tx.execute("SELECT * FROM user_mark WHERE project = ?", (project,))
        placed = [(row[:3], MergeEntry(*row)) for row in rows]
        rows = self.tx.execute("SELECT id, erased_at FROM user_fact WHERE project = ?", (project,))
        for fact_id, erased_at in rows:
            history = _order_history(rule.read_entries(self.tx, fact_id), erased_at)
            # A device with a slow clock may have dated a revision before its parent.
            placed += zip(accumulate((entry[:3] for entry in history), max), history, strict=True)
        return [entry for _, entry in sorted(placed, key=lambda pair: pair[0])]

    def list_hashes(self, project: str) -> list[Any]:
        query = "SELECT mark, fact_id FROM user_hash WHERE project = ?"
        return self.tx.execute(query, (project,)).fetchall()

    def list_disputed(self) -> list[Any]:
        """Return the project and id of each current fact of a user that was voted down or resolved as false."""
        return self.tx.execute(
            "SELECT p.name, r.fact_id FROM revision AS r CROSS JOIN project AS p ON p.id = r.project_id"
            " WHERE r.fact_id IN (SELECT fact FROM vote_tally UNION SELECT fact FROM hub_verdict)"
            f" AND r.retired_at IS NULL AND p.name GLOB '{USER_PROJECT_GLOB}' AND {_IS_DISPUTED} ORDER BY 1, 2"
        ).fetchall()

    def count_other_projects(self) -> int:
        names: Any = self.tx.execute(
            "SELECT name FROM project AS p WHERE EXISTS (SELECT 1 FROM revision WHERE project_id = p.id)"
        )
        return sum(not is_user_project(name) for (name,) in names)

    def end_snapshot(self) -> list[str]:
        """Return the users who were changed since the snapshot began."""
        sizes = {log.id: log.size for log in chain.list_logs(self.tx)}
        self.tx.execute("ROLLBACK")
        starts = [(log.id, sizes.get(log.id, 0)) for log in chain.list_logs(self.tx)]
        names: Any = self.tx.executemany("SELECT project FROM transactions WHERE log = ? AND idx >= ?", starts)
        return sorted({name for (name,) in names if name and is_user_project(name)})

    def _index_marks(self) -> None:
        renames = rule.Renames(self.tx)
        insert = f"INSERT INTO user_mark VALUES ({', '.join('?' * len(MergeEntry._fields))})"
        for mark in map(MergeEntry._make, self.tx.execute(_READ_MARKS)):
            self.tx.execute(insert, mark._replace(project=renames.derive_project([mark])))

    def _derive_secret(self, key: NodeKey) -> bytes | None:
        if not query_value(self.tx, "SELECT 1 FROM user_hash"):
            return None
        hint = "pass the source's key file with --source-key; without it, forgotten texts could be stored again"
        if not key.exists():
            raise Invalid(f"the source's signing key {key.path} does not exist", hint)
        if not any(key.vkey(log.origin) == log.vkey for log in chain.list_logs(self.tx)):
            raise Invalid(f"{key.path} is not the source's signing key", hint)
        return file_parts.derive_secret(key)


@contextmanager
def open_source(settings: Settings, progress: Progress) -> Iterator[SourceUsers]:
    """Open `settings.db`. Raises Corrupt unless it verifies, because the new chains would sign an edited text."""
    path = settings.db
    key = NodeKey(settings.node_key_path)
    verified = verified_state.load(settings.home, path)
    try:
        with closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            tx.execute("PRAGMA temp_store = FILE; BEGIN")  # the temporary tables are large, and have no text
            _check_schema(tx, path)
            report, _ = facts_log.examine(tx, key, verified, text=True, incremental=False, progress=progress)
            if not report.ok:
                raise Corrupt(
                    f"the source fails verification, so nothing was copied: {report.findings[0].what}",
                    f"`cortex --db {path} ledger verify` lists the damage; restore a backup, or forget edited facts",
                )
            yield SourceUsers(tx, key)
    except apsw.Error as error:
        raise translate(error, str(path)) from error


def _check_schema(tx: Tx, path: Path) -> None:
    if migrate.list_pending_migrations(tx, str(path), migrate.load_migrations()):
        raise Invalid(f"{path} has an older schema", f"upgrade it with `cortex --db {path} migrate`")


def _order_history(entries: list[MergeEntry], erased_at: str | None) -> list[MergeEntry]:
    """Return a fact's revisions and retractions, then its erasure. Omit those that a sync has overruled or repeated."""
    retractions = {entry.parent: entry for entry in reversed(entries) if entry.kind == "retract"}
    history: list[MergeEntry] = []
    for entry in rule.order_revisions(entries):
        if history and entry.kind == "restore" and history[-1].rev in retractions:
            history += [retractions[history[-1].rev], entry]
        else:
            history.append(entry._replace(kind="revise" if history else "fact"))
    if history and history[-1].rev in retractions:
        history.append(retractions[history[-1].rev])
    if erased_at is not None:
        # A sync can erase a text before the entry of that erasure arrives.
        awaited = entries[-1]._replace(kind="erase", ts=erased_at, rev="", digest=None)
        history.append(next((entry for entry in entries if entry.kind == "erase"), awaited))
    return history
