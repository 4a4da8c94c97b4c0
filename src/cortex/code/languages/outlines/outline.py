"""Conversion of a file's named ranges into a limited number of nested symbols."""

import re
from bisect import bisect_right
from collections.abc import Callable, Iterable
from typing import NamedTuple

from cortex.code.form.keys import join_names
from cortex.code.units import MODULE_UNIT, ParsedFile, Unit, hash_body

NAME_LENGTH_MAX = 120
_DOCSTRING_LENGTH_MAX = 500
_DEPTH_MAX = 6
_HEAD_BYTES = 1_000
_MINIFIED_LINE_BYTES = 1_000
_LOCK_FILE = re.compile(rb'^\s*"?(?:lockfileVersion|lock-version|contentHash)"? ?[:=]', re.MULTILINE)


class OutlineEntry(NamedTuple):
    """A named range of bytes. Readers must return entries sorted by `start`."""

    kind: str
    name: str
    start: int
    end: int
    signature: str = ""
    docstring: str = ""
    complexity: int = 1


class OutlineFormat(NamedTuple):
    """A language's outline reader, with its limits on file size and number of symbols."""

    read: Callable[[bytes], Iterable[OutlineEntry]]
    bytes_max: int = 1024 * 1024
    units_max: int = 500


def outline_file(source: bytes, outline: OutlineFormat) -> ParsedFile:
    """Outline a file. If any symbols are omitted, the module symbol's docstring says so."""
    lines = source.count(b"\n") + (not source.endswith(b"\n"))
    module = Unit("module", "", "", 1, lines, 0, len(source), body_hash=hash_body(source))
    if reason := _find_reason_to_skip(source, lines, outline):
        module.docstring = f"Not outlined: {reason}."
        return ParsedFile([module])
    entries = [entry for entry in outline.read(source) if entry.name]
    outermost = _keep_outermost(entries, outline.units_max)
    if len(outermost) < len(entries):
        module.docstring = f"Outlined in part: {len(outermost):,} of {len(entries):,} units."
    line_starts = [0, *(match.end() for match in re.finditer(rb"\n", source))]
    units = [module]
    parents = [MODULE_UNIT]
    for depth, entry in outermost:
        del parents[depth + 1 :]
        unit = _make_unit(source, entry, line_starts)
        unit.parent = parents[-1]
        unit.qualified_name = join_names(units[unit.parent].qualified_name, unit.name)
        parents.append(len(units))
        units.append(unit)
    return ParsedFile(units)


def _find_reason_to_skip(source: bytes, lines: int, outline: OutlineFormat) -> str:
    if _LOCK_FILE.search(source[:_HEAD_BYTES]):
        return "a lock file"
    if len(source) > outline.bytes_max:
        return f"larger than {outline.bytes_max // 1024:,} KiB"
    return "minified" if len(source) > _MINIFIED_LINE_BYTES * (lines + 1) else ""


def _keep_outermost(entries: list[OutlineEntry], count: int) -> list[tuple[int, OutlineEntry]]:
    """Keep at most `count` entries, with their depths. The deepest are dropped first, so none loses its parent."""
    nested = []
    open_ends: list[int] = []
    for entry in entries:
        while open_ends and open_ends[-1] <= entry.start:
            open_ends.pop()
        if len(open_ends) < _DEPTH_MAX:
            nested.append((len(open_ends), entry))
        open_ends.append(entry.end)
    return sorted(sorted(nested, key=lambda pair: pair[0])[:count], key=lambda pair: pair[1].start)


def _make_unit(source: bytes, entry: OutlineEntry, line_starts: list[int]) -> Unit:
    text = source[entry.start : entry.end].rstrip()
    end = entry.start + len(text)
    line = bisect_right(line_starts, entry.start)
    name = _shorten(entry.name)
    return Unit(
        entry.kind,
        name,
        name,
        line,
        bisect_right(line_starts, end - 1),
        entry.start,
        end,
        name_line=line,
        signature=_shorten(entry.signature) or name,
        docstring=entry.docstring[:_DOCSTRING_LENGTH_MAX],
        complexity=entry.complexity,
        body_hash=hash_body(text.replace(entry.name.encode(), b"", 1)),
    )


def _shorten(text: str) -> str:
    return " ".join(text.split())[:NAME_LENGTH_MAX]
