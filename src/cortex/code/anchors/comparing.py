"""Comparison of two versions of a symbol, ignoring comments and formatting."""

from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from cortex.base.anchors import AnchorRecord
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.anchors.code_hashes import CodeHasher
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.detection import detect_indexed_language
from cortex.code.units import MODULE_UNIT, Unit
from cortex.errors import TooLarge, Unavailable

_CACHED_HASHES_MAX = 10_000
# Each open file keeps a syntax tree in memory.
_OPEN_FILES_MAX = 2

# Hashes by path, blob, byte range and name. Unlike a tree's memo, this cache survives edits.
_hashes: dict[tuple[str, str, int, int, str], str] = {}


class UnitVersion(NamedTuple):
    """A symbol in one version of its file."""

    path: str
    blob: str
    unit: Unit


class CodeComparer:
    """Compares a tree's symbols with their earlier versions. Each job creates its own."""

    def __init__(self, reader: UnitReader) -> None:
        self._reader = reader
        self._open_file = lru_cache(_OPEN_FILES_MAX)(self._make_hasher)

    def cite(self, placed: PlacedUnit, *, inferred: bool = False) -> AnchorRecord:
        """Build a symbol's anchor record. Its code hash allows a comparison even if the cited text is lost."""
        return replace(self._reader.cite(placed, inferred=inferred), code_hash=self._hash(self._locate(placed)))

    def matches_record(self, record: AnchorRecord, placed: PlacedUnit) -> bool:
        """Check whether a symbol in the tree has the same code that a record cites."""
        current = self._locate(placed)
        has_same_text = placed.unit.body_hash == record.body_hash
        # `body_hash` also ignores blank lines and trailing spaces inside strings.
        if has_same_text and (record.code_hash is None or record.blob == current.blob):
            return True
        if (code_hash := self._hash(current)) is None:
            return has_same_text
        if code_hash == record.code_hash:
            return True
        # The stored hash may be missing, or come from another version of the grammar.
        if (cited := self._reader.find_cited(record)) is None:
            return has_same_text
        return self.is_same(UnitVersion(record.path, *cited), placed)

    def is_same(self, former: UnitVersion, placed: PlacedUnit) -> bool:
        has_same_text = former.unit.body_hash == placed.unit.body_hash
        before = self._hash(former)
        after = self._hash(self._locate(placed))
        if before is None or after is None:
            return has_same_text
        # A syntax error elsewhere in the file can change how the same text is parsed.
        return before == after or (
            has_same_text and self._reader.read_former_body(former.blob, former.unit) == self._reader.read_body(placed)
        )

    def _locate(self, placed: PlacedUnit) -> UnitVersion:
        return UnitVersion(placed.path, self._reader.tree.files[placed.path].blob, placed.unit)

    def _hash(self, version: UnitVersion) -> str | None:
        path, blob, unit = version
        key = path, blob, unit.start_byte, unit.end_byte, unit.name
        if cached := _hashes.get(key):
            return cached
        hasher = self._open_file(path, blob)
        if code_hash := hasher.hash_unit(unit) if hasher else None:
            if len(_hashes) >= _CACHED_HASHES_MAX:
                _hashes.clear()
            _hashes[key] = code_hash
        return code_hash

    def _make_hasher(self, path: str, blob: str) -> CodeHasher | None:
        """Return None for a secrets file, or a file that a parser process could not parse within its limits."""
        reader = self._reader
        units = reader.list_former_units(path, blob)
        if not units or units[MODULE_UNIT].docstring.startswith("Not outlined"):
            return None
        with suppress(TooLarge, Unavailable):
            is_current = path in reader.tree.files and reader.tree.files[path].blob == blob
            content = reader.tree.read(path) if is_current else reader.tree.read_blob(blob)
            if content and not is_secret_file(path, content) and (language := detect_indexed_language(path, content)):
                return CodeHasher(normalize_source(content), language)
        return None
