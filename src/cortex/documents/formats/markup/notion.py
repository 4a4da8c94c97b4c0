"""Pages and databases of a Notion export, in Markdown, CSV or HTML. Notion's ids are removed from names and links."""

import csv
import io
import itertools
import re
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from cortex.base import limits
from cortex.documents.formats import conflict_markers, files
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.markup import html_pages
from cortex.documents.formats.notes import link_secrets
from cortex.documents.formats.notes.outline import NoteOutline, parse_markdown, read_lines
from cortex.documents.formats.records import csv_notes
from cortex.errors import Invalid

UNTITLED = "Untitled"

_DATABASE_BYTES_MAX = 64 << 20
_ID_SUFFIX = re.compile(r"(?:^| )(?:[0-9a-f]{32}(?:_all)?|[0-9a-f]{4}-[0-9a-f]{4})$")
# Matches `[Page](Page%20ID.md)`, and `Page (Page%20ID.md)` in a property. A page's name may have parentheses.
_LINK = re.compile(r"(?:(!?)\[([^\[\]\n]{0,500}+)\]| )\(((?:[^\s()]|\([^\s()]{0,200}+\)){32,4000}+)\)")
_OWN_TARGET = re.compile(r"(?:https://(?:www\.|app\.)?notion\.(?:so|com)/|(?!\w++://)).*[0-9a-f]{32}")
_TAGS = re.compile(r"Tags: (.+)")


class DatabaseRow(NamedTuple):
    """A row of a database, with its first and last line and its filled cells apart from the title."""

    first: int
    last: int
    title: str
    cells: dict[str, str]


def strip_id(name: str) -> str:
    return _ID_SUFFIX.sub("", name.encode(errors="replace").decode())


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    suffix = path.suffix.lower()
    if suffix == ".csv":
        outline = _read_database(path, options)
    else:
        lines = [line.rstrip() for line in read_lines(path, options)]
        outline = html_pages.HtmlPage("\n".join(lines)).build_outline() if suffix == ".html" else parse_markdown(lines)
        _clean_page(outline)
    # File names are shortened, so the first heading is the better title.
    headings = [section.path[0].text for section in outline.sections[1:2] if suffix != ".csv"]
    has_title = headings and not any(outline.lines[: outline.sections[0].end])
    outline.title = headings[0] if has_title else strip_id(path.stem) or UNTITLED
    folder = "".join(name.split("/")[-2:-1])
    outline.parent = strip_id(folder) if strip_id(folder) != folder else ""
    return outline


def read_rows(path: Path, options: ReadOptions) -> Iterator[DatabaseRow]:
    """Yield the rows of a database. Raises Invalid if the file is not valid CSV."""
    header: list[str] = []
    for first, last, written in _read_cells(path, options):
        cells = [_remove_links(cell, mark="{}").strip() for cell in written]
        if header and any(cells):
            filled = {name: cell for name, cell in itertools.zip_longest(header[1:], cells[1:]) if cell}
            if not all(filled):
                raise Invalid(
                    f"{str(path)!r} is not as Notion exported it: line {first} has a cell without a column name",
                    "export it again, or pass --format csv",
                )
            yield DatabaseRow(first, last, cells[0] or UNTITLED, filled)
        elif any(cells):
            header = cells


def move_title_first(path: Path, options: ReadOptions, is_title: Callable[[str], bool]) -> list[str] | None:
    """Return a database's lines with the column that has the most page titles first, or None if it is first already."""
    rows = [cells for _, _, cells in _read_cells(path, options)]
    titles = {(column, cell) for cells in rows[1:] for column, cell in enumerate(cells) if is_title(cell)}
    counts = Counter(column for column, _ in titles)
    best = max(sorted(counts), key=counts.__getitem__, default=0)
    if not best:
        return None
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerows([*(cells[best : best + 1] or [""]), *cells[:best], *cells[best + 1 :]] for cells in rows)
    return text.getvalue().split("\n")


def _read_cells(path: Path, options: ReadOptions) -> Iterator[tuple[int, int, list[str]]]:
    """Yield each row of a CSV file, with its first and last line."""
    text = files.read_text(path, _DATABASE_BYTES_MAX, options.encoding).removesuffix("\x1a")
    if conflict_markers.START in text:
        conflict_markers.refuse(path, enumerate(text.split("\n"), start=1), is_table=True)
    if not options.allow_secret:
        text = link_secrets.mask_links(text)
    csv.field_size_limit(max(csv.field_size_limit(), limits.IMPORT_LINE_BYTES_MAX))
    # Notion writes commas, but a spreadsheet may have saved the file again.
    separator, text = csv_notes.take_separator(text)
    reader = csv.reader((line.rstrip(" ") + "\n" for line in text.split("\n")), delimiter=separator, strict=True)
    first = 1
    try:
        for written in reader:
            yield first, reader.line_num, written
            first = reader.line_num + 1
    except csv.Error as error:
        raise Invalid(f"{str(path)!r} is not valid CSV in line {first}: {error}", "export it again") from None


def _read_database(path: Path, options: ReadOptions) -> NoteOutline:
    outline = NoteOutline()
    outline.hidden = [""]  # the header, which may be all that is left once the rows have joined their pages
    for row in read_rows(path, options):
        outline.add_heading(row.first, 1, row.title)
        outline.update_details(tags=tuple(filter(None, map(str.strip, row.cells.get("Tags", "").split(",")))))
        for name, cell in row.cells.items():
            for line in f"{name}: {cell}".split("\n"):
                outline.add_text(row.first, line)
    return outline.finish()


def _clean_page(outline: NoteOutline) -> None:
    for index, line in enumerate(outline.lines):
        if index not in outline.code:
            outline.lines[index] = _remove_links(re.sub(r"</?aside>", "", line), mark="[[{}]]")
    for section in outline.sections[1:2]:
        properties = "\n".join(outline.lines[section.start : section.end]).strip().partition("\n\n")[0]
        if tags := next(filter(None, map(_TAGS.fullmatch, properties.split("\n"))), None):
            outline.add_property("tags", [*map(str.strip, tags[1].split(","))])


def _remove_links(text: str, *, mark: str) -> str:
    """Replace the links to other pages of the export with their names, formatted with `mark`."""

    def replace(link: re.Match[str]) -> str:
        if not _OWN_TARGET.match(link[3]):
            return link[0]
        if not link[2] or link[1] or link[2] == link[3]:
            return ""
        is_page = link[3].endswith((".md", ".csv", ".html")) or "://" in link[3]
        return mark.format(strip_id(link[2])) if is_page else link[2]

    return _LINK.sub(replace, text) if "(" in text else text
