"""Lists of notes in an Excel workbook: each visible sheet is a table."""

import re
import warnings
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, time
from pathlib import Path
from typing import Any

import openpyxl
from msgspec import Struct
from openpyxl.utils import get_column_letter
from openpyxl.utils.escape import unescape
from openpyxl.worksheet.cell_range import CellRange
from openpyxl.xml.functions import iterparse

from cortex.documents.formats import file_kinds
from cortex.documents.formats.items import Entry, Notice, ReadOptions, Skip, sanitize_label
from cortex.documents.formats.records import columns, record_items, tables
from cortex.documents.formats.records.json_records import Record
from cortex.documents.formats.records.tables import TableRow
from cortex.errors import CortexError, Invalid, TooLarge

# The limit applies to the uncompressed XML, because all strings of a workbook are loaded into memory.
IMPORT_WORKBOOK_BYTES_MAX = 128 << 20

_COVER_SHEETS = frozenset({"readme", "about", "cover", "legend", "exportsummary"})
_ROWS_MAX = 1_048_576
_COLUMNS_MAX = 16_384
_COLUMNS_NAMED = 10


class _Layout(Struct):
    """A sheet's hidden rows and columns, which count from 1, and its merged cells by their first row."""

    hidden_rows: set[int] = set()
    hidden_columns: set[int] = set()
    merged: dict[int, list[CellRange]] = {}
    is_filtered: bool = False


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per row. Formulas are read as their saved results."""
    file_kinds.require_workbook(path)
    with zipfile.ZipFile(path) as archive:
        size = sum(member.file_size for member in archive.infolist() if not member.filename.startswith("xl/media/"))
    if size > IMPORT_WORKBOOK_BYTES_MAX:
        raise TooLarge(
            f"{str(path)!r} unpacks to {size} bytes, more than {IMPORT_WORKBOOK_BYTES_MAX}", "save it as CSV"
        )
    yield from _report_unread_parts(path)
    # openpyxl warns about styles and extensions that it would drop on saving. This reader never saves.
    warnings.filterwarnings("ignore", module=r"openpyxl\.")
    with path.open("rb") as file:
        with _translate_errors():
            results, formulas = (
                openpyxl.load_workbook(file, read_only=True, data_only=computed, keep_links=False)
                for computed in (True, False)
            )
        yield from record_items.read_items(
            lambda: _read_sheets(results, formulas, options), options, name, kind="table"
        )


def _report_unread_parts(path: Path) -> Iterator[Notice]:
    with _translate_errors(), zipfile.ZipFile(path) as archive:
        names = archive.namelist()
        if any("comment" in name.lower() for name in names):
            yield Notice("comments on cells are not imported")
        if any(name.startswith("xl/drawings/drawing") for name in names):
            yield Notice("text boxes, charts and pictures are not imported")
        if any(b'/hyperlink"' in archive.read(name) for name in names if name.startswith("xl/worksheets/_rels/")):
            yield Notice("the text of links is imported, but not their addresses")


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except CortexError:
        raise
    except Exception as error:  # noqa: BLE001 - openpyxl raises errors of any type for a damaged file
        raise Invalid(sanitize_label(f"the workbook is damaged: {error}"), "save it again, or as CSV") from None


def _read_sheets(results: Any, formulas: Any, options: ReadOptions) -> Iterator[Record | Entry]:
    wanted = {title.casefold() for title in options.sheets}
    if missing := wanted - {title.casefold() for title in results.sheetnames}:
        raise Invalid(
            f"unknown sheet {min(missing)!r}", sanitize_label(f"the sheets are {', '.join(results.sheetnames)}")
        )
    for sheet in results.worksheets:
        where = sanitize_label(f"sheet {sheet.title}")
        if wanted and sheet.title.casefold() not in wanted:
            yield Skip(where, "it was not selected with --sheet", loss=False)
        elif not wanted and sheet.sheet_state != "visible":
            yield Skip(where, "it is hidden; use --sheet to import it", loss=False)
        elif not wanted and len(results.worksheets) > 1 and columns.normalize_name(sheet.title) in _COVER_SHEETS:
            yield Skip(where, "its name suggests a cover sheet; use --sheet to import it", loss=False)
        else:
            layout = _read_layout(sheet)
            if hidden := sorted(layout.hidden_columns):
                letters = ", ".join(map(get_column_letter, hidden[:_COLUMNS_NAMED]))
                more = " and others" if len(hidden) > _COLUMNS_NAMED else ""
                yield Notice(f"{where}: hidden columns are not imported: {letters}{more}")
            try:
                rows = _read_rows(sheet, formulas[sheet.title], where, layout)
                for entry in tables.read_records(rows, options, ragged=True, sheet=sheet.title):
                    yield Notice(f"{where}: {entry.text}") if isinstance(entry, Notice) else entry
            except tables.UnknownColumns as error:
                yield Skip(where, str(error))


def _read_layout(sheet: Any) -> _Layout:
    """Read what openpyxl's streaming mode leaves out. Its other mode would load every cell into memory."""
    layout = _Layout()
    number = 0
    with _translate_errors(), sheet._get_source() as source:  # noqa: SLF001 - it has no public way to a sheet's XML
        for _, element in iterparse(source):
            tag = element.tag.rpartition("}")[2]
            is_hidden = element.get("hidden") in {"1", "true"}
            if tag == "row":
                number = int(float(element.get("r", number + 1)))
                if is_hidden:
                    layout.hidden_rows.add(number)
            elif tag == "col" and is_hidden:
                last = min(int(element.attrib["max"]), _COLUMNS_MAX)
                layout.hidden_columns.update(range(int(element.attrib["min"]), last + 1))
            elif tag == "mergeCell":
                cells = CellRange(element.attrib["ref"])
                layout.merged.setdefault(cells.min_row, []).append(cells)
            elif tag == "filterColumn":
                layout.is_filtered = True
            element.clear()
    return layout


def _read_rows(results: Any, formulas: Any, where: str, layout: _Layout) -> Iterator[TableRow | Skip]:
    # Some programs record wrong dimensions, which would truncate the table.
    results.reset_dimensions()
    formulas.reset_dimensions()
    # By column, the last row and the text of the merged cell that began last.
    merged: dict[int, tuple[int, str]] = {}
    with _translate_errors():
        for number, cells, written in zip(range(1, _ROWS_MAX + 1), results.rows, formulas.rows, strict=False):
            kinds = {(cell.value, cell.data_type, one.data_type) for cell, one in zip(cells, written, strict=True)}
            place = f"{where}, row {number}"
            texts = dict(enumerate(map(_format_cell, cells), 1))
            if not any(texts.values()) and (None, "n", "f") not in kinds:
                continue
            texts |= {column: text for column, (last, text) in merged.items() if number <= last}
            for each in layout.merged.get(number, ()):
                merged[each.min_col] = (each.max_row, texts.get(each.min_col, ""))
            if number in layout.hidden_rows and layout.is_filtered:  # a filter is soon changed, so the fact must stay
                yield Skip(place, "a filter hides it; clear the filter to import it")
            elif number in layout.hidden_rows:
                yield Skip(place, "it is hidden", loss=False)
            elif (None, "n", "f") in kinds:
                yield Skip(place, "a formula has no saved result; open the workbook and save it")
            else:
                shown = {column: text for column, text in texts.items() if column not in layout.hidden_columns}
                yield TableRow(place, [shown.get(column, "") for column in range(1, max(texts) + 1)])


def _format_cell(cell: Any) -> str:
    value = cell.value
    if isinstance(value, datetime):
        return value.date().isoformat() if value.time() == time() else value.isoformat()
    if isinstance(value, int | float) and not isinstance(value, bool):
        if cell.number_format.endswith("%"):
            return f"{value * 100:.15g}%"
        digits = str(value) if isinstance(value, int) else f"{value:.15g}"
        return digits.zfill(len(cell.number_format)) if re.fullmatch("0+", cell.number_format) else digits
    return "" if value is None else unescape(str(value))
