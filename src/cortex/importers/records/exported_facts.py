"""What is special about records that Cortex exported: their origin, their revisions, and the guards in CSV cells."""

import itertools
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec import structs

from cortex.importers.items import Entry, Item, Notice, Origin, Skip
from cortex.importers.records.json_records import Record
from cortex.ledger.fact_fields import FACT_FIELDS

# The revisions of one fact are stored in one transaction.
IMPORT_REVISIONS_MAX = 1_000
IMPORT_HISTORY_CHARS_MAX = 32 << 20

# The key under which a line of a whole export has earlier revisions and retracted facts.
RETIRED = "retired"
CSV_COLUMNS = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "revision", "actor", "verdict")
VOTES_STAY = Notice("votes and verdicts are not imported, so disputed facts count again; `cortex backup` carries them")

# Kept in meta under "imported".
_ORIGIN = ("id", "recorded_at", "actor")
# Computed by the file of origin, or true only there.
_COMPUTED = (
    "revision",
    "verdict",
    "resolved",
    "consensus_score",
    "objection",
    "similar_to",
    "anchors",
    "pinned",
    "later",
)
_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
# Text that a spreadsheet would run as a formula, or turn into a number, a date, a truth value or an error.
_NOT_TEXT = re.compile(
    r"[\s\0'=+\-@＝＋－＠]|(?:true|false|#\S+)\s*\Z|(?=\D*\d)"
    r"(?:[\W\d]|[ap]m|(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}|[etz]|(?!))++\Z",
    re.IGNORECASE,
)
# A spreadsheet that expects semicolons does not see our quotes, and begins cells inside ours.
_INNER_FORMULA = r"""(?='*+[" ]*+(?:=|[+@-][^\s;]{0,80}[(|]))"""
_UNGUARDED = re.compile(rf"(?<=[;\t\r\n]){_INNER_FORMULA}")
_GUARDED = re.compile(rf"(?<=[;\t\r\n])'{_INNER_FORMULA}")


def guard_cell(text: str) -> str:
    """Text with an apostrophe wherever a spreadsheet would take it for something else."""
    return ("'" if _NOT_TEXT.match(text) else "") + _UNGUARDED.sub("'", text)


def unguard_cell(cell: str) -> str:
    """The text that `guard_cell` was given."""
    return _GUARDED.sub("", cell.removeprefix("'"))


def take_origin(values: dict[str, Any]) -> dict[str, Any]:
    """Remove what belongs to the memory that a record came from, and return the part that is worth keeping."""
    origin = {key: values.pop(key) for key in _ORIGIN if key in values}
    if "recorded_at" in origin:
        for key in _COMPUTED:
            values.pop(key, None)
    return origin


def join_revisions(
    records: Iterable[Record | Entry], build: Callable[[Record], Item | Skip]
) -> Iterator[Record | Entry]:
    """Make one item of the consecutive revisions of each exported fact. Other records pass unchanged."""
    voted = False
    for fact_id, group in itertools.groupby(_unnest_retired(records), key=_find_fact_id):
        history = _History(fact_id or "")
        for record in group:
            if fact_id is None or not isinstance(record, Record):
                yield record
                continue
            voted |= record.value.get("verdict") not in (None, "", "none")
            retired = bool(record.value.pop("retired_at", None))
            history.nested = record.group == RETIRED
            yield from history.add(build(record), retired=retired)
        yield from history.finish(retracted=True)
    if voted:
        yield VOTES_STAY


def _unnest_retired(records: Iterable[Record | Entry]) -> Iterator[Record | Entry]:
    """Put the retired revisions of each line before it, as `export --history` writes them."""
    for record in records:
        if isinstance(record, Record) and "recorded_at" in record.value and isinstance(record.value.get(RETIRED), list):
            for number, revision in enumerate(record.value.pop(RETIRED), start=1):
                where = f"{record.where}, retired revision {number}"
                is_retired = isinstance(revision, dict) and revision.get("retired_at")
                yield Record(where, revision, RETIRED) if is_retired else Skip(where, "not an object with `retired_at`")
        yield record


def _find_fact_id(record: Record | Entry) -> str | None:
    if not isinstance(record, Record) or not (record.value.get("recorded_at") and record.value.get("valid_from")):
        return None
    fact_id = record.value.get("id")
    return fact_id if isinstance(fact_id, str) and _ID.fullmatch(fact_id) else None


class _History:
    """The revisions of one fact, until the current one arrives."""

    def __init__(self, fact_id: str) -> None:
        self._fact_id = fact_id
        self._held: deque[Item] = deque()
        self._chars = 0
        self.nested = False

    def add(self, revision: Item | Skip, *, retired: bool) -> Iterator[Item | Skip]:
        if isinstance(revision, Skip):
            yield revision
            if not retired:
                self._held.clear()  # without its current revision, the fact would look retracted
            return
        self._chars = (self._chars if self._held else 0) + len(revision.content)
        self._held.append(revision)
        while len(self._held) > IMPORT_REVISIONS_MAX or self._chars > IMPORT_HISTORY_CHARS_MAX:
            oldest = self._held.popleft()
            self._chars -= len(oldest.content)
            yield Skip(oldest.where, f"only the last {len(self._held)} revisions of this fact fit into an import")
        if not retired:
            yield from self.finish(retracted=False)

    def finish(self, *, retracted: bool) -> Iterator[Item]:
        if self._held:
            *earlier, last = self._held
            self._held.clear()
            origin = Origin(id=self._fact_id, earlier=tuple(earlier), retracted=retracted, nested=self.nested)
            yield structs.replace(last, origin=origin)
