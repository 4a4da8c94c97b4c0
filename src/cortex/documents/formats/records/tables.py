"""Conversion of CSV or worksheet rows into records, with header detection."""

import itertools
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec import structs

from cortex.base import fences
from cortex.documents.formats.dates import AmbiguousDate, DateReader
from cortex.documents.formats.items import Entry, Notice, Passage, ReadOptions, Skip, sanitize_label
from cortex.documents.formats.records import columns, exported_facts
from cortex.documents.formats.records.json_records import Record
from cortex.errors import Invalid

# The header must be within this many non-empty rows.
HEADER_ROWS_MAX = 30

_TOTAL = re.compile(
    r"(?:(?P<certain>(?:grand|sub)[ -]?totals?|(?:gesamt|zwischen)summe|sous-total|total général|小计|小計)"
    r"|total[es]?|totaal|sum|summe|gesamt|итого|всего|合计|总计|合計|합계) ?:?",
    re.IGNORECASE,
)
# A number with a currency or a short unit, or a formula.
_AMOUNT = re.compile(r"(?:[A-Z]{3})?\W{0,3}\d[\d\s.,':]*+\W?[^\W\d]{0,3}|=.+")
_PLAIN_NUMBER = re.compile(r"\d+(?:\.\d\d?)?")


class TableRow(NamedTuple):
    """A row's location and its cells as text."""

    where: str
    cells: list[str]


class UnknownColumns(Invalid):
    """The table has no column that can be identified as the note text."""


def count_filled(cells: Sequence[str]) -> int:
    return sum(bool(cell.strip()) for cell in cells)


def count_known(cells: Sequence[str], options: ReadOptions) -> int:
    """Score a row by how many cells are field names. Each column that the user specified adds two points."""
    chosen = [column for _, column in columns.parse_choices(options.columns) if not column.isdecimal()]
    named = sum(columns.find_column(cells, column) is not None for column in chosen)
    return len({columns.find_field(cell) for cell in cells} - {None}) + 2 * named


def find_header(rows: Sequence[list[str]], options: ReadOptions) -> int | None:
    """Return the index of the header row, or None. A note that happens to say "task" is not a header."""
    best = None
    best_known = 0
    widest = 0
    for number, cells in enumerate(rows):
        known = count_known(cells, options)
        width = count_filled(cells)
        better = known >= max(1, best_known) if width > widest else (best is None and known > 1 and 2 * known > width)
        # Once a header is found, a later row replaces it only if that row has more field names.
        settled = best is not None and count_filled(rows[best]) > 1 and known <= best_known
        # If the next row has a field name in the same column, these are type values ("note", "task"), not a header.
        kinds = known == 1 < width and _have_field_names_in_same_column(cells, rows[number + 1 : number + 2])
        if better and not (settled or kinds or any(map(_is_date, cells))):
            best = number
            best_known = known
        widest = max(widest, width)
    if best is not None and count_filled(rows[best]) == 1 and all(count_filled(row) > 1 for row in rows[best + 1 :]):
        return best if best + 1 == len(rows) else None  # a title such as "Notes"
    return best


def read_records(
    all_rows: Iterator[TableRow | Skip], options: ReadOptions, *, ragged: bool = False, sheet: str | None = None
) -> Iterator[Record | Entry]:
    """Yield a record for each row below the header. Raises UnknownColumns first if no column holds the notes.

    In a `ragged` table, a row may have more cells than the header. In CSV, extra cells indicate an unquoted separator.
    """
    rows = (row for row in all_rows if isinstance(row, Skip) or count_filled(row.cells))
    first: list[TableRow] = []
    while len(first) < HEADER_ROWS_MAX and (entry := next(rows, None)) is not None:
        if isinstance(entry, Skip):
            yield entry
        else:
            first.append(entry)
    if not first:
        return
    at = find_header([row.cells for row in first], options)
    header = [] if at is None else [cell.strip() for cell in first[at].cells]
    names = _name_columns(header) if header else _guess_columns(first, options)
    layout = _Layout(names, options)
    yield from _explain_start(first, at)
    if not layout.has_content:
        yield Notice(
            "no content column was recognised, so each fact contains its whole row (see --column content=NAME)"
        )
    yield from _mark_totals(_read_rows(itertools.chain(first[at:], rows), header, layout, sheet, ragged=ragged))


def _read_rows(
    rows: Iterator[TableRow | Skip], header: list[str], layout: _Layout, sheet: str | None, *, ragged: bool
) -> Iterator[Record | Entry]:
    for entry in rows:
        if isinstance(entry, Skip):
            yield entry
        elif (
            [cell.strip() for cell in entry.cells] == header
            or not "".join(entry.cells).strip("-=+: ")
            or _is_fence("".join(entry.cells))
        ):
            yield Passage(entry.where)
        else:
            yield layout.build_record(entry, sheet, ragged=ragged)


def _mark_totals(entries: Iterator[Record | Entry]) -> Iterator[Record | Entry]:
    """Mark the rows that add up others. "Total" may also be a name, so it counts only below the last amounts."""
    above: Record | None = None
    pending: Record | None = None
    for entry in entries:
        cells = list(filter(None, entry.value.values())) if isinstance(entry, Record) else []
        label = _match_total(cells) if above is not None else None
        if label and not label["certain"] and _may_be_name(entry, above):
            label = None
        if pending is not None:
            yield structs.replace(pending, is_total=bool(label) or not any(map(_AMOUNT.fullmatch, cells)))
            pending = None
        if label is None and isinstance(entry, Record) and cells:
            above = entry
        if label is None or not isinstance(entry, Record) or len(entry.value) == 1:
            yield entry
        elif label["certain"]:
            yield structs.replace(entry, is_total=True)
        else:
            pending = entry
    if pending is not None:
        yield structs.replace(pending, is_total=True)


def _may_be_name(row: Record | Entry, above: Record | None) -> bool:
    """Check whether a "Total" row is unlikely to be a sum: it has nothing to add, or is less than the row above."""
    if above is None or not isinstance(row, Record):
        return False
    pairs = [(cell or "", above.value.get(name) or "") for name, cell in row.value.items()]
    if not any(_AMOUNT.fullmatch(cell) for pair in pairs for cell in pair):
        return True
    numbers = [pair for pair in pairs if all(map(_PLAIN_NUMBER.fullmatch, pair))]
    return bool(numbers) and all(float(own) < float(other) for own, other in numbers)


def _match_total(cells: list[str]) -> re.Match[str] | None:
    """Return the label of a row that has only a word such as "Total" and amounts."""
    label = _TOTAL.fullmatch(cells[0]) if cells else None
    if label and all(cell == "-" or _AMOUNT.fullmatch(cell) for cell in cells[1:]):
        return label
    return None


def _is_fence(row: str) -> bool:
    """Check for a fence around a table that was copied from a chat. A note may begin with a code block."""
    return fences.find_opening(row).startswith("`") and len(row.split()) == 1


def _have_field_names_in_same_column(cells: list[str], below: Sequence[list[str]]) -> bool:
    pairs = (pair for row in below if row != cells for pair in zip(cells, row, strict=False))
    return any(
        columns.find_field(upper) != "type" and all(map(columns.find_field, (upper, lower))) for upper, lower in pairs
    )


def _explain_start(rows: list[TableRow], header_at: int | None) -> Iterator[Entry]:
    if header_at is None:
        yield Notice("no header row was recognised, so the first row is imported as a note")
    for row in rows[: header_at or 0]:
        title = sanitize_label(" ".join(row.cells).strip())[:60]
        yield Skip(row.where, f"the row is above the header: {title!r}", loss=count_filled(row.cells) > 2)


def _is_date(cell: str) -> bool:
    try:
        DateReader(ReadOptions()).read(cell)
    except Invalid as error:
        return isinstance(error, AmbiguousDate)
    return not cell.strip().replace(".", "", 1).isdecimal()


def _name_columns(header: list[str]) -> list[str]:
    names: dict[str, None] = {}
    for number, cell in enumerate(header, start=1):
        names[f"{cell} ({number})" if cell in names else cell or f"column {number}"] = None
    return list(names)


def _guess_columns(rows: list[TableRow], options: ReadOptions) -> list[str]:
    """Name the columns of a headerless table. It must have one column, a date column, or columns chosen by number."""
    widest = max(rows, key=lambda row: count_filled(row.cells))
    width = max(len(row.cells) for row in rows)
    choices = columns.parse_choices(options.columns)
    if choices and all(column.isdecimal() for _, column in choices):
        return _name_columns([""] * width)
    dated = next((number for number, cell in enumerate(widest.cells) if _is_date(cell)), None)
    if not choices and (dated is not None or count_filled(widest.cells) == 1):
        return _name_columns(["date" if number == dated else "text" for number in range(width)])
    raise UnknownColumns(
        f"cannot tell which column holds the notes; {widest.where} has {_list_names(widest.cells)}",
        "name it with --column content=NAME, or with --column content=NUMBER if there is no header",
    )


def _list_names(names: Sequence[str]) -> str:
    return ", ".join(repr(sanitize_label(name)[:30]) for name in names[:12] if name)


class _Layout:
    """The columns of one table."""

    def __init__(self, names: list[str], options: ReadOptions) -> None:
        for _, column in columns.parse_choices(options.columns):
            if columns.find_column(names, column) is None:
                raise UnknownColumns(f"unknown column {column[:40]!r}", f"the columns are {_list_names(names)}")
        own = {columns.normalize_name(name): name for name in exported_facts.CSV_HEADER}
        self._exported = {"id", "content", "recordedat"} <= set(map(columns.normalize_name, names))
        if self._exported:
            names = _name_columns([own.get(columns.normalize_name(name), name) for name in names])
        self._names = names
        matched = columns.match_columns(tuple(names), options.columns)
        self.has_content = "content" in matched or set(names) <= {name for field in matched.values() for name in field}
        self._type = matched.get("type", [])

    def build_record(self, row: TableRow, group: str | None, *, ragged: bool) -> Record | Skip:
        beyond = row.cells[len(self._names) :]
        if count_filled(beyond) and not ragged:
            cause = "text that contains the separator must be quoted"
            return Skip(row.where, f"the row has {len(row.cells)} cells and the header {len(self._names)}: {cause}")
        clean = exported_facts.unguard_cell if self._exported else _clean_cell
        values = dict.fromkeys(self._names, "") | dict(zip(self._names, map(clean, row.cells), strict=False))
        values |= {f"column {number}": cell.strip() for number, cell in enumerate(beyond, len(self._names) + 1)}
        if not self._exported:
            values |= {name: values[name].lower() for name in self._type}
        return Record(row.where, values, group)


def _clean_cell(cell: str) -> str:
    if cell.startswith('="') and cell.endswith('"'):
        cell = cell[2:-1]  # ="..." stops a spreadsheet from converting the text
    return cell.replace("\r\n", "\n").replace("\r", "\n").strip()
