"""Marks, which record a user's decision about a fact, such as a pin, without changing the fact.

A revision would give the fact a new author and reset its votes, so a mark is only a ledger entry. The entry has the
kind `import`, because every Cortex version syncs and verifies that kind without touching a fact.

The entry's subject is the fact's id, with the first eight digits replaced by the kind of mark. The existing index on
subjects can therefore find both one fact's marks and all marks of one kind.

The entry's digest holds the fact's id, a counter and a value. The greatest digest wins, so all nodes agree without a
clock. Marks by unvouched agents are ignored.
"""

from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.ids import add_dashes, to_hex
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict
from cortex.ledger import mark_entries
from cortex.ledger.mark_entries import ENTRY_KIND, PIN, PIN_EXPORT_KEY, PREFIX
from cortex.memory.gate.unvouched import build_unvouched_sql
from cortex.memory.model import Fact

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

_COUNTER = slice(16, 24)
_COUNTER_MAX = 2**64 - 1
# True if an entry aliased `m` is a mark by a vouched agent.
COUNTS = f"m.kind = '{ENTRY_KIND}' AND NOT {build_unvouched_sql('m.actor')}"
_LATEST = f"SELECT max(m.digest) FROM transactions AS m WHERE m.subject = ? AND {COUNTS}"


def is_mark(kind: str, subject: str | None) -> bool:
    return kind == ENTRY_KIND and str(subject).startswith(PREFIX)


def read_fact_id(digest: bytes) -> str:
    return add_dashes(digest[:16].hex())


def can_mark(tx: Tx, actor: str) -> bool:
    return not query_value(tx, f"SELECT {build_unvouched_sql(':actor')}", {"actor": actor})


def write_mark(tx: Tx, log: LogAppender, mark: str, fact_id: str, project: str, state: int) -> None:
    """Set the value of a fact's mark. 0 removes the mark."""
    write_subject(tx, log, mark + fact_id[8:], fact_id, project, state)


def write_subject(tx: Tx, log: LogAppender, subject: str, fact_id: str, project: str, state: int) -> None:
    """Write a mark under an explicit subject. Some kinds of mark have several subjects per fact."""
    last = query_value(tx, "SELECT max(digest) FROM transactions WHERE subject = ?", (subject,))
    # Entries of the same transaction are not in the table yet.
    digests = [last if isinstance(last, bytes) else b"", *log.list_unwritten_digests(subject)]
    counter = int.from_bytes(max(digests)[_COUNTER]) + 1
    if counter > _COUNTER_MAX:
        raise Conflict(f"cannot mark fact {fact_id}: another node wrote an invalid mark", "store the fact again")
    digest = bytes.fromhex(to_hex(fact_id)) + counter.to_bytes(8) + state.to_bytes(8)
    log.add(ENTRY_KIND, subject=subject, project=project, digest=digest)


def read_mark(tx: Tx, log: LogAppender, mark: str, fact_id: str) -> int:
    subject = mark + fact_id[8:]
    last = query_value(tx, _LATEST, (subject,))
    return int.from_bytes(max([last if isinstance(last, bytes) else b"", *log.list_unwritten_digests(subject)])[24:])


def read_stored(tx: Tx, mark: str, fact_id: str) -> int:
    """Return a mark's value outside a command."""
    last = query_value(tx, _LATEST, (mark + fact_id[8:],))
    return int.from_bytes(last[24:]) if isinstance(last, bytes) else 0


def was_marked(tx: Tx, mark: str, fact_id: str) -> bool:
    """Check whether any agent, vouched for or not, has ever written this mark."""
    return query_value(tx, "SELECT 1 FROM transactions WHERE subject = ?", (mark + fact_id[8:],)) is not None


def is_in_use(tx: Tx, mark: str) -> bool:
    """Check whether this kind of mark was written for any fact before the present transaction."""
    query = f"SELECT 1 FROM transactions AS m WHERE {mark_entries.is_of_kind_sql(mark)} LIMIT 1"
    return query_value(tx, query) is not None


def build_is_marked_sql(mark: str) -> str:
    """Return SQL that tests whether revision `r` has this mark. The test costs nothing if no fact has the mark."""
    latest = f"SELECT max(m.digest) FROM transactions AS m WHERE m.subject = '{mark}' || substr(r.fact_id, 9)"
    return (
        f"iif(EXISTS (SELECT 1 FROM transactions AS m WHERE {mark_entries.is_of_kind_sql(mark)}),"
        f" ifnull(substr(({latest} AND {COUNTS}), 25) > zeroblob(8), 0), 0)"
    )


def select_marked_sql(mark: str) -> str:
    """Return a query for the ids of the facts that have this mark. It reads only the marks."""
    return mark_entries.select_marked_sql(mark, COUNTS)


# Pinned facts, which come first in a briefing. A pin is a mark, so the fact itself does not change.


# True if a revision aliased `r` is the current revision of a pinned fact.
IS_PINNED = f"(r.retired_at IS NULL AND {build_is_marked_sql(PIN)})"
# SQL for the ids of pinned facts in all projects. It includes facts that were later ended, retracted or forgotten.
PINNED_IDS = select_marked_sql(PIN)

# The id of the value that a fact's key had before it.
PREVIOUS_VALUE = (
    "SELECT o.fact_id FROM revision AS r JOIN revision AS o ON o.project_id = r.project_id AND o.key = r.key"
    " AND o.retired_at IS NULL AND (o.valid_from, o.rev) < (r.valid_from, r.rev)"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL ORDER BY o.valid_from DESC, o.rev DESC LIMIT 1"
)


def list_pinned_rows(tx: Tx) -> list[int]:
    """Return the row ids of the current revisions of all pinned facts. Callers filter by project, time and votes."""
    rows = tx.execute(f"SELECT id FROM revision WHERE fact_id IN ({PINNED_IDS}) AND retired_at IS NULL")
    return [row_id for (row_id,) in rows if isinstance(row_id, int)]


def is_pinned(tx: Tx, log: LogAppender, fact_id: str) -> bool:
    return bool(read_mark(tx, log, PIN, fact_id))


def set_pinned(tx: Tx, log: LogAppender, fact_id: str, project: str, *, pinned: bool) -> bool:
    if is_pinned(tx, log, fact_id) == pinned:
        return False
    write_mark(tx, log, PIN, fact_id, project, int(pinned))
    return True


def add_pin(tx: Tx, log: LogAppender, fact_id: str, project: str) -> None:
    """Pin a fact as part of another change. Does nothing if the author is unvouched."""
    if can_mark(tx, log.actor):
        set_pinned(tx, log, fact_id, project, pinned=True)


def pass_pin(tx: Tx, log: LogAppender, old_id: str, new_id: str, project: str) -> None:
    """Pin the new fact if the fact that it replaces is pinned. The old fact keeps its pin, in case it is restored."""
    if is_pinned(tx, log, old_id):
        add_pin(tx, log, new_id, project)


def pass_pin_by_key(tx: Tx, log: LogAppender, new_id: str, project: str) -> None:
    if (previous := query_value(tx, PREVIOUS_VALUE, (new_id,))) is not None:
        pass_pin(tx, log, str(previous), new_id, project)


def mark_for_export(fact: Fact) -> Fact:
    """Return the fact with its pin recorded in `meta`. Every Cortex version preserves `meta` on import."""
    if not fact.pinned and PIN_EXPORT_KEY not in (fact.meta or ()):
        return fact
    meta = {name: item for name, item in (fact.meta or {}).items() if name != PIN_EXPORT_KEY}
    return structs.replace(fact, meta=meta | {PIN_EXPORT_KEY: True} if fact.pinned else meta or None)
