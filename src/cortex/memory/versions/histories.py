"""The history of a statement that has had several ids.

An edited entry of a file, a moved file and a shared private fact each give a statement a new id, as an undone
retraction did in older data. The change that does so records a link. Nothing else joins two facts: not a common key, a
replacement or similarity.

A link is a pair of marks (`marks.py`), one under each fact, so the index on subjects finds it from both ends. Each
digest holds the marked fact's id and then the other id. Links contain no text, and outlive the erasure of their facts.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from cortex.base.ids import to_hex
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import (
    CONTINUED_BY,
    CONTINUES,
    ENTRY_KIND,
    MOVED,
    SHARE_FORGOTTEN,
    SHARED_AGAIN,
    SHARED_AS,
    SHARED_FROM,
    is_of_kind_sql,
)
from cortex.memory.facts import marks
from cortex.memory.projects import projects

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

_LINKS = f"SELECT digest FROM transactions WHERE subject = ? AND kind = '{ENTRY_KIND}' ORDER BY ts, log, idx"
_PROJECT = "SELECT project_id FROM fact WHERE id = ?"
IS_KEPT = "SELECT 1 FROM revision WHERE fact_id = ? AND retired_at IS NULL"
_FIRST_REV = "SELECT rev FROM revision WHERE fact_id = ? ORDER BY number LIMIT 1"


def join(tx: Tx, log: LogAppender, earlier_id: str, later_id: str, project: str) -> None:
    """Record that a fact continues an earlier fact. Only a move (`moves.py`) joins facts of two projects."""
    if earlier_id != later_id and earlier_id not in read_links(tx, CONTINUES, later_id):
        write_link(log, CONTINUES, later_id, earlier_id, project)
        write_link(log, CONTINUED_BY, earlier_id, later_id, project)


def list_earlier(tx: Tx, fact_id: str) -> list[str]:
    """Return the facts that this fact continues directly."""
    return read_links(tx, CONTINUES, fact_id)


def list_later(tx: Tx, fact_id: str) -> list[str]:
    """Return the facts that continue this fact directly."""
    return read_links(tx, CONTINUED_BY, fact_id)


def collect_ids(tx: Tx, fact_ids: Iterable[str], *, with_former_names: bool = False) -> list[str]:
    """Return these ids, followed by all other ids of their histories, including erased ones.

    A link into another project is ignored, so a history never leads beyond the projects that a caller may access.
    The exception is a private fact that was shared: a rename skips the private database if it has only erased facts.
    An erasure passes `with_former_names`, because a device uses a project's old name until it hears of the rename.
    """
    collected = dict.fromkeys(fact_ids)
    waiting = [(fact_id, query_value(tx, _PROJECT, (fact_id,))) for fact_id in collected]
    while waiting:
        fact_id, project_id = waiting.pop()
        for other in (*list_earlier(tx, fact_id), *list_later(tx, fact_id)):
            if other in collected:
                continue
            other_project = query_value(tx, _PROJECT, (other,)) or project_id
            is_same_project = other_project == project_id or (
                with_former_names
                and _was_renamed(tx, other_project, project_id)
                and not marks.was_marked(tx, MOVED, fact_id)
            )
            if is_same_project or any(read_links(tx, SHARED_AS, one) for one in (fact_id, other)):
                collected[other] = None
                waiting.append((other, other_project))
    return list(collected)


def _was_renamed(tx: Tx, old_id: object, new_id: object) -> bool:
    names = [query_value(tx, "SELECT name FROM project WHERE id = ?", (one,)) for one in (old_id, new_id)]
    return any([rename.old, rename.new] == names for rename in projects.list_renames(tx))


def list_versions(tx: Tx, fact_id: str) -> list[str]:
    """Return the ids in a fact's history that are not erased, oldest first."""
    revs = {one: query_value(tx, _FIRST_REV, (one,)) for one in collect_ids(tx, [fact_id])}
    ordered = sorted(revs, key=lambda one: str(revs[one]))
    # The links outrank the order of recording, which a wrong clock or the import of an export can change.
    with suppress(CycleError):
        ordered = list(TopologicalSorter({one: list_earlier(tx, one) for one in ordered}).static_order())
    return [one for one in ordered if revs.get(one) is not None]


def map_neighbours(tx: Tx) -> dict[str, list[str | None]]:
    """Map each version to the previous and the next one, for an export. Retracted versions are passed over."""
    rows: list[Any] = tx.execute(f"SELECT m.digest FROM transactions AS m WHERE {is_of_kind_sql(CONTINUES)}").fetchall()
    neighbours: dict[str, list[str | None]] = {}
    seen: set[str] = set()
    for fact_id in (marks.read_fact_id(digest) for (digest,) in rows if digest):
        if fact_id in seen:
            continue
        seen.update(collect_ids(tx, [fact_id]))
        for earlier, later in pairwise(one for one in list_versions(tx, fact_id) if query_value(tx, IS_KEPT, (one,))):
            neighbours.setdefault(earlier, [None, None])[1] = later
            neighbours[later] = [earlier, None]
    return neighbours


def record_share(tx: Tx, log: LogAppender, private_id: str, shared_id: str, project: str) -> None:
    """Record in the private database that a shared fact continues a private one."""
    if shared_id not in read_links(tx, SHARED_AS, private_id):
        write_link(log, SHARED_AS, private_id, shared_id, project)
        write_link(log, SHARED_FROM, shared_id, private_id, project)


def record_share_forgotten(tx: Tx, log: LogAppender, private_id: str, project: str) -> None:
    """Record that the statement of a shared private fact was forgotten afterwards."""
    if (shared_id := find_shared_id(tx, private_id)) is not None:
        write_link(log, SHARE_FORGOTTEN, private_id, shared_id, project)


def find_shared_id(tx: Tx, private_id: str) -> str | None:
    """Return the id under which a private fact was shared, unless the statement has been forgotten here since."""
    shared = read_links(tx, SHARED_AS, private_id)
    if not shared or shared[-1] in read_links(tx, SHARE_FORGOTTEN, private_id):
        return None
    return shared[-1]


def list_private_ids(tx: Tx, shared_id: str) -> list[str]:
    """Return the private facts that a shared fact continues."""
    return read_links(tx, SHARED_FROM, shared_id)


def record_lost_id(log: LogAppender, fact_id: str, lost_id: object, project: str) -> None:
    """Record that a fact was shared again after a restore had lost it. Only a later restore reads this link."""
    if re.fullmatch("[0-9a-f]{32}", to_hex(str(lost_id))):
        write_link(log, SHARED_AGAIN, fact_id, str(lost_id), project)


def list_lost_ids(tx: Tx, fact_id: str) -> list[str]:
    return read_links(tx, SHARED_AGAIN, fact_id)


def write_link(log: LogAppender, mark: str, fact_id: str, other_id: str, project: str) -> None:
    log.add(ENTRY_KIND, subject=mark + fact_id[8:], project=project, digest=bytes.fromhex(to_hex(fact_id + other_id)))


def read_links(tx: Tx, mark: str, fact_id: str) -> list[str]:
    rows: list[Any] = tx.execute(_LINKS, (mark + fact_id[8:],)).fetchall()
    return [marks.read_fact_id(digest[16:]) for (digest,) in rows if digest and marks.read_fact_id(digest) == fact_id]
