"""The mark of a user's complete erasure, which holds back their older memories that are still to be imported.

An erasure names only the facts that exist. The mark is in the ledger, so that a sync and `copy-users` carry it. It has
no counter and no time of its own, so a user who was erased in a database and in its copy has the same history in both.
"""

from cortex.base import ids
from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import ENTRY_KIND, USER_ERASED, is_of_kind_sql


def mark_erased(_tx: Tx, log: LogAppender, project: str) -> None:
    digest = bytes.fromhex(ids.to_hex(ids.uuid8(project))) + (1).to_bytes(16)
    log.add(ENTRY_KIND, subject=_name_subject(project), project=project, digest=digest)


def find_erasure(tx: Tx, project: str) -> str | None:
    """Return the time at which a user was last erased."""
    query = "SELECT max(ts) FROM transactions WHERE subject = ?"
    erased_at: str | None = tx.execute(query, (_name_subject(project),)).get
    return erased_at


def list_erased_since(backup: Tx, current: Tx) -> list[str]:
    """Return the users whose last erasure is missing from a backup."""
    query = f"SELECT m.project, max(m.ts) FROM transactions AS m WHERE {is_of_kind_sql(USER_ERASED)} GROUP BY m.subject"
    return [
        str(project)
        for project, erased_at in current.execute(query)
        if str(erased_at) > (find_erasure(backup, str(project)) or "")
    ]


def _name_subject(project: str) -> str:
    return USER_ERASED + ids.uuid8(project)[8:]
