"""A document reduced to headings and text. Every markup is read into this form, and facts are built from it."""

import textwrap
from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec import structs

from cortex.base import fences, limits
from cortex.documents.formats import conflict_markers, files
from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.notes import front_matter, hidden_text, link_secrets, sections, spaces
from cortex.documents.formats.notes.front_matter import Property
from cortex.documents.formats.notes.sections import NoteSection, SectionDetails
from cortex.errors import TooLarge

IMPORT_MARKDOWN_LINES_MAX = 200_000

_NO_DETAILS = SectionDetails()


class NoteOutline:
    """The lines of a document's text, and the sections that they form.

    `numbers` has each line's number in the file, and `code` the indexes of the lines in code blocks.
    """

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.numbers: list[int] = []
        self.code: set[int] = set()
        self.sections = [NoteSection((), 0, 0, [], 0)]
        self.properties: list[Property] = []
        self.remarks: list[Entry] = []
        # The page's name, which is used unless a property gives a title, and the name of the page above it.
        self.title = self.parent = ""
        # The day that a journal page is about, as written.
        self.date = ""
        # The anchors of sections that are in the file but have no text to import, such as those of a generated block.
        self.hidden: list[str] = []
        self._slugs: dict[tuple[str, ...], int] = {}

    def list_prose(self) -> list[str]:
        """Return the lines, with those of code blocks left empty."""
        return ["" if index in self.code else line for index, line in enumerate(self.lines)]

    def locate(self, line: int) -> int:
        """Convert a one-based position in `lines` to the line number in the file."""
        return self.numbers[min(line, len(self.numbers)) - 1] if self.numbers and line else 1

    def add_heading(
        self, number: int, level: int, text: str, *, name: str = "", details: SectionDetails = _NO_DETAILS
    ) -> None:
        """Start a section. If the heading has parts that change, such as TODO, `name` is the rest and gives the key."""
        text = " ".join(text.split())
        shown = text[: sections.HEADING_CHARS_MAX]
        path = sections.extend_path(self.sections[-1].path, level, shown, self._slugs, name=name)
        self._append(number, "")
        size = len(self.lines)
        self.sections.append(NoteSection(path, size, size, [], size, details))
        if shown != text:
            self.add_text(number, text)

    def add_text(self, number: int, text: str = "") -> None:
        """Add a line. Empty lines separate blocks, and several in a row count as one."""
        section = self.sections[-1]
        is_block_start = len(self.lines) == section.start or not self.lines[-1]
        if text.strip() and is_block_start:
            section.blocks.append(len(self.lines))
        if text.strip() or not is_block_start:
            self._append(number, text.rstrip())

    def add_code(self, number: int, lines: Sequence[str], language: str = "") -> None:
        code = textwrap.dedent("\n".join(lines)).strip("\n").rstrip()
        if not code:
            return
        start = len(self.lines)
        self.add_text(number, f"```{language}")
        for offset, line in enumerate([*code.split("\n"), "```"]):
            self._append(number + offset, line)
        self.code.update(range(start, len(self.lines)))

    def add_code_line(self, number: int, line: str) -> None:
        self.code.add(len(self.lines))
        self._append(number, line)

    def add_property(self, name: str, value: front_matter.Value) -> None:
        self.properties.append(Property(name, value, len(self.lines) + 1))

    def update_details(self, **changes: object) -> None:
        section = self.sections[-1]
        self.sections[-1] = structs.replace(section, details=structs.replace(section.details, **changes))

    def skip(self, first: int, last: int, reason: str, *, loss: bool = False) -> None:
        self.remarks.append(Skip(hidden_text.describe_lines(first, last), reason, loss=loss))

    def skip_include(self, first: int, last: int) -> None:
        self.skip(first, last, "it includes another file, which is not read")
        self.update_details(has_include=True)

    def finish(self) -> NoteOutline:
        """Give each section its end. Call this after the last line is added."""
        ends = [*(section.line - 1 for section in self.sections[1:]), len(self.lines)]
        self.sections = [structs.replace(each, end=end) for each, end in zip(self.sections, ends, strict=True)]
        self.remarks += hidden_text.remove_embedded_files(self.lines, self.numbers)
        return self

    def _append(self, number: int, line: str) -> None:
        self.lines.append(line)
        self.numbers.append(number)


def read_lines(path: Path, options: ReadOptions) -> list[str]:
    """Return the lines of a document. Raises TooLarge if it exceeds the limits, and Invalid for a merge conflict."""
    text = files.read_text(path, limits.IMPORT_MARKDOWN_BYTES_MAX, options.encoding)
    count = text.count("\n") + 1
    if count > IMPORT_MARKDOWN_LINES_MAX:
        raise TooLarge(
            f"{str(path)!r} has {count} lines, and the limit for a document is {IMPORT_MARKDOWN_LINES_MAX}", "split it"
        )
    if not options.allow_secret:
        text = link_secrets.mask_links(text)
    lines = text.removesuffix("\x1a").split("\n")  # DOS programs end a file with Ctrl-Z
    if conflict_markers.START in text:
        conflict_markers.refuse(path, enumerate(lines, start=1))
    return lines


def read_markdown(path: Path, options: ReadOptions, *, vault: bool = False) -> NoteOutline:
    return parse_markdown(read_lines(path, options), vault=vault)


def parse_markdown(lines: list[str], *, vault: bool = False, keep_hidden: bool = False) -> NoteOutline:
    outline = NoteOutline()
    front = front_matter.extract(lines, after_comments=not keep_hidden)
    outline.properties = front.properties
    outline.remarks += [*front.remarks, *hidden_text.remove_cortex_blocks(lines)]
    outline.remarks += hidden_text.remove_embedded_files(lines, range(1, len(lines) + 1))
    if not keep_hidden:
        marked = fences.mark_code(lines)
        lines = [line if is_code else spaces.normalize(line, spaces.HEADING_MARKS) for line, is_code in marked]
    outline.sections, outline.code = sections.find_sections(lines)
    if keep_hidden:
        outline.lines, outline.numbers = lines, list(range(1, len(lines) + 1))
        return outline
    outline.lines, outline.numbers, skips = hidden_text.remove_hidden(lines, outline.code, vault=vault)
    if skips:
        outline.remarks += skips
        written = _list_anchors(outline.sections)
        outline.sections, outline.code = sections.find_sections(outline.lines)
        has_text = (
            each for each in outline.sections if any(map(sections.has_text, outline.lines[each.start : each.end]))
        )
        remaining = set(_list_anchors(has_text))
        outline.hidden = [anchor for anchor in written if anchor not in remaining]
    return outline


def _list_anchors(note_sections: Iterable[NoteSection]) -> list[str]:
    return [sections.format_anchor(section.path) for section in note_sections]
