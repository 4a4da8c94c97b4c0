"""Facts that were moved to another project.

A move retracts a fact, stores a copy, and links the two (`histories.py`). A history ends at its project's border, so
only erasures follow such a link. They always go back to the original. They go on to the copy only if the statement
itself was named, because deleting a project must spare the facts that were moved out of it.

An `erase` entry does not say how its fact was selected, and its author may not have heard of a move. A database that
syncs therefore marks each statement that is erased by name. Without the mark, a hub keeps the copy. A hub also
passes on the retraction of a machine that had not heard of the move.
"""

from collections.abc import Container, Iterable
from typing import TYPE_CHECKING

from cortex.base.ids import shorten_id
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, Forbidden
from cortex.ledger.mark_entries import FOLLOWS_MOVES, MOVE_SPARED, MOVED, SOURCE_ERASED
from cortex.memory.changes.facts import IS_UNDONE
from cortex.memory.facts import application_data, marks
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.versions import histories

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

_PROJECT = "SELECT p.name FROM revision AS r JOIN project AS p ON p.id = r.project_id WHERE r.fact_id = ? LIMIT 1"
# The move's own retraction is in the log that has its mark.
_OTHER_RETRACTIONS = (
    "SELECT l.origin, t.idx FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log"
    " WHERE t.subject = ? AND t.kind = 'retract' AND t.log NOT IN (SELECT log FROM transactions WHERE subject = ?)"
    f" AND NOT {IS_UNDONE}"
)


def was_moved(tx: Tx, fact_id: str) -> bool:
    return marks.was_marked(tx, MOVED, fact_id)


def find_copy(tx: Tx, fact_id: str, reach: ProjectAccess) -> tuple[str, str] | None:
    """Return the id and project that a move gave a fact, if the caller may access them."""
    for later in reversed(histories.list_later(tx, fact_id)):
        project = query_value(tx, _PROJECT, (later,))
        if isinstance(project, str) and reach.includes(project):
            return later, project
    return None


def refuse_moved(tx: Tx, fact_id: str, reach: ProjectAccess) -> None:
    """Raise Conflict for the original of a move. The hint names the copy only if the caller may access it."""
    # An undo or an edit that raced with the move leaves the original current.
    if not was_moved(tx, fact_id) or query_value(tx, histories.IS_KEPT, (fact_id,)):
        return
    hint = "`cortex list --all-projects` shows the facts that you can access"
    if copy := find_copy(tx, fact_id, reach):
        copy_id, project = copy
        hint = f"use {shorten_id(copy_id)}, its id in {project!r}"
    raise Conflict(f"fact {shorten_id(fact_id)} was moved to another project", hint)


def list_copies(tx: Tx, fact_ids: Iterable[str], reach: ProjectAccess, *, onward: bool) -> list[str]:
    """Return the versions that these statements had before a move. With `onward`, add those after a move.

    Raises Forbidden if one is out of reach, since an erasure would leave its text behind.
    """
    projects = {one: query_value(tx, _PROJECT, (one,)) for one in collect_ids(tx, fact_ids, onward=onward)}
    copies = [one for one, project in projects.items() if project is not None]
    if not all(reach.includes(str(projects[one])) for one in copies):
        raise Forbidden(
            "cannot erase a fact that was moved from or to a project that you cannot access",
            "use an API key for all projects",
        )
    return copies


def collect_ids(tx: Tx, fact_ids: Iterable[str], *, onward: bool) -> list[str]:
    """Return the ids that moves add to the histories of these facts, including erased ones."""
    if not marks.is_in_use(tx, MOVED):
        return []
    waiting = histories.collect_ids(tx, fact_ids)
    seen = set(waiting)
    added = []
    while waiting:
        fact_id = waiting.pop()
        linked = [one for one in histories.list_earlier(tx, fact_id) if was_moved(tx, one)]
        if onward and was_moved(tx, fact_id):
            linked += histories.list_later(tx, fact_id)
        new = [one for one in histories.collect_ids(tx, linked) if one not in seen]
        seen.update(new)
        waiting += new
        added += new
    return added


def map_spared(tx: Tx, erased: Iterable[str]) -> dict[str, str]:
    """Map the moved copies that outlive an erasure of these facts to their projects."""
    projects = {one: query_value(tx, _PROJECT, (one,)) for one in collect_ids(tx, erased, onward=True)}
    return {one: str(project) for one, project in projects.items() if project is not None}


def was_erased_by_name(tx: Tx, fact_id: str) -> bool:
    history = histories.collect_ids(tx, [fact_id])
    if any(marks.was_marked(tx, MOVE_SPARED, one) for one in history):
        return False
    return any(marks.was_marked(tx, FOLLOWS_MOVES, one) for one in history)


def is_erased_source(tx: Tx, fact_id: str) -> bool:
    """Check whether a move erased this fact, and nobody has forgotten its statement."""
    return marks.was_marked(tx, SOURCE_ERASED, fact_id) and not was_erased_by_name(tx, fact_id)


def list_erased_sources(tx: Tx, fact_ids: Iterable[str]) -> list[str]:
    return [one for one in collect_ids(tx, fact_ids, onward=False) if marks.was_marked(tx, SOURCE_ERASED, one)]


def mark_sources_erased(tx: Tx, log: LogAppender, fact_ids: Iterable[str]) -> None:
    for fact_id in fact_ids:
        if project := query_value(tx, _PROJECT, (fact_id,)):
            marks.write_mark(tx, log, SOURCE_ERASED, fact_id, str(project), 1)


def list_missed_copies(tx: Tx, fact_id: str, skipped: Container[object]) -> list[str]:
    """Return the moved copies of a fact that another machine has retracted.

    `skipped` has the origin and index of the entries that an admin refused.
    """
    if not was_moved(tx, fact_id):
        return []
    retractions = tx.execute(_OTHER_RETRACTIONS, (fact_id, MOVED + fact_id[8:])).fetchall()
    copies = histories.list_later(tx, fact_id)
    is_undone = not set(copies).isdisjoint(histories.collect_ids(tx, [fact_id]))
    if is_undone or all(entry in skipped for entry in retractions):
        return []
    for copy_id in copies:
        if was_moved(tx, copy_id):
            copies.extend([later for later in histories.list_later(tx, copy_id) if later not in copies])
    return copies


def spare_copies(tx: Tx, log: LogAppender, fact_id: str) -> None:
    """Keep an erasure that an admin chose to skip from reaching the fact's moved copies."""
    project = query_value(tx, _PROJECT, (fact_id,))
    if project and map_spared(tx, [fact_id]):
        marks.write_mark(tx, log, MOVE_SPARED, fact_id, str(project), 1)


def mark_erased_by_name(tx: Tx, log: LogAppender, fact_ids: Iterable[str]) -> None:
    """Record that the coming erasure of these facts extends to their moved copies."""
    for fact_id in fact_ids:
        project = query_value(tx, _PROJECT, (fact_id,))
        kind = query_value(tx, "SELECT type FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1", (fact_id,))
        if isinstance(project, str) and not is_application_data(project, str(kind)):
            marks.write_mark(tx, log, FOLLOWS_MOVES, fact_id, project, 1)


def is_application_data(project: str, kind: str) -> bool:
    """Check for an application's data, which is never moved."""
    return is_user_project(project) or kind in application_data.TYPES
