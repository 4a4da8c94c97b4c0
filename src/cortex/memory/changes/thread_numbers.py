"""Numbers the turns of threads. This runs in the write transaction, so two processes never choose the same number."""

from collections.abc import Iterator, Sequence

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx, query_integer
from cortex.errors import Invalid
from cortex.memory.model import RevisionContent

# Retracted turns count too, since a query of the past still shows them.
_LAST_SEQ = (
    "SELECT ifnull(max(seq), -1) FROM revision"
    " WHERE project_id = (SELECT id FROM project WHERE name = ?) AND thread = ?"
)


def number_turns(tx: Tx, facts: Sequence[RevisionContent]) -> Iterator[RevisionContent]:
    """Put each fact with a thread but no `seq` after the stored turns and those that the batch numbers itself."""
    threads = {(new.project, new.thread) for new in facts if lacks_number(new)}
    last = {thread: query_integer(tx, _LAST_SEQ, thread) for thread in threads}
    for new in facts:
        thread = new.project, new.thread
        if new.seq is not None and thread in last:
            last[thread] = max(last[thread], new.seq)
    for new in facts:
        if not lacks_number(new):
            yield new
            continue
        thread = new.project, new.thread
        if last[thread] >= limits.SEQ_MAX:
            raise Invalid(f"the thread {new.thread!r} has reached the highest `seq`", "pass `seq`, or use a new thread")
        last[thread] += 1
        yield structs.replace(new, seq=last[thread])


def lacks_number(new: RevisionContent) -> bool:
    return new.thread is not None and new.seq is None
