"""The SQL for chat messages. Only the queries for retention read more than one project."""

from collections.abc import Collection, Iterator
from typing import Any

import msgspec

from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import MESSAGE_ID, MESSAGE_TYPE
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.time_view import TimeView
from cortex.memory.messages.rules import ROLES, SENT_AT, digest_thread
from cortex.memory.model import Fact
from cortex.memory.versions import replacements
from cortex.sessions.learned.messages import KEPT_FROM, LEARNED_FROM, omit_kept

_IN_PROJECT = "r.project_id = (SELECT id FROM project WHERE name = :project)"
_MESSAGE_ID = f"""r.meta ->> '$."{MESSAGE_ID}"'"""
_SENT_AT = f"""ifnull(r.meta ->> '$."{SENT_AT}"', r.valid_from)"""
_LEARNED_FROM = f"""r.meta ->> '$."{LEARNED_FROM}"'"""
_IS_LEARNED = f"({_LEARNED_FROM} IS NOT NULL OR {KEPT_FROM} IS NOT NULL)"
_IS_MESSAGE = f"r.thread IS NOT NULL AND r.seq IS NOT NULL AND r.meta ->> '$.role' IN {ROLES}"


def list_by_message_ids(tx: Tx, project: str, thread: str, ids: Collection[str]) -> list[tuple[str, str, str]]:
    """Return the fact id, content and `meta` of each revision that has one of the caller's ids, oldest first."""
    rows: list[Any] = tx.execute(
        f"SELECT r.fact_id, r.content, r.meta FROM revision AS r WHERE {_IN_PROJECT} AND r.thread = :thread"
        f" AND {_MESSAGE_ID} IN (SELECT value FROM json_each(:ids)) ORDER BY +r.id",
        {"project": project, "thread": thread, "ids": msgspec.json.encode(list(ids)).decode()},
    ).fetchall()
    return rows


def find_forgotten_id(tx: Tx, keyed_hash: bytes) -> str | None:
    fact_id = query_value(tx, "SELECT fact_id FROM forgotten_part WHERE mark = ?", (keyed_hash,))
    return None if fact_id is None else str(fact_id)


def iter_messages(
    tx: Tx,
    reader: Reader,
    project: str,
    thread: str,
    view: TimeView,
    *,
    message_id: str | None,
    past: tuple[int, str] | None,
    backward: bool,
) -> Iterator[Fact]:
    """Yield a thread's messages that come after a `seq` and id. Two synced machines may have chosen the same `seq`."""
    condition, bindings = view.to_sql()
    values: dict[str, Any] = {**bindings, "project": project, "thread": thread, "message_id": message_id}
    condition = " AND ".join([condition, *reader.list_conditions(values)])
    beyond, direction = ("<", "DESC") if backward else (">", "ASC")
    if message_id is not None:
        condition += f" AND {_MESSAGE_ID} = :message_id"
    if past is not None:
        condition += f" AND (r.seq, r.fact_id) {beyond} (:seq, :id)"
        values["seq"], values["id"] = past
    query = (
        f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {_IN_PROJECT} AND r.thread = :thread AND {_IS_MESSAGE}"
        f" AND {condition} ORDER BY r.seq {direction}, r.fact_id {direction}"
    )
    return map(lookup.decode_fact, tx.execute(query, values))


def summarize_threads(
    tx: Tx, project: str, view: TimeView, past: tuple[str, str] | None, limit: int
) -> list[tuple[str, int, str, str, str]]:
    """Return each thread's name, length, first time, last time and highest fact id, by the last two, descending."""
    visible, bindings = view.to_sql()
    last_at, last_id = past or (None, None)
    rows: list[Any] = tx.execute(
        "SELECT r.thread, count(*), min(r.valid_from), max(r.valid_from) AS last_at, max(r.fact_id) AS last_id"
        f" FROM revision AS r WHERE {_IN_PROJECT} AND {_IS_MESSAGE} AND {visible} GROUP BY r.thread"
        " HAVING :id IS NULL OR (last_at, last_id) < (:last_at, :id) ORDER BY last_at DESC, last_id DESC LIMIT :limit",
        {**bindings, "project": project, "last_at": last_at, "id": last_id, "limit": limit},
    ).fetchall()
    return rows


def list_replaced(tx: Tx, successor: Fact) -> list[Fact]:
    """List the facts of its own project that a fact has replaced."""
    rows = tx.execute(
        f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {_IN_PROJECT} AND r.retired_at IS NULL AND instr(r.meta, :link)",
        {"project": successor.project, "link": replacements.REPLACED_BY},
    ).fetchall()
    reach = ProjectAccess((successor.project,))
    return [
        old
        for old in map(lookup.decode_fact, rows)
        if (newer := replacements.find_successor(tx, old, reach)) and newer.id == successor.id
    ]


def list_kept_ids(tx: Tx, project: str, thread: str | None, before: str | None) -> list[str]:
    """List the facts and records that were kept when the messages of this thread and age were erased."""
    rows = tx.execute(
        f"SELECT DISTINCT r.fact_id FROM revision AS r WHERE {_IN_PROJECT} AND {KEPT_FROM} IS NOT NULL"
        f" AND (:thread IS NULL OR {KEPT_FROM} = :thread) AND (:before IS NULL OR {_SENT_AT} < :before)",
        {"project": project, "thread": thread and digest_thread(thread), "before": before and str(before)},
    )
    return [str(fact_id) for (fact_id,) in rows]


def list_imported_ids(tx: Tx, project: str, thread: str, before: str | None) -> list[str]:
    """List the memories of this age that mem0 learned in a thread, which it calls a run."""
    rows = tx.execute(
        f"SELECT DISTINCT r.fact_id FROM revision AS r WHERE {_IN_PROJECT} AND r.thread IS NULL"
        " AND CAST(r.meta ->> '$.mem0.run_id' AS TEXT) = :thread AND (:before IS NULL OR r.valid_from < :before)",
        {"project": project, "thread": thread, "before": before and str(before)},
    )
    return [str(fact_id) for (fact_id,) in rows]


def list_stranded_ids(tx: Tx, project: str, before: str | None) -> list[str]:
    """List the facts of this age whose message is erased, and that no flag or keep record ties to a thread.

    A sync that stops midway can deliver a message's erasure without them.
    """
    rows = tx.execute(
        f"SELECT DISTINCT r.fact_id FROM revision AS r WHERE {_IN_PROJECT} AND {_LEARNED_FROM} IS NOT NULL"
        f" AND (:before IS NULL OR {_SENT_AT} < :before)"
        " AND EXISTS (SELECT 1 FROM fact WHERE id = r.source AND erased_at IS NOT NULL)",
        {"project": project, "before": before and str(before)},
    )
    return omit_kept(tx, [str(fact_id) for (fact_id,) in rows])


def find_oldest_times(tx: Tx, row_ids: list[int] | None) -> tuple[str | None, str | None]:
    """Return the earliest times by which retention selects a message, and a learned fact. None reads all revisions."""
    among = "1" if row_ids is None else "r.id IN (SELECT value FROM json_each(:ids))"
    oldest = f"min(format('%s', {_SENT_AT}))"  # a caller can put anything in `meta`, and this yields text without NUL
    times: tuple[str | None, str | None] = tx.execute(
        f"SELECT {oldest} FILTER (WHERE r.type = :type), {oldest} FILTER (WHERE {_IS_LEARNED})"
        f" FROM revision AS r WHERE {among}",
        {"ids": str(row_ids), "type": MESSAGE_TYPE},
    ).get
    return times


def list_users_with_messages(
    tx: Tx, prefix: str, reach: ProjectAccess, *, before: str, or_kept: bool, past: str, limit: int
) -> list[str]:
    """List the projects of an application's users who have an earlier message, by name, from the one after `past`."""
    within, bindings = reach.to_sql("p.name")
    is_selected = "r.type = :type"
    if or_kept:
        is_selected = f"({is_selected} OR {_IS_LEARNED})"
    rows = tx.execute(
        f"SELECT p.name FROM project AS p WHERE p.name > :past AND p.name GLOB :users AND {within} AND EXISTS"
        f" (SELECT 1 FROM revision AS r WHERE r.project_id = p.id AND {is_selected} AND {_SENT_AT} < :before)"
        " ORDER BY p.name LIMIT :limit",
        {
            **bindings, "users": USER_PROJECT_GLOB.replace("?*", prefix), "type": MESSAGE_TYPE, "before": before,
            "past": past, "limit": limit,
        },
    )  # fmt: skip
    return [str(name) for (name,) in rows]
