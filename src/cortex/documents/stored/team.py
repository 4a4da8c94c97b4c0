"""The records of a team's files: its team memory (`documents/DESIGN.md`), and the paths that a project follows."""

from typing import TYPE_CHECKING, Any

import msgspec

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import ENTRY_KIND, FOLLOWED, FROM_COMMIT, TEAM_LINK, TEAM_VERSION, is_of_kind_sql
from cortex.memory.facts import marks
from cortex.memory.gate import labels
from cortex.memory.model import TEAM_META_KEY, Fact, get_git_state
from cortex.memory.projects import projects

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

# The folder of the files, relative to the repository's root.
TEAM_FOLDER = ".cortex/team"
META_KEY = TEAM_META_KEY
# The fields of a fact that a file holds. The text comes first.
FILE_FIELDS = ("content", "type", "tags", "key", "confidence", "valid_until")
HAS_STATE = f"""instr(meta, '"{META_KEY}"')"""
# The file id of a fact that has the same text as a file, but does not follow it.
NO_FILE = "0" * 12
HISTORY_NOTE = "`cortex forget` cannot reach git's history: once pushed, the text stays in every clone"

_REVISION_MAX = 0xFFFF
_FILE_COLUMNS = ", ".join(FILE_FIELDS)
_STAMPS_MAX = 10_000
# By project: the random number that changes with each of its marks, and the stamp of its followed documents then.
_stamps: dict[str, tuple[object, str]] = {}


def normalize_text(text: str) -> str:
    """Return a text without the differences that git and editors introduce."""
    return "\n".join(line.rstrip() for line in text.replace("\r\n", "\n").replace("\r", "\n").split("\n")).strip()


def compute_sum(value: object) -> str:
    """Return the checksum of one field of a team file."""
    import hashlib  # hooks import this module, and most show no team fact

    return hashlib.sha256(msgspec.json.encode(value)).hexdigest()[:16]


def matches_file(fact: Fact) -> bool:
    """Check whether a revision has the text that its team file last had, even if that file was deleted."""
    state = _get_state(fact.meta)
    return bool(state) and _has_text(state, fact.content)


def list_labels(content: str, meta: dict[str, Any] | None) -> list[labels.Label]:
    state = _get_state(meta)
    differs = state and not state.get("deleted") and not _has_text(state, content)
    return [labels.make_label("differs from file")] if differs else []


def find_author(content: str, meta: dict[str, Any] | None) -> str | None:
    """Return who committed a text, as `git:NAME`. Anyone can choose that name, but no agent's name has a colon."""
    state = _get_state(meta)
    if not state and (name := get_git_state(meta).get("author")):
        return f"git:{name}"
    if "author" not in state or not _has_text(state, content):
        return None
    return f"git:{state['author'] or 'unknown'}"


def name_difference(tx: Tx, fact: Fact) -> str | None:
    """Return the part in which a revision made a team fact differ from its file, if any."""
    if labels.has_state(fact, "differs from file"):
        return "text"
    texts = f"SELECT DISTINCT {_FILE_COLUMNS} FROM revision WHERE fact_id = ? AND number >= ?"
    rows = tx.execute(texts, (fact.id, fact.revision - 1)).fetchall()
    has_new_text = rows[0][0] != rows[-1][0]
    if len(rows) == 1 or (has_new_text and _get_state(fact.meta)):  # the latter returns to the file's text
        return None
    return "text" if has_new_text else "properties"


def find_file(history: list[Fact]) -> tuple[str, Fact] | None:
    """Return a team fact's path, which is empty if it is unknown, and the revision with its text. None if deleted."""
    state = next(filter(None, (_get_state(one.meta) for one in reversed(history))), {})
    as_read = next((one for one in history if state and _has_text(state, one.content)), history[-1])
    path = str(state.get("path", ""))
    is_withheld = path == name_entry(str(state.get("file")))  # the real name may repeat forgotten words
    return None if state.get("deleted") else ("" if is_withheld else path, as_read)


def _get_state(meta: dict[str, Any] | None) -> dict[str, Any]:
    state = (meta or {}).get(META_KEY)
    return state if isinstance(state, dict) and isinstance(state.get("sums"), list) else {}


def _has_text(state: dict[str, Any], content: str) -> bool:
    return compute_sum(normalize_text(content)) in state["sums"][:1]


def write_link(tx: Tx, log: LogAppender, fact_id: str, project: str, file_id: str, revision: int) -> None:
    """Record that a revision of a fact was written to a file."""
    marks.write_mark(tx, log, TEAM_LINK, fact_id, project, int(file_id, 16) << 16 | min(revision, _REVISION_MAX))


def read_links(tx: Tx, project: str) -> dict[str, tuple[str, int]]:
    """Map the project's linked facts, including forgotten ones, to their file id and revision."""
    rows: list[Any] = tx.execute(
        f"SELECT max(m.digest) FROM transactions AS m WHERE {is_of_kind_sql(TEAM_LINK)} GROUP BY m.subject"
    ).fetchall()
    number = projects.find_number(tx, project)
    return {
        fact_id: (digest[24:30].hex(), int.from_bytes(digest[30:]))
        for (digest,) in rows
        if query_value(
            tx, "SELECT 1 FROM fact WHERE id = ? AND project_id = ?", (fact_id := marks.read_fact_id(digest), number)
        )
    }


def is_team_fact(tx: Tx, fact_id: str) -> bool:
    """Check whether a fact's text was written to a team file or read from one."""
    is_linked = query_value(tx, "SELECT 1 FROM transactions WHERE subject = ?", (TEAM_LINK + fact_id[8:],))
    return bool(is_linked or query_value(tx, f"SELECT 1 FROM revision WHERE fact_id = ? AND {HAS_STATE}", (fact_id,)))


def list_file_ids(tx: Tx, fact_id: str) -> set[str]:
    """Return the ids of the files that a fact was ever read from or written to."""
    links: Any = tx.execute("SELECT digest FROM transactions WHERE subject = ?", (TEAM_LINK + fact_id[8:],)).fetchall()
    states = tx.execute(f"""SELECT meta ->> '$."{META_KEY}".file' FROM revision WHERE fact_id = ?""", (fact_id,))
    return {digest[24:30].hex() for (digest,) in links} | {str(file_id) for (file_id,) in states if file_id}


def name_entry(file_id: str) -> str:
    """Name a file in the hashes of forgotten lines."""
    return f"{TEAM_FOLDER}/{file_id}.md"


def write_version(log: LogAppender, project: str, repository: str, version: bytes) -> None:
    log.add(ENTRY_KIND, subject=_name_version(repository), project=project, digest=version)


def read_version(tx: Tx, project: str, repository: str) -> bytes | None:
    """Return the greatest version that was recorded for a repository, on any synced node."""
    rows: list[Any] = tx.execute(
        "SELECT project, max(digest) FROM transactions WHERE subject = ? GROUP BY project", (_name_version(repository),)
    ).fetchall()
    return max((digest for name, digest in rows if projects.follow_renames(tx, name) == project), default=None)


def _name_version(repository: str) -> str:
    return TEAM_VERSION + ids.uuid8(repository)[8:]


def is_from_commit(tx: Tx, log: int, idx: int) -> bool:
    """Check whether a ledger entry was written by an import of published documents or of team files."""
    query = (
        "SELECT 1 FROM transactions AS t JOIN transactions AS m ON m.log = t.log"
        " AND m.idx IN (t.batch, t.batch + t.batch_n - 1)"
        f" WHERE t.log = ? AND t.idx = ? AND substr(m.subject, 1, 8) IN ('{FROM_COMMIT}', '{TEAM_VERSION}')"
    )
    return query_value(tx, query, (log, idx)) is not None


def write_followed(log: LogAppender, project: str, entry_id: str, micros: int, *, is_followed: bool) -> None:
    digest = bytes.fromhex(ids.to_hex(entry_id)) + micros.to_bytes(8) + is_followed.to_bytes(8)
    log.add(ENTRY_KIND, subject=FOLLOWED + entry_id[8:], project=project, digest=digest)


def read_followed(tx: Tx, project: str) -> dict[str, tuple[int, bool]]:
    """Return, by entry id, the time of the latest decision on a path, and whether that was to follow it."""
    digests = sorted(digest for (digest,) in _select_marks(tx, project, FOLLOWED, "m.digest"))
    return {marks.read_fact_id(digest): (int.from_bytes(digest[16:24]), any(digest[24:])) for digest in digests}


def stop_followed(tx: Tx, log: LogAppender, project: str) -> None:
    for entry_id, (micros, is_followed) in read_followed(tx, project).items():
        if is_followed:
            write_followed(log, project, entry_id, max(times.to_micros(log.ts), micros + 1), is_followed=False)


def stamp_followed(tx: Tx, project: str) -> str:
    """Return a value that changes with each import of published files, a rename or a restore, or "" without any.

    It begins with the time of the last import, so only a restore makes it sort earlier.
    """
    # Every read by a client asks for it, and computing it reads the marks of all projects.
    altered = query_value(tx, "SELECT altered FROM project WHERE name = ?", (project,))
    known = _stamps.get(project)
    if altered and known and known[0] == altered:
        return known[1]
    if len(_stamps) >= _STAMPS_MAX:
        _stamps.clear()
    stamp = _compute_stamp(tx, project)
    _stamps[project] = altered, stamp
    return stamp


def _compute_stamp(tx: Tx, project: str) -> str:
    rows = []
    # An import that changes no fact writes only its mark and its own entry. It must not make other clones import.
    for mark, condition in ((FOLLOWED, ""), (TEAM_VERSION, ""), (FROM_COMMIT, "AND m.batch_n > 2")):
        rows += _select_marks(tx, project, mark, "count(*), max(m.ts)", f"{condition} GROUP BY m.project")
    return f"{max(latest for _, latest in rows)} {compute_sum([project, rows])}" if rows else ""


def _select_marks(tx: Tx, project: str, mark: str, columns: str, clauses: str = "") -> list[Any]:
    names = [project, *(rename.old for rename in projects.list_renames(tx))]
    own = [name for name in names if projects.follow_renames(tx, name) == project]
    query = (
        f"SELECT {columns} FROM transactions AS m WHERE {is_of_kind_sql(mark)}"
        f" AND m.project IN (SELECT value FROM json_each(?)) {clauses}"
    )
    return tx.execute(query, (msgspec.json.encode(own).decode(),)).fetchall()
