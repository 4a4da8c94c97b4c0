"""Marks, which record a user's decision about a fact, such as a pin, without changing the fact.

A revision would give the fact a new author and reset its votes, so a mark is only a ledger entry. The entry has the
kind `import`, because every Cortex version syncs and verifies that kind without touching a fact.

The entry's subject is the fact's id, with the first eight digits replaced by the kind of mark. The existing index on
subjects can therefore find both one fact's marks and all marks of one kind.

The entry's digest holds the fact's id, a counter and a value. The greatest digest wins, so all nodes agree without a
clock. Marks by unvouched agents are ignored.
"""

from typing import TYPE_CHECKING

from cortex.base.ids import add_dashes, to_hex
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict
from cortex.ledger import mark_entries
from cortex.ledger.mark_entries import ENTRY_KIND, PREFIX
from cortex.memory.gate.unvouched import build_unvouched_sql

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
