"""A hash of a symbol's code that ignores comments, docstrings and formatting."""

import hashlib
import re
from collections.abc import Callable
from functools import cached_property, partial

import msgspec
from tree_sitter import Tree

from cortex.code.anchors.syntax_shapes import Shape, read_shape
from cortex.code.anchors.token_shapes import TOKEN_READERS
from cortex.code.syntax.detection import COMPONENT_LANGUAGES
from cortex.code.syntax.parsing import parse_source
from cortex.code.units import Unit
from cortex.errors import ParseError

# A syntax tree uses up to 100 times as much memory as its source.
HASHED_BYTES_MAX = 512 << 10


class CodeHasher:
    """Hashes the symbols of one normalized source file.

    It parses in this process without resource limits, so only pass files that the indexer has already parsed.
    """

    def __init__(self, source: bytes, language: str) -> None:
        self._source = source
        self._language = language

    def hash_unit(self, unit: Unit) -> str | None:
        """Hash a symbol's code, excluding its name. Return None if the code is too large or too deeply nested."""
        if len(self._source) > HASHED_BYTES_MAX:
            return None
        try:
            return hashlib.blake2b(msgspec.json.encode(self._read_shape(unit)), digest_size=8).hexdigest()
        except ParseError, RecursionError:
            return None

    @cached_property
    def _tree(self) -> Tree:
        # Parse the file again, because the indexer's parsers may blank out parts of the source.
        return parse_source(self._source, self._language)

    @cached_property
    def _read_component_shape(self) -> Callable[[tuple[int, int], int], Shape]:
        # Imported here to keep start-up fast for repositories without components.
        from cortex.code.anchors.component_shapes import read_component_shape
        from cortex.code.languages.components.parsing import ComponentSource

        return partial(read_component_shape, ComponentSource(self._source, self._language))

    def _read_shape(self, unit: Unit) -> Shape:
        source = self._source
        start = unit.start_byte
        end = unit.end_byte
        name_start, name_end = self._find_name(unit)
        if self._language in COMPONENT_LANGUAGES:
            return self._read_component_shape((start, end), name_start)
        if read_tokens := TOKEN_READERS.get(self._language):
            text = source[start:end] if name_start < 0 else source[start:name_start] + b"_" + source[name_end:end]
            return list(read_tokens(text.decode(errors="replace")))
        return read_shape(source, self._language, self._tree.root_node, (start, end), name_start)

    def _find_name(self, unit: Unit) -> tuple[int, int]:
        """Find the byte span of the symbol's name. A CSS rule has none, because its selector counts as code."""
        position = unit.start_byte
        for _ in range(unit.name_line - unit.line):
            position = self._source.find(b"\n", position) + 1
        word = re.compile(rb"(?<!\w)%b(?!\w)" % re.escape(unit.name.encode()))
        match = word.search(self._source, position, unit.end_byte) if unit.name and self._language != "css" else None
        return match.span() if match else (-1, -1)
