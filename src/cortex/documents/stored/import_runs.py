"""The progress of file imports, stored so that an interrupted import can resume and is counted once."""

import hmac

from msgspec import Struct, structs

from cortex.db.connect import Tx, query_integer
from cortex.errors import Conflict
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import restored_facts
from cortex.memory.model import RevisionContent
from cortex.memory.projects import projects

# The facts of an export are stored unchanged, so only their import can say which file they came from.
_ADD_UNNAMED = (
    "INSERT INTO entry SELECT fact_id, id, ?1, ?2, fingerprint FROM revision AS r NOT INDEXED"
    " WHERE id > ?3 AND number = 1 AND NOT EXISTS (SELECT 1 FROM entry WHERE fact_id = r.fact_id AND document = ?1)"
)


class ImportRun(Struct, frozen=True, kw_only=True):
    """One import of one file. `digest` is a keyed hash of its bytes, and `position` is the number of items done."""

    id: str
    project: str
    name: str
    format: str
    digest: bytes
    salt: bytes
    position: int
    stored: int
    duplicates: int
    skipped: int
    finished: bool


def find_unfinished(tx: Tx, project: str, digest: bytes, form: str) -> ImportRun | None:
    row = tx.execute(
        "SELECT i.id, p.name, i.name, i.format, i.digest, i.salt, i.position, i.stored, i.duplicates, i.skipped"
        " FROM import_run AS i JOIN project AS p ON p.id = i.project_id"
        " WHERE i.finished_at IS NULL AND i.digest = ? AND i.format = ? AND p.name = ? ORDER BY i.id DESC LIMIT 1",
        (digest, form, project),
    ).fetchone()
    if row is None:
        return None
    names = ("id", "project", "name", "format", "digest", "salt", "position", "stored", "duplicates", "skipped")
    return ImportRun(**dict(zip(names, row, strict=True)), finished=False)


def advance(tx: Tx, log: LogAppender, run: ImportRun, new: tuple[RevisionContent, ...]) -> ImportRun:
    """Store the next facts of a run and advance it to `run.position`. The first step adds a ledger entry.

    Raises Conflict if another process is working on the same run.
    """
    last_row = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
    duplicates = restored_facts.store_all(tx, log, new)
    if new and run.name:
        tx.execute(_ADD_UNNAMED, (run.name, projects.find_or_create(tx, run.project), last_row))
    stored = len(restored_facts.list_counted(new)) - duplicates
    moved = structs.replace(run, stored=run.stored + stored, duplicates=run.duplicates + duplicates)
    row = tx.execute("SELECT stored + duplicates FROM import_run WHERE id = ?", (run.id,)).fetchone()
    finished_at = log.ts if run.finished else None
    if row is None:
        digest = hmac.digest(run.salt, run.digest, "sha256")
        position = log.add("import", subject=run.id, project=run.project, digest=digest)
        tx.execute(
            "INSERT INTO import_run (id, project_id, name, format, digest, salt, position, stored, duplicates, skipped,"
            " started_at, finished_at, log, idx) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (
                run.id, projects.find_or_create(tx, run.project), run.name, run.format, run.digest, run.salt,
                moved.position, moved.stored, moved.duplicates, moved.skipped, log.ts, finished_at, position.log,
                position.idx,
            ),
        )  # fmt: skip
        return moved
    if row[0] != run.stored + run.duplicates:
        raise Conflict(f"another process is already importing {run.name}", "let it finish; importing again is harmless")
    tx.execute(
        "UPDATE import_run SET position = ?, stored = ?, duplicates = ?, skipped = ?, finished_at = ? WHERE id = ?",
        (moved.position, moved.stored, moved.duplicates, moved.skipped, finished_at, run.id),
    )
    return moved
