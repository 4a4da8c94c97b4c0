"""Refusal of files with an unresolved merge conflict, in which both sides would become facts."""

import re
from collections.abc import Iterable
from pathlib import Path

from cortex.base import fences
from cortex.errors import Invalid

START = "<<<<<<<"

_MARKER = re.compile(r"(<{7,}|>{7,})(?: .*)?|(={7,}|%{7,}|\+{7,})(?: .*)?")
# The delimiters of code blocks in Org and AsciiDoc, in which markers are only an example.
_DELIMITER = re.compile(r"\s*+(?:[-*+] )?((?i:#\+begin_(?:src|example)))|(-{4,}+|\.{4,}+)\s*+$")


def refuse(path: Path, lines: Iterable[tuple[int, str | None]], *, is_table: bool = False) -> None:
    """Raise Invalid if the numbered lines have a conflict outside code blocks, or outside a table's quoted cells."""
    suffix = path.suffix.lower()
    start = 0
    has_middle = False
    closer = ""
    previous = ""
    for number, text in lines:
        line = text or ""
        marker = _MARKER.fullmatch(line)
        if start and marker:
            if has_middle and line.startswith(">"):
                raise Invalid(
                    f"cannot import {str(path)!r}: it has unresolved conflict markers in lines {start} to {number}",
                    "resolve the merge conflict and import it again; its earlier facts are unchanged",
                )
            has_middle = has_middle or marker[2] is not None
        elif marker and line.startswith(START) and not closer:
            start = number
        elif is_table:
            closer = ("" if closer else '"') if line.count('"') % 2 else closer
        elif closer:
            closer = "" if _closes(line, closer) else closer
        elif suffix not in {".rst", ".rest"}:  # its code is indented, and tildes underline headings
            closer = _find_closer(line, previous, is_asciidoc=suffix in {".adoc", ".asciidoc"})
        previous = line


def _find_closer(line: str, previous: str, *, is_asciidoc: bool) -> str:
    delimiter = _DELIMITER.match(line)
    if delimiter is None:
        return fences.find_opening(line)
    if delimiter[2]:
        return delimiter[2] if is_asciidoc or previous.startswith("[source") else ""
    return delimiter[1].lower().replace("begin", "end")


def _closes(line: str, closer: str) -> bool:
    if fences.find_opening(closer):
        return fences.is_closing(line, closer)
    return line.strip().lower() == closer
