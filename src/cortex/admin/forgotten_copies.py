"""The part of `doctor` that names Cortex's own copies of forgotten facts."""

from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

import apsw
import msgspec

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.db.connect import connect_reader, query_value
from cortex.errors import CortexError
from cortex.memory.versions import histories
from cortex.settings import Settings, kept_copies
from cortex.settings.kept_copies import KeptCopy

# An erasure from another machine has that machine's time. The text was here until it was scrubbed.
_ERASED = f"SELECT id, max(erased_at, ifnull(scrubbed_at, '{times.LAST}')) FROM fact WHERE erased_at IS NOT NULL"


class CopiesFound(NamedTuple):
    """A finding and its hint. `is_certain` is true if a copy next to the database was seen to hold a forgotten fact."""

    finding: str
    hint: str
    is_certain: bool


def diagnose_copies(settings: Settings, *, is_local: bool) -> CopiesFound | None:
    """Describe the copies that may hold forgotten text, if any. Only a local caller learns their paths."""
    copies = kept_copies.list_kept_copies(settings)
    forgotten = _read_forgotten(settings, with_private=is_local) if copies else {}
    if not forgotten:
        return None
    last = max(forgotten.values())
    copies = [copy for copy in copies if copy.made_at is None or copy.made_at <= last]
    if not copies:
        return None
    is_certain = any(_holds_any(copy, list(forgotten)) for copy in copies)
    finding = f"forgotten text may remain in {format_count(len(copies), 'copy', 'copies')} that Cortex made"
    if not is_local:
        return CopiesFound(finding, "run `cortex doctor` on the server, which names them", is_certain)
    paths = ", ".join(copy.path for copy in copies[: kept_copies.COPIES_NAMED_MAX])
    hint = f"make a new backup, then run {kept_copies.format_removals(copies)}"
    return CopiesFound(f"{finding}: {paths}", hint, is_certain)


def _read_forgotten(settings: Settings, *, with_private: bool) -> dict[str, str]:
    """Return the time at which each fact was forgotten. A fact that only moved between the databases is left out."""
    forgotten: dict[str, str] = {}
    for path in settings.place.local_files if with_private else settings.place.shared_files:
        with (
            suppress(CortexError, apsw.Error),  # Other checks report a database that is damaged or lost.
            closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx,
        ):
            query = "SELECT 1 FROM revision WHERE fact_id = ?"
            forgotten = {one: at for one, at in forgotten.items() if not query_value(tx, query, (one,))}
            rows: list[Any] = tx.execute(_ERASED).fetchall()
            forgotten |= {one: at for one, at in rows if histories.find_shared_id(tx, one) is None}
    return forgotten


def _holds_any(copy: KeptCopy, fact_ids: list[str]) -> bool:
    if copy.kind != "database copies":
        return False
    uri = f"{Path(copy.path).as_uri()}?immutable=1"  # Reading must leave no -wal or -shm file behind.
    query = "SELECT 1 FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    with suppress(apsw.Error), closing(apsw.Connection(uri, apsw.SQLITE_OPEN_URI | apsw.SQLITE_OPEN_READONLY)) as tx:
        return query_value(tx, query, (msgspec.json.encode(fact_ids).decode(),)) is not None
    return False
