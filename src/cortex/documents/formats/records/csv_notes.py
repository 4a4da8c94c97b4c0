"""Notes in CSV or TSV files. The separator is detected from the header or the row widths."""

import csv
import io
import itertools
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

from cortex.base import limits
from cortex.documents.formats import files
from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.records import record_items, tables
from cortex.documents.formats.records.tables import TableRow
from cortex.errors import Invalid, TooLarge

# This noncharacter never occurs in text. Using it as the separator makes each line a single cell.
_NO_SEPARATOR = "\uffff"
_NAMES = {"tab": "\t", "\\t": "\t", "semicolon": ";", "comma": ",", "pipe": "|", "none": _NO_SEPARATOR}
_SEP_LINE = re.compile(r'"?sep=([^"\r\n])"?[,;\t ]*(?:[\r\n]|$)', re.IGNORECASE)


def parse_separator(option: str) -> str:
    separator = _NAMES.get(option.lower(), option)
    if len(separator) != 1 or separator in '"\r\n\0':
        raise Invalid(
            f"invalid column separator {option[:20]!r}", "use one character such as ';', or the word tab or none"
        )
    return separator


def take_separator(text: str) -> tuple[str, str]:
    """Return the separator of a table with a header, and its text. Excel's `sep=;` line is left empty."""
    if declared := _SEP_LINE.match(text):
        return declared[1], text[len(declared[0].rstrip("\n")) :]
    return max(",;\t", key=text.lstrip().partition("\n")[0].count), text


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    separator = _find_separator(files.read_text_head(path, options.encoding), options)

    def read_rows() -> Iterator[TableRow | Skip]:
        with files.open_text(path, options.encoding, newline="") as file:
            yield from _split_rows(file, separator)

    return record_items.read_items(lambda: tables.read_records(read_rows(), options), options, name, kind="table")


def is_table(head: str, options: ReadOptions) -> bool:
    """Check whether text looks like a table: a recognised header, and mostly rows of the same width."""
    if _SEP_LINE.match(head):
        return True
    rows = _sample_rows(head, _find_separator(head, options))
    at = tables.find_header(rows[:5], options)
    if at is None or tables.count_known(rows[at], options) < 2:
        return False
    return 2 * sum(len(row) == len(rows[at]) for row in rows[at:]) > len(rows)


def _find_separator(head: str, options: ReadOptions) -> str:
    if options.separator is not None:
        return parse_separator(options.separator)
    if declared := _SEP_LINE.match(head):
        return declared[1]
    # csv.Sniffer splits `Miete;1200,50` at the comma, and gives up on a title row or on rows of unequal width.
    # CleverCSV needs a compiler on some platforms.
    samples = {mark: _sample_rows(head, mark) for mark in "\t;,|" if mark in head}
    ratings = {mark: _rate_rows(rows, options) for mark, rows in samples.items()}
    # Cells often contain commas, and a part of `Name, Vorname` may look like a header name.
    if any(ratings[mark][1] == 1 and tables.count_filled(samples[mark][0]) > 1 for mark in "\t;" if mark in ratings):
        ratings.pop(",", None)
    best = max(ratings, key=lambda mark: ratings[mark], default=None)
    return best if best is not None and ratings[best] > (0, 0.6) else _NO_SEPARATOR


def _rate_rows(rows: list[list[str]], options: ReadOptions) -> tuple[int, float]:
    """Return the number of known header names, and the share of rows with the most common multi-column width."""
    at = tables.find_header(rows, options)
    if at is not None and len(rows[at]) == 1:
        return 0, 0.0
    split = [row for row in rows if len(row) > 1]
    share = max(Counter(map(len, split)).values(), default=0) / max(1, len(rows))
    return 0 if at is None else tables.count_known(rows[at], options), share


def _sample_rows(head: str, separator: str) -> list[list[str]]:
    rows = (row.cells for row in _split_rows(io.StringIO(head), separator) if isinstance(row, TableRow))
    return list(itertools.islice(filter(tables.count_filled, rows), tables.HEADER_ROWS_MAX))


class _Lines:
    """An iterator over a file's lines, including line endings. `last` is the most recent line."""

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self.last = ""

    def __iter__(self) -> Iterator[str]:
        for number in itertools.count(1):
            # DOS programs end a file with Ctrl-Z.
            self.last = self._file.readline(limits.IMPORT_LINE_BYTES_MAX + 1).removesuffix("\x1a")
            if len(self.last) > limits.IMPORT_LINE_BYTES_MAX:
                raise TooLarge(f"line {number} has more than {limits.IMPORT_LINE_BYTES_MAX} bytes", "shorten it")
            if not self.last:
                return
            yield self.last


def _split_rows(file: TextIO, separator: str) -> Iterator[TableRow | Skip]:
    csv.field_size_limit(max(csv.field_size_limit(), limits.IMPORT_LINE_BYTES_MAX))
    lines = _Lines(file)
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True)
    while True:
        first = reader.line_num + 1
        try:
            cells = next(reader, None)
        except csv.Error:
            if reader.line_num > first or not lines.last or '\\"' in lines.last:
                cause = 'a quotation mark is not closed, or not doubled ("") inside a cell'
                yield Skip(f"line {first}", f"{cause}; nothing up to line {reader.line_num} is read")
                continue
            cells = _split_typed_line(lines.last.rstrip("\r\n"), separator)
        if cells is None:
            return
        if reader.line_num > 1 or not _SEP_LINE.match(lines.last):
            yield TableRow(f"line {first}", cells)


def _split_typed_line(line: str, separator: str) -> list[str]:
    """Split a hand-written line that is not valid CSV: it has spaces or more text after a closing quote."""
    mark = re.escape(separator)
    cells = re.findall(rf'(?: *+"((?:[^"]|"")*+)"[ \t]*?|([^{mark}]*+)){mark}', line + separator)
    return [plain or quoted.replace('""', '"') for quoted, plain in cells]
