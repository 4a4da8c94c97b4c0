"""The records that link facts to the files of a team memory (`ingest/team/DESIGN.md`)."""

from typing import TYPE_CHECKING, Any

from cortex.base import ids
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import ENTRY_KIND, TEAM_LINK, TEAM_VERSION, is_of_kind_sql
from cortex.memory import marks, projects

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

# The folder of the files, relative to the repository's root.
TEAM_FOLDER = ".cortex/team"
# The `meta` key under which a fact records the file that it follows.
META_KEY = "cortex.team"
HAS_STATE = f"""instr(meta, '"{META_KEY}"')"""
# The file id of a fact that has the same text as a file, but does not follow it.
NO_FILE = "0" * 12
HISTORY_NOTE = "`cortex forget` cannot reach git's history: once pushed, the text stays in every clone"

_REVISION_MAX = 0xFFFF


def normalize_text(text: str) -> str:
    """Return a text without the differences that git and editors introduce."""
    return "\n".join(line.rstrip() for line in text.replace("\r\n", "\n").replace("\r", "\n").split("\n")).strip()


def write_link(tx: Tx, log: "LogAppender", fact_id: str, project: str, file_id: str, revision: int) -> None:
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


def write_version(log: "LogAppender", project: str, repository: str, version: bytes) -> None:
    log.add(ENTRY_KIND, subject=_name_version(repository), project=project, digest=version)


def read_version(tx: Tx, project: str, repository: str) -> bytes | None:
    """Return the greatest version that was recorded for a repository, on any synced node."""
    rows: list[Any] = tx.execute(
        "SELECT project, max(digest) FROM transactions WHERE subject = ? GROUP BY project", (_name_version(repository),)
    ).fetchall()
    return max((digest for name, digest in rows if projects.follow_renames(tx, name) == project), default=None)


def _name_version(repository: str) -> str:
    return TEAM_VERSION + ids.uuid8(repository)[8:]
