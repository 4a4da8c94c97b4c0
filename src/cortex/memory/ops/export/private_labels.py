"""The marker on private facts in an export. It makes an import keep them private."""

import csv
import io
import mmap
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
from msgspec import structs

from cortex.documents.formats.items import Item
from cortex.documents.formats.records import exported_facts

# A key in `meta`, or in the header of a Markdown file. It exists only in exports.
LABEL = "cortex_private"

_HEADER = b"<!-- cortex export {"
_LABELLED = re.compile(rb'"%b"+ ?: ?true' % LABEL.encode())


def label_json_lines(path: Path) -> Iterator[bytes]:
    with path.open("rb") as lines:
        for line in lines:
            fact = msgspec.json.decode(line)
            for revision in (fact, *fact.get(exported_facts.RETIRED, ())):
                revision["meta"] = (revision["meta"] or {}) | {LABEL: True}
            yield msgspec.json.encode(fact) + b"\n"


def label_csv_rows(path: Path) -> Iterator[bytes]:
    """Yield the rows of a CSV export, labelled as private."""
    column = exported_facts.CSV_COLUMNS.index("meta")
    for row in _read_rows(path):
        meta = msgspec.json.decode(exported_facts.unguard_cell(row[column]) or "{}") | {LABEL: True}
        row[column] = exported_facts.guard_cell(msgspec.json.encode(meta).decode())
        text = io.StringIO()
        csv.writer(text, quoting=csv.QUOTE_ALL).writerow(row)
        yield text.getvalue().encode()


def _read_rows(path: Path) -> Iterator[list[str]]:
    """Parse CSV in which every cell is quoted. The csv module rejects long cells, and its limit is process-wide."""
    with path.open("rb") as lines:
        lines.readline()
        row = b""
        for line in lines:
            row += line
            if row.count(b'"') % 2 == 0:
                yield [cell.replace('""', '"') for cell in re.findall(r'"((?:[^"]++|"")*+)"', row.decode())]
                row = b""


def label_page(page: bytes) -> bytes:
    return page.replace(_HEADER, b'%b"%b":true,' % (_HEADER, LABEL.encode()), 1)


def read_page_header(path: Path) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            match = re.search(rb"^%b(.*\}) -->" % re.escape(_HEADER), file.read(1 << 16), re.MULTILINE)
        return msgspec.json.decode(b"{" + match[1], type=dict[str, Any]) if match else {}
    except OSError, ValueError, msgspec.DecodeError, RecursionError:  # the import reports an unreadable file
        return {}


def has_label(path: Path) -> bool:
    try:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            return _LABELLED.search(data) is not None
    except OSError, ValueError:  # unreadable or empty, which the import reports
        return False


def is_labelled(item: Item) -> bool:
    return (item.meta or {}).get(LABEL) is True


def remove_label(item: Item) -> Item:
    meta = {key: value for key, value in (item.meta or {}).items() if key != LABEL}
    return structs.replace(item, meta=meta or None) if is_labelled(item) else item
