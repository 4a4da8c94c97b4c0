"""Helpers for the import tests: write a file, and parse it in a given format."""

from pathlib import Path

from cortex.documents.formats import readers
from cortex.documents.formats.items import DETECT_ALL, Item, Notice, ReadOptions, Skip, SkippedEntry
from cortex.documents.formats.records.record_ids import IdentifiedItem
from cortex.ledger.fact_fields import FACT_FIELDS


def write(tmp_path: Path, content: str | bytes, name: str = "given") -> Path:
    path = tmp_path / name
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


def read(path: Path, format_name: str, options: ReadOptions = DETECT_ALL) -> list[Item | Skip]:
    entries = readers.read(path, format_name, name="notes/given", options=options)
    return [_simplify(entry) for entry in entries if isinstance(entry, Item | Skip)]


def _simplify(entry: Item | Skip) -> Item | Skip:
    """Drop the fields that only identify a record for a later import."""
    if isinstance(entry, SkippedEntry) and (entry.texts or not entry.keys):
        return Skip(entry.where, entry.reason, entry.loss)
    if isinstance(entry, Item) and (entry.row or entry.previous or isinstance(entry, IdentifiedItem)):
        return Item(**{name: getattr(entry, name) for name in (*FACT_FIELDS, "where", "project", "origin")})
    return entry


def notices(path: Path, format_name: str) -> str:
    return "\n".join(one.text for one in readers.read(path, format_name, name="given") if isinstance(one, Notice))


def items(path: Path, format_name: str) -> list[Item]:
    """Return the items of a file, and assert that none was skipped."""
    entries = read(path, format_name)
    assert [entry for entry in entries if isinstance(entry, Skip)] == []
    return [entry for entry in entries if isinstance(entry, Item)]


def skip(path: Path, format_name: str) -> Skip:
    """Return the only entry of a file, and assert that it was skipped."""
    (entry,) = read(path, format_name)
    assert isinstance(entry, Skip)
    return entry
