"""Handling of records that Cortex exported: their origin, their revisions and the escaping of CSV cells."""

import itertools
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec import structs

from cortex.base.formats import check_facts_format
from cortex.documents.formats.items import Entry, Item, Notice, Origin, Skip
from cortex.documents.formats.records.json_records import Record
from cortex.ledger.fact_fields import FACT_FIELDS

# These limits are needed because all revisions of a fact are stored in one transaction.
IMPORT_REVISIONS_MAX = 1_000
IMPORT_HISTORY_CHARS_MAX = 32 << 20

# In a full export, this key of a JSON line holds earlier revisions and retracted facts.
RETIRED = "retired"
# This field says why a fact was not current when it was exported. In CSV, it follows the fact's own columns.
NOT_CURRENT = "not_current"
# This field has the format number. Every line and row has it, because users filter and join exports.
FORMAT = "cortex_format"
CSV_COLUMNS = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "revision", "actor", "verdict")
CSV_HEADER = (*CSV_COLUMNS, NOT_CURRENT, FORMAT)
VOTES_STAY = Notice(
    "votes and verdicts are not imported, so disputed facts are no longer marked; use `cortex backup` to keep them"
)

# Kept in meta under "imported".
_ORIGIN = ("id", "recorded_at", "actor")
# The source database computed these fields, or they are meaningful only there.
_COMPUTED = (
    "revision",
    "verdict",
    "resolved",
    "consensus_score",
    "objection",
    "similar_to",
    "anchors",
    "pinned",
    "states",
    "caveats",
    "repeated_at",
    "later",
    NOT_CURRENT,
    FORMAT,
)
_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
# Matches text that a spreadsheet would run as a formula, or convert to a number, date, boolean or error.
_NOT_TEXT = re.compile(
    r"[\s\0'=+\-@＝＋－＠]|(?:true|false|#\S+)\s*\Z|(?=\D*\d)"
    r"(?:[\W\d]|[ap]m|(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}|[etz])++\Z",
    re.IGNORECASE,
)
# A spreadsheet that splits at semicolons ignores our quotes, so a formula could start in the middle of a cell.
_INNER_FORMULA = r"""(?='*+[" ]*+(?:=|[+@-][^\s;]{0,80}[(|]))"""
_UNGUARDED = re.compile(rf"(?<=[;\t\r\n]){_INNER_FORMULA}")
_GUARDED = re.compile(rf"(?<=[;\t\r\n])'{_INNER_FORMULA}")


def guard_cell(text: str) -> str:
    """Insert apostrophes so that a spreadsheet treats the cell as plain text."""
    return ("'" if _NOT_TEXT.match(text) else "") + _UNGUARDED.sub("'", text)


def unguard_cell(cell: str) -> str:
    return _GUARDED.sub("", cell.removeprefix("'"))


def take_origin(values: dict[str, Any]) -> dict[str, Any]:
    """Remove the fields that are specific to the source database. Return those that record the fact's origin."""
    origin = {key: values.pop(key) for key in _ORIGIN if key in values}
    if "recorded_at" in origin:
        for key in _COMPUTED:
            values.pop(key, None)
    return origin


def join_revisions(
    records: Iterable[Record | Entry], build: Callable[[Record], Item | Skip]
) -> Iterator[Record | Entry]:
    """Merge the consecutive revisions of each exported fact into one item. Other records pass through."""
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
    """Yield each line's retired revisions before the line itself, as `export --history` does. Refuse a later format."""
    for record in records:
        if isinstance(record, Record):
            check_facts_format(record.value.get(FORMAT))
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
    """A buffer for a fact's revisions until its current revision arrives."""

    def __init__(self, fact_id: str) -> None:
        self._fact_id = fact_id
        self._revisions: deque[Item] = deque()
        self._chars = 0
        self.nested = False

    def add(self, revision: Item | Skip, *, retired: bool) -> Iterator[Item | Skip]:
        if isinstance(revision, Skip):
            yield revision
            if not retired:
                self._revisions.clear()  # without its current revision, the fact would look retracted
            return
        self._chars = (self._chars if self._revisions else 0) + len(revision.content)
        self._revisions.append(revision)
        while len(self._revisions) > IMPORT_REVISIONS_MAX or self._chars > IMPORT_HISTORY_CHARS_MAX:
            oldest = self._revisions.popleft()
            self._chars -= len(oldest.content)
            yield Skip(oldest.where, f"only the last {len(self._revisions)} revisions of this fact fit into an import")
        if not retired:
            yield from self.finish(retracted=False)

    def finish(self, *, retracted: bool) -> Iterator[Item]:
        if self._revisions:
            *earlier, last = self._revisions
            self._revisions.clear()
            origin = Origin(id=self._fact_id, earlier=tuple(earlier), retracted=retracted, nested=self.nested)
            yield structs.replace(last, origin=origin)
