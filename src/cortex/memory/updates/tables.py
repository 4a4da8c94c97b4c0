"""Updates traits, repeats and links in the transaction that adds, retires or deletes a revision."""

from typing import Any

import msgspec

from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.facts.application_data import TYPES as ADAPTER_TYPES
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.model import GIT_META_KEY, UNKNOWN_DATES
from cortex.memory.recall.ranks import IS_DOCUMENT_PART
from cortex.memory.updates import status
from cortex.memory.updates.reading import HAS_CURRENT_RULES, HEADER, REPLACED_SCORE, RULES_NAME, RULES_VERSION, STATUS

# The tasks in `link_queue`. A search waits for FRESH rows. BACKLOG rows come from bulk loads and upgrades.
FRESH = 4
BACKLOG = 5
# A transaction with at least this many facts counts as a bulk load.
BULK_FACTS = 200
# When a fact is forgotten, up to this many links on each side are reconnected.
_BRIDGED_MAX = 4
_HEADER_BYTES_MAX = 1_000

# SQL that excludes dialogue turns and the adapters' items (`r`). Document sections also have a thread, but their key
# keeps them in. A proposal is linked only once it is admitted, because a link can move another fact down.
LINKABLE = (
    f"r.retired_at IS NULL AND (r.thread IS NULL OR instr(r.key, '#')) AND r.type NOT IN {ADAPTER_TYPES}"
    f" AND NOT {IS_PROPOSAL}"
)

GIT_DATE = f"""(r.meta ->> '$."{GIT_META_KEY}".date')"""

HAS_OLD_LINKS = (
    f"(NOT {HAS_CURRENT_RULES} AND (EXISTS (SELECT 1 FROM fact_link) OR EXISTS (SELECT 1 FROM fact_repeat)"
    f" OR EXISTS (SELECT 1 FROM link_progress WHERE name = '{RULES_NAME}')))"
)

_STATUS_FIELDS = f"substr(r.content, 1, {status.STATUS_CHARS_MAX + 1}), r.type, r.key, r.thread"
_ADDED = (
    f"SELECT r.fact_id, {LINKABLE}, o.id, (o.content, o.valid_from) IS NOT (r.content, r.valid_from)"
    f" OR r.type IN {ADAPTER_TYPES} OR {GIT_DATE} IN {UNKNOWN_DATES} OR {IS_PROPOSAL}, {_STATUS_FIELDS}"
    " FROM revision AS r LEFT JOIN revision AS o ON o.id ="
    " (SELECT id FROM revision WHERE fact_id = r.fact_id AND id <> r.id ORDER BY number DESC LIMIT 1) WHERE r.id = ?"
)
_IS_CONNECTED = (
    "SELECT EXISTS (SELECT 1 FROM fact_repeat WHERE fact_id = ?1)"
    " OR EXISTS (SELECT 1 FROM fact_link WHERE earlier = ?1) OR EXISTS (SELECT 1 FROM fact_link WHERE later = ?1)"
)
_QUEUE = f"INSERT OR IGNORE INTO link_queue SELECT ?, r.id FROM revision AS r WHERE {LINKABLE} AND "
# The keys below `a.md#title` begin with `a.md#title/`, and those below `a.md#` with `a.md#`.
_BELOW = "r.key || iif(r.key GLOB '*#', '', '/')"
_SHORT_SECTIONS = (
    "SELECT r.id, r.fact_id, r.content, r.type, ifnull(r.meta -> '$.path', '[]'),"
    " EXISTS (SELECT 1 FROM revision AS s INDEXED BY revision_slot WHERE s.project_id = r.project_id"
    f" AND s.key > {_BELOW} AND s.key < {_BELOW} || char(0x10ffff) AND s.source <> r.source"
    " AND s.retired_at IS NULL AND s.valid_until IS NULL),"
    f" (SELECT trait FROM revision_trait WHERE revision_id = r.id) IS {HEADER}"
    " FROM revision AS r INDEXED BY revision_slot WHERE r.project_id = ? AND r.key = ? AND r.retired_at IS NULL"
    f" AND r.type <> 'task' AND octet_length(r.content) <= {_HEADER_BYTES_MAX} AND {IS_DOCUMENT_PART}"
)


def add_revision(tx: Tx, row_id: int) -> None:
    """Queue a new revision, and flag it if it is a definite status report. A new text or date drops its links."""
    row: Any = tx.execute(_ADDED, (row_id,)).fetchone()
    fact_id, is_linkable, previous, has_changed, *fields = row
    if status.is_status(*fields):
        tx.execute("INSERT OR REPLACE INTO revision_trait VALUES (?, ?)", (row_id, STATUS))
    if "#" in (fields[2] or ""):
        mark_headers(tx, row_id - 1, row_id)
    if previous is not None and has_changed and query_value(tx, _IS_CONNECTED, (fact_id,)):
        tx.execute(f"{_QUEUE} r.fact_id IN (SELECT later FROM fact_link WHERE earlier = ?)", (FRESH, fact_id))
        # Sync can deliver an older revision late. It is retired immediately, and the current one needs its links back.
        tx.execute(f"{_QUEUE} r.fact_id = ?", (FRESH, fact_id))
        _detach(tx, fact_id)
    if is_linkable:
        tx.execute("INSERT OR IGNORE INTO link_queue VALUES (?, ?)", (FRESH, row_id))


def add_revisions_after(tx: Tx, last_id: int) -> None:
    count = mark_traits(tx, last_id, query_integer(tx, "SELECT max(id) FROM revision"))
    tx.execute(f"{_QUEUE} r.id > ?", (BACKLOG if count >= BULK_FACTS else FRESH, last_id))


def mark_traits(tx: Tx, after: int, last: int) -> int:
    """Flag the definite status reports and the headers in a range of rows. Return the number of rows in the range."""
    rows: list[Any] = tx.execute(
        f"SELECT r.id, {_STATUS_FIELDS} FROM revision AS r WHERE id > ? AND id <= ?", (after, last)
    ).fetchall()
    marked = [(row_id, STATUS) for row_id, *fields in rows if status.is_status(*fields)]
    tx.executemany("INSERT OR REPLACE INTO revision_trait VALUES (?, ?)", marked)
    mark_headers(tx, after, last)
    return len(rows)


def mark_headers(tx: Tx, after: int, last: int) -> None:
    """Decide which sections in a range of rows are headers. Also decide it again for the sections above them."""
    query = f"SELECT r.project_id, r.key FROM revision AS r WHERE id > ? AND id <= ? AND {IS_DOCUMENT_PART}"
    sections: Any = tx.execute(query, (after, last))
    for project, key in {(place, outer) for place, inner in sections for outer in _list_outer_keys(inner)}:
        from cortex.memory.updates import headers  # many memories have no documents

        rows: list[Any] = tx.execute(_SHORT_SECTIONS, (project, key)).fetchall()
        for row_id, fact_id, text, kind, path, has_subsections, was_header in rows:
            is_header = headers.is_header(text, kind, key, msgspec.json.decode(path), has_subsections=has_subsections)
            if is_header and not was_header:
                tx.execute("INSERT OR REPLACE INTO revision_trait VALUES (?, ?)", (row_id, HEADER))
                _detach(tx, fact_id)
            elif was_header and not is_header:
                tx.execute("DELETE FROM revision_trait WHERE revision_id = ?", (row_id,))
                queue_again(tx, [row_id])


def _list_outer_keys(key: str) -> list[str]:
    document, _, anchor = key.partition("#")
    slugs = anchor.split("/")
    return [f"{document}#{'/'.join(slugs[:depth])}" for depth in range(len(slugs) + 1)]


def queue_again(tx: Tx, row_ids: list[int]) -> None:
    waiting = f"SELECT 1 FROM link_queue WHERE task = {FRESH} AND revision_id = r.id"
    tx.executemany(f"{_QUEUE} r.id = ? AND NOT EXISTS ({waiting})", [(BACKLOG, row_id) for row_id in row_ids])


def queue_range(tx: Tx, after: int, last: int) -> None:
    """Schedule a range of rows for linking. Only the range is stored, so the cost does not depend on its length."""
    positions: Any = dict(tx.execute("SELECT name, value FROM link_progress").fetchall())  # type: ignore[arg-type]
    if "unlinked_up_to" in positions:
        after = min(after, positions.get("unlinked_after", 0))
        last = max(last, positions["unlinked_up_to"])
    if after < last:
        rows = [("unlinked_after", after), ("unlinked_up_to", last)]
        tx.executemany("INSERT OR REPLACE INTO link_progress VALUES (?, ?)", rows)


def retire_revision(tx: Tx, row_id: int) -> None:
    """Dequeue a retired revision. Its links stay, since traversals and history queries still use them."""
    tx.execute(f"DELETE FROM link_queue WHERE task IN ({FRESH}, {BACKLOG}) AND revision_id = ?", (row_id,))


def remove_revision(tx: Tx, row_id: int) -> None:
    """Delete all link data of a forgotten fact, and connect its predecessors directly to its successors."""
    retire_revision(tx, row_id)
    tx.execute("DELETE FROM revision_trait WHERE revision_id = ?", (row_id,))
    fact_id = str(query_value(tx, "SELECT fact_id FROM revision WHERE id = ?", (row_id,)))
    tx.execute(
        "INSERT OR IGNORE INTO fact_link SELECT a.earlier, b.later, iif(a.repeats, b.score, iif(b.repeats, a.score,"
        " min(a.score, b.score))), a.repeats AND b.repeats"
        f" FROM (SELECT * FROM fact_link WHERE later = ?1 ORDER BY score DESC LIMIT {_BRIDGED_MAX}) AS a,"
        f" (SELECT * FROM fact_link WHERE earlier = ?1 ORDER BY score DESC LIMIT {_BRIDGED_MAX}) AS b"
        " WHERE a.earlier <> b.later",
        (fact_id,),
    )
    _detach(tx, fact_id)


def _detach(tx: Tx, fact_id: str) -> None:
    """Remove a fact from its group of repeats. Another wording of its statement inherits its links."""
    group = query_value(tx, "SELECT group_id FROM fact_repeat WHERE fact_id = ?", (fact_id,))
    if group is not None:
        tx.execute("DELETE FROM fact_repeat WHERE fact_id = ?", (fact_id,))
        heir = query_value(tx, "SELECT fact_id FROM fact_repeat WHERE group_id = ? ORDER BY since LIMIT 1", (group,))
        if heir is not None:
            tx.execute(
                "UPDATE OR IGNORE fact_link SET earlier = ?1 WHERE earlier = ?2 AND later <> ?1", (heir, fact_id)
            )
            tx.execute("UPDATE OR IGNORE fact_link SET later = ?1 WHERE later = ?2 AND earlier <> ?1", (heir, fact_id))
            tx.execute("UPDATE fact_repeat SET group_id = ? WHERE group_id = ?", (heir, fact_id))
    tx.execute("DELETE FROM fact_link WHERE earlier = ?1 OR later = ?1", (fact_id,))


def join_repeats(tx: Tx, one: tuple[str, str], other: tuple[str, str]) -> bool:
    """Merge the repeat groups of two facts, each passed as (id, date). Return False if they share a group already."""
    read = "SELECT group_id FROM fact_repeat WHERE fact_id = ?"
    ours, theirs = (query_value(tx, read, (fact_id,)) for fact_id, _ in (one, other))
    if ours is not None and ours == theirs:
        return False
    # A group is named after one of its members.
    group = theirs or ours or other[0]
    if ours is not None and theirs is not None:
        tx.execute("UPDATE fact_repeat SET group_id = ? WHERE group_id = ?", (group, ours))
    rows = [(fact_id, group, since) for fact_id, since in (one, other)]
    tx.executemany("INSERT OR IGNORE INTO fact_repeat VALUES (?, ?, ?)", rows)
    return True


def has_old_links(tx: Tx) -> bool:
    return bool(query_value(tx, f"SELECT {HAS_OLD_LINKS}"))


def adopt_rules(tx: Tx) -> None:
    """Discard the guesses and repeats of older rules, and queue all facts. Call this before writing any link.

    Explicit replacements stay, and review decisions are in the ledger.
    """
    if query_value(tx, f"SELECT {HAS_CURRENT_RULES}"):
        return
    if has_old_links(tx):
        tx.execute(f"DELETE FROM fact_link WHERE score < {REPLACED_SCORE}")
        tx.execute("DELETE FROM fact_repeat")
        # Without its cursor, the private database is compared with the shared one again.
        tx.execute("DELETE FROM link_progress WHERE name = 'private'")
        tx.execute("UPDATE project SET version = random(), altered = random()")
        last = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
        tx.execute("INSERT OR REPLACE INTO link_progress SELECT 'unread_up_to', ?1 WHERE ?1", (last,))
        queue_range(tx, 0, last)
    tx.execute("INSERT OR REPLACE INTO link_progress VALUES (?, ?)", (RULES_NAME, RULES_VERSION))


def rebuild(tx: Tx) -> None:
    """Delete all link data, flag definite status reports and headers again, and queue all facts."""
    for table in ("revision_trait", "fact_repeat", "fact_link", "link_progress"):
        tx.execute(f"DELETE FROM {table}")
    tx.execute("DELETE FROM link_queue")
    last = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
    for after in range(0, last, 10_000):
        mark_traits(tx, after, after + 10_000)
    queue_range(tx, 0, last)
