"""Files that have their meaning only together: Logseq blocks and their references, Notion rows and their pages.

Readers see one file, possibly on a server. They therefore get a temporary copy that has what the file needs from the
others. Only files of the same import are used, so a link never causes another file to be read. A day of a Slack
export also gets names from the lists of that export, even if it is imported alone.
"""

import html
import itertools
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.documents.formats import decoding, files
from cortex.documents.formats.chats.slack import SlackNames
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.markup import logseq, notion
from cortex.documents.formats.markup.notion import DatabaseRow
from cortex.documents.formats.notes.outline import read_lines
from cortex.documents.formats.sources.collect import SourceFile
from cortex.errors import CortexError, TooLarge
from cortex.settings.project_detection import resolve_path

# A row is compared with this much of a page's text, and with this many pages.
_PAGE_HEAD_CHARS = 16_000
_COMPARED_PAGES_MAX = 200
_HTML_ROW = re.compile(r"<tr\b(?:[^<]++|<(?!/?tr\b))*+</tr>")
_TITLE_LINK = re.compile(r'class="cell-title"[^<>]*+>\s*+<a href="[^"]*?([0-9a-f]{32})\.html"')


class _Page(NamedTuple):
    """A Notion page, with the names of its properties and the simplified start of its text."""

    source: SourceFile
    names: frozenset[str]
    words: str


class LinkedFiles:
    """The Logseq, Notion and Slack files of one import. An unreadable file is left for its own import to report."""

    def __init__(self, sources: Sequence[SourceFile], folder: Path, options: ReadOptions) -> None:
        self._sources = sources
        self._folder = folder
        # The copies are masked when they are imported, which also covers the text that they gain here.
        self._options = structs.replace(options, allow_secret=True)
        self._copies: dict[str, str] = {}
        self._repeated: dict[str, str] = {}

    def join(self) -> tuple[list[SourceFile], dict[str, str]]:
        """Return the sources with the paths of their copies, and by name the reason to skip each repeated file."""
        self._resolve_blocks(self._select("logseq"))
        pages = self._select("notion", ".md", ".html")
        self._remove_html_rows(pages)
        self._join_rows(self._select("notion", ".csv"), pages)
        names = SlackNames()
        sources = [self._add_slack_names(source, names) for source in self._sources]
        joined = [structs.replace(each, path=self._copies.get(each.path, each.path)) for each in sources]
        return joined, self._repeated

    def _add_slack_names(self, source: SourceFile, names: SlackNames) -> SourceFile:
        path = Path(source.path)
        if source.format != "slack" or source.error or files.is_missing(path):
            return source
        try:
            if text := names.add_to(resolve_path(path), self._options):
                self._write(source, [text])
            return structs.replace(source, is_private=names.is_private(resolve_path(path)))
        except (CortexError, OSError) as error:
            return structs.replace(source, error=str(error))

    def _select(self, form: str, *suffixes: str) -> list[SourceFile]:
        return [
            each
            for each in self._sources
            if each.format == form and not each.error and each.path.endswith(suffixes or "")
        ]

    def _read(self, source: SourceFile) -> list[str]:
        try:
            return read_lines(Path(self._copies.get(source.path, source.path)), self._options)
        except CortexError, OSError:
            return []

    def _write(self, source: SourceFile, lines: Sequence[str]) -> None:
        copy = Path(self._copies.get(source.path) or self._folder / str(len(self._copies)) / Path(source.path).name)
        copy.parent.mkdir(exist_ok=True)
        # The byte order mark takes precedence over `--encoding`, which describes the original.
        copy.write_bytes("\n".join(lines).encode("utf-8-sig", "surrogatepass"))
        self._copies[source.path] = str(copy)

    def _resolve_blocks(self, sources: Sequence[SourceFile]) -> None:
        blocks: dict[str, str] = {}
        referring = []
        for source in sources:
            lines = self._read(source)
            blocks |= logseq.find_blocks(lines)
            referring += [source] if any("((" in line for line in lines) else []
        for source in referring:
            lines = self._read(source)
            try:
                resolved = logseq.resolve_references(lines, blocks)
            except TooLarge as error:
                raise TooLarge(f"cannot import {Path(source.path).name}: {error.message}", error.hint) from None
            if resolved != lines:
                self._write(source, resolved)

    def _remove_html_rows(self, pages: Sequence[SourceFile]) -> None:
        """Remove the rows of a database's table whose pages are imported, since each page repeats its row."""
        ids = {Path(page.path).stem[-32:] for page in pages}

        def filter_row(row: re.Match[str]) -> str:
            link = _TITLE_LINK.search(row[0])
            return "\n" * row[0].count("\n") if link and link[1] in ids else row[0]

        for page in pages:
            text = "\n".join(self._read(page)) if page.path.endswith(".html") else ""
            if "cell-title" in text:
                self._write(page, [_HTML_ROW.sub(filter_row, text)])

    def _join_rows(self, tables: Sequence[SourceFile], sources: Sequence[SourceFile]) -> None:
        pages: defaultdict[str, list[_Page]] = defaultdict(list)
        for source in sources if tables else ():
            with suppress(CortexError, OSError):
                outline = notion.read_outline(Path(source.path), source.name, self._options)
                head = "\n".join(outline.lines)[:_PAGE_HEAD_CHARS]
                names = frozenset(line.partition(":")[0] for line in head.split("\n"))
                pages[_simplify(outline.title)].append(_Page(source, names, _simplify(head)))
        paths = {table.path for table in tables}
        for table in tables:
            complete = f"{table.path.removesuffix('.csv')}_all.csv"
            if complete in paths:
                self._repeated[table.name] = f"they are also in {Path(complete).name}"
                continue
            with suppress(CortexError, OSError):
                self._join_table(table, pages)

    def _join_table(self, table: SourceFile, pages: dict[str, list[_Page]]) -> None:
        """Leave only the rows without a page in a database's file. A page gets the cells that it lacks."""
        path = Path(table.path)
        own = [page for some in pages.values() for page in some if _is_row_folder(Path(page.source.path).parent, path)]
        database = notion.strip_id(path.stem)
        unused = {page.source.path: page for page in own}
        titles = {title for title, some in pages.items() if title and any(page.source.path in unused for page in some)}
        if moved := notion.move_title_first(path, self._options, lambda cell: _simplify(cell) in titles):
            self._write(table, moved)
            path = Path(self._copies[table.path])
        rows = list(notion.read_rows(path, self._options))
        lines = files.read_text(
            path, path.stat().st_size, decoding.find_encoding(path, self._options.encoding).codec
        ).split("\n")
        joined: set[int] = set()
        # A title can differ between the two: a date in it is "@Today" in the page. Such rows are matched last.
        for by_title in (True, False):
            for row in rows:
                if row.first in joined or not (by_title or row.cells):
                    continue
                named = pages.get(_simplify(row.title), ()) if by_title else unused.values()
                if page := _choose_page(row, named, unused, by_title=by_title):
                    joined.add(row.first)
                    lines[row.first - 1 : row.last] = [""] * (row.last + 1 - row.first)
                    is_unnamed = unused.pop(page.source.path, None) and Path(page.source.path).parent.name == database
                    if added := [*([f"Database: {database}"] if is_unnamed else []), *_list_missing(row, page)]:
                        self._add_properties(page.source, added)
        if joined:
            self._write(table, lines)

    def _add_properties(self, page: SourceFile, properties: Sequence[str]) -> None:
        lines = self._read(page)
        if page.path.endswith(".html"):
            paragraph = f"<p>{'<br>'.join(map(html.escape, properties))}</p>"
            before, end, after = "\n".join(lines).partition("</h1>")
            self._write(page, [before + end + paragraph + after])
            return
        size = 2 if lines and lines[0].startswith("# ") and not "".join(lines[1:2]).strip() else 0
        self._write(
            page, [*lines[:size], *properties, *lines[size:]] if size else [*lines[:1], *properties, *lines[1:]]
        )


def _choose_page(row: DatabaseRow, pages: Iterable[_Page], own: Collection[str], *, by_title: bool) -> _Page | None:
    """Return a row's page. `own` has the paths of the unmatched pages in the database's folder."""
    candidates = list(itertools.islice(pages, _COMPARED_PAGES_MAX))
    if by_title and (mine := [page for page in candidates if page.source.path in own]):
        return min(mine, key=lambda page: len(_list_missing(row, page)))
    # A view in another page shows rows whose pages are elsewhere. Such a page must have all of the row's cells.
    return next((page for page in candidates if row.cells and not _list_missing(row, page)), None)


def _is_row_folder(folder: Path, table: Path) -> bool:
    """Check whether a folder holds a database's pages. Its name may have the whole id, a part of it, or none."""
    if folder.parent != table.parent or notion.strip_id(folder.name) != notion.strip_id(table.stem):
        return False
    return table.stem.startswith(re.sub(r"(?<= [0-9a-f]{4})-[0-9a-f]{4}$", "", folder.name))


def _list_missing(row: DatabaseRow, page: _Page) -> list[str]:
    """Return a row's cells that its page lacks."""
    return [
        f"{name}: {' '.join(cell.split())}"
        for name, cell in row.cells.items()
        if name not in page.names or _simplify(name + cell) not in page.words
    ]


def _simplify(text: str) -> str:
    return "".join(filter(str.isalnum, text.casefold()))
